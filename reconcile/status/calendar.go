package status

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Calendar converts log time to wall time. Log time stops while there is no leader, so it lags by hours after a machine
// was off overnight. Each event has both times, which gives the lag. The calendar lists the points at which the lag
// changed, in order.
type Calendar []period

// period is a span of log time that is behind the clocks by the same amount.
type period struct {
	first time.Time // log time of its first event
	from  time.Time // a moment earlier, to include what that event reports
	late  time.Duration
}

// lateness is the smallest change of the lag that counts. The clocks of different machines differ by about that much.
const lateness = 2 * time.Second

// CalendarOf returns the calendar that the events of a view give.
func CalendarOf(v *state.View) Calendar {
	var c Calendar
	var previous time.Time
	for key, e := range v.Events.All() {
		at, ok := state.EventTime(key)
		if !ok || e.Value.Time.IsZero() {
			continue
		}
		late := e.Value.Time.Sub(at)
		if len(c) == 0 || (late-c[len(c)-1].late).Abs() > lateness {
			p := period{first: at, from: at.Add(-lateness), late: late}
			// Log time resumes where it stopped, so the moment before may belong to the period before an outage.
			if e.Value.Kind == "standstill" || !previous.Before(p.from) {
				p.from = at
			}
			c = append(c, p)
		}
		previous = at
	}
	return c
}

// Wall converts a log time to wall time. A time before the oldest event is as late as that event, and so is a time a
// moment before any event, because both come from one decision.
func (c Calendar) Wall(t time.Time) time.Time {
	return c.convert(t, func(p period) time.Time { return p.from })
}

// TaskTime is wall for the times of a task. It ignores later events: a run completes without an event, so the next one
// may follow an outage.
func (c Calendar) TaskTime(t time.Time) time.Time {
	return c.convert(t, func(p period) time.Time { return p.first })
}

func (c Calendar) convert(t time.Time, startOf func(period) time.Time) time.Time {
	if t.IsZero() || len(c) == 0 {
		return t
	}
	i := len(c) - 1
	for i > 0 && startOf(c[i]).After(t) {
		i--
	}
	if c[i].late.Abs() <= lateness {
		return t
	}
	return t.Add(c[i].late)
}

// WallTime converts one log time to wall time.
func WallTime(v *state.View, at time.Time) time.Time { return CalendarOf(v).Wall(at) }
