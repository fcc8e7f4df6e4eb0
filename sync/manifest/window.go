package manifest

import "time"

// Window is a period in which changes of a stack may start, or may not. A rollout continues after the window closes,
// and running services are healed at any time.
type Window struct {
	Deny     bool     `json:"deny,omitzero"`
	Cron     string   `json:"cron"`               // when it opens, as in [Schedule]
	TimeZone string   `json:"timeZone,omitempty"` // empty = UTC
	For      Duration `json:"for"`                // how long it stays open
}

// Calendar computes the ticks of cron expressions. A zone is a name such as Europe/Berlin, or empty for UTC. Its
// methods are deterministic and do not block.
type Calendar interface {
	// Last returns the last tick at or before t, or zero if there was none for years.
	Last(line, zone string, t time.Time) time.Time
	// Next returns the first tick after t, or zero if there is none for years.
	Next(line, zone string, t time.Time) time.Time
}

// maxWindows limits how many consecutive windows Opens examines.
const maxWindows = 1000

// Opens returns the first time at or after t when changes may start: no deny window is open, and an allow window is
// open if there are any. Argo CD treats its sync windows the same way. The result is zero if there is no such time
// within 1,000 windows.
func (s *Stack) Opens(cal Calendar, t time.Time) time.Time {
	for range maxWindows {
		at := nextCandidateTime(s.Windows, cal, t)
		if at.IsZero() || at.Equal(t) {
			return at
		}
		t = at
	}
	return time.Time{}
}

// nextCandidateTime returns t if changes may start then, or else the next time at which that may be the case.
func nextCandidateTime(windows []Window, cal Calendar, t time.Time) time.Time {
	var next time.Time
	closed := false
	for _, w := range windows {
		last := cal.Last(w.Cron, w.TimeZone, t)
		end := last.Add(w.For.Std())
		open := !last.IsZero() && t.Before(end)
		switch {
		case w.Deny && open:
			return end
		case w.Deny:
		case open:
			next = t
		default:
			closed = true
			if at := cal.Next(w.Cron, w.TimeZone, t); !at.IsZero() && (next.IsZero() || at.Before(next)) {
				next = at
			}
		}
	}
	if !closed {
		return t
	}
	return next
}
