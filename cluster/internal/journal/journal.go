// Package journal defines the stored record of incidents, and selects from it what a reader may see. Package notify
// writes it. All its times are wall times.
package journal

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/verdict"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The kinds of records.
const (
	Entries  state.Records[Entry]       = "incident"      // by STACK/ID; the stack is empty for the rest of the cluster
	Coverage state.Records[WatchedSite] = "incident-site" // by STACK/SERVICE/URL
)

func init() { state.Declare(Entries, Coverage) }

// Retention is how long an incident is kept after its end.
const Retention = 30 * 24 * time.Hour

// ReasonStandstill is the reason of a period without a leader. It is critical if the only node was off.
const ReasonStandstill = "cluster.standstill"

// Span is a period of time. It has no end while it lasts.
type Span struct {
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended,omitzero"`
}

// EndedBefore reports whether the span was over before a time.
func (s Span) EndedBefore(t time.Time) bool { return !s.Ended.IsZero() && s.Ended.Before(t) }

// Fault is something that was wrong. Its fields are those of a [verdict.Concern].
type Fault struct {
	ID       string              `json:"id"`
	Kind     verdict.ConcernKind `json:"kind"`
	Subject  string              `json:"subject"`
	Reason   string              `json:"reason"`
	Severity verdict.Severity    `json:"severity"` // the worst that it had
	Stack    string              `json:"stack,omitempty"`
	Source   string              `json:"source,omitempty"`
	Site     string              `json:"site,omitempty"` // the URL that failed, if the tasks ran
	Task     string              `json:"task,omitempty"`
	Title    string              `json:"title"`
	Cause    string              `json:"cause,omitempty"`
	Commit   string              `json:"commit,omitempty"`
	CausedBy string              `json:"causedBy,omitempty"`

	Span
	MarginSeconds int      `json:"marginSeconds,omitempty"` // how much earlier it may have begun
	Count         int      `json:"count"`                   // of its occurrences within the span
	Seconds       int      `json:"seconds"`                 // their total length
	Delivery      Delivery `json:"delivery"`
}

// Delivery says whether an incident was sent to any destination, or why not.
type Delivery string

// The deliveries.
const (
	NoDestination Delivery = "no destination"
	Filtered      Delivery = "filtered"
	TooShort      Delivery = "too short" // so far, if it lasts
	Explained     Delivery = "explained by another"
	Dropped       Delivery = "dropped" // it left the queue without a successful delivery
	Queued        Delivery = "queued"
	Sent          Delivery = "sent"
)

// Entry is a stored fault. Its seconds lack an occurrence that has not ended.
type Entry struct {
	Fault
	Latest   time.Time `json:"latest"`             // when its last occurrence began
	Topic    string    `json:"topic"`              // the subject of its notifications
	Part     string    `json:"part,omitempty"`     // of that subject
	Sequence uint64    `json:"sequence,omitempty"` // of a notification that has no recovery
}

// SecondsUntil returns the total length, if the last occurrence ends at a time.
func (e *Entry) SecondsUntil(end time.Time) int {
	return e.Seconds + int(max(0, end.Sub(e.Latest)).Round(time.Second).Seconds())
}

// WatchedSite has the periods in which a site was watched and its last answer worked. Nothing is known of other times,
// apart from incidents.
type WatchedSite struct {
	Stack   string `json:"stack"`
	Source  string `json:"source"`
	Service string `json:"service"`
	URL     string `json:"url"`
	Watched []Span `json:"watched"` // oldest first
}

// Tasks returns those that the newest incidents of a stack name. Their logs are kept.
func Tasks(v *state.View, stack string) (tasks []string) {
	var all []Entry
	for _, e := range Entries.Below(v, stack+"/") {
		all = append(all, e.Value)
	}
	slices.SortFunc(all, func(a, b Entry) int { return b.Latest.Compare(a.Latest) })
	for i := range all {
		if all[i].Task != "" && len(tasks) < state.KeepFailures {
			tasks = append(tasks, all[i].Task)
		}
	}
	return tasks
}
