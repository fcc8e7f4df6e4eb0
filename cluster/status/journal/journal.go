// Package journal defines the stored record of incidents, which package notify writes. Its times are wall times.
package journal

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The kinds of records.
const (
	Entries  state.Records[Entry]       = "incident"      // by ID, which is STACK/HASH; the stack may be empty
	Coverage state.Records[WatchedSite] = "incident-site" // by STACK/SERVICE/URL

	Retention  = 30 * 24 * time.Hour // after the end of an incident
	MaxOutages = 20                  // of an incident
	// PowerCutWindow is how long after the election a node may boot, and still count as part of a power cut.
	PowerCutWindow = 10 * time.Minute
)

func init() { state.Declare(Entries, Coverage) }

// Span is a period of time. It has no end while it lasts.
type Span struct {
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended,omitzero"`
}

// EndedBefore reports whether the span was over before a time.
func (s Span) EndedBefore(t time.Time) bool { return !s.Ended.IsZero() && s.Ended.Before(t) }

// Description has the fields of a [verdict.Concern] that outlast it.
type Description struct {
	Kind     verdict.ConcernKind `json:"kind"`
	Subject  string              `json:"subject"`
	Reason   string              `json:"reason"`
	Severity verdict.Severity    `json:"severity"`
	Stack    string              `json:"stack,omitempty"`
	Source   string              `json:"source,omitempty"`
	Task     string              `json:"task,omitempty"`
	Title    string              `json:"title"`
	Cause    string              `json:"cause,omitempty"`
	Commit   string              `json:"commit,omitempty"`
}

// Fault is something that was wrong. It has the title of its worst moment, and its latest cause.
type Fault struct {
	ID string `json:"id"`
	Description
	Span
	MarginSeconds int    `json:"marginSeconds,omitempty"` // how much earlier it may have begun
	Count         int    `json:"count"`                   // of its occurrences within the span
	Seconds       int    `json:"seconds"`                 // their total length
	Delivery      string `json:"delivery"`                // whether it was sent, or why not
	// Outages has its last occurrences, oldest first. A rollback has none, and neither has an entry of log format 14.
	Outages []Span `json:"outages,omitempty"`
	Crashes int    `json:"crashes,omitempty"` // of the service's tasks
}

// Entry is a stored fault. Its seconds lack an occurrence that has not ended.
type Entry struct {
	Fault
	Latest   time.Time `json:"latest"`             // when its last occurrence began
	CausedBy string    `json:"causedBy,omitempty"` // a subject
	Topic    string    `json:"topic"`              // the subject of its notifications
	Part     string    `json:"part,omitempty"`
	Sequence uint64    `json:"sequence,omitempty"` // of a notification that has no recovery
	Counted  uint64    `json:"counted,omitempty"`  // the version of the last event in Crashes
}

// WatchedSite has the periods in which a site was watched and its last answer worked, oldest first.
type WatchedSite struct {
	Stack   string `json:"stack"`
	Source  string `json:"source"`
	Service string `json:"service"`
	URL     string `json:"url"`
	Watched []Span `json:"watched"`
}

// Read returns the entries whose names have a prefix, the latest first.
func Read(v *state.View, prefix string) (all []Entry) {
	for _, e := range Entries.Below(v, prefix) {
		all = append(all, e.Value)
	}
	slices.SortStableFunc(all, func(a, b Entry) int { return b.Latest.Compare(a.Latest) })
	return all
}
