package journal

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/verdict"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// maxLag is how much earlier than its cause an effect may be seen, and how much later it may end.
const maxLag = 5 * time.Minute

// Incident is a fault with those that only followed from it.
type Incident struct {
	Fault
	Effects []Fault `json:"effects,omitempty"`
}

// IncidentList is the record of a period.
type IncidentList struct {
	Incidents []Incident    `json:"incidents"` // oldest first
	Sites     []WatchedSite `json:"sites"`
}

// Selection says what a reader gets.
type Selection struct {
	Stack      string // empty = all
	Since, Now time.Time
	// Sees reports whether the reader may see a stack, a source if the stack is empty, or else the whole cluster.
	Sees func(stack, source string) bool
}

func (s Selection) includes(stack, source string) bool {
	return (s.Stack == "" || stack == s.Stack) && s.Sees(stack, source)
}

// List returns the selected incidents and sites.
func (s Selection) List(v *state.View) IncidentList {
	list := IncidentList{Incidents: []Incident{}, Sites: []WatchedSite{}}
	var all []Fault
	for _, stored := range Entries.All(v) {
		e := stored.Value
		if e.Ended.IsZero() {
			e.Seconds = e.SecondsUntil(s.Now)
		}
		if !e.EndedBefore(s.Now.Add(-Retention)) && (e.Stack == "" || s.Sees(e.Stack, e.Source)) {
			all = append(all, e.Fault)
		}
	}
	slices.SortStableFunc(all, func(a, b Fault) int { return a.Began.Compare(b.Began) })
	for _, in := range s.group(all) {
		if s.admit(&in) {
			list.Incidents = append(list.Incidents, in)
		}
	}
	for _, e := range Coverage.All(v) {
		if s.includes(e.Value.Stack, e.Value.Source) {
			list.Sites = append(list.Sites, e.Value)
		}
	}
	return list
}

// group puts each effect beneath its cause. One that has outlasted its cause is an incident of its own.
func (s Selection) group(all []Fault) (incidents []Incident) {
	for i := range all {
		if all[i].CausedBy == "" {
			incidents = append(incidents, Incident{Fault: all[i]})
		}
	}
	for _, f := range all {
		if f.CausedBy == "" {
			continue
		}
		end := f.Ended
		if end.IsZero() {
			end = s.Now
		}
		at := slices.IndexFunc(incidents, func(in Incident) bool {
			return in.Subject == f.CausedBy && !in.Began.After(f.Began.Add(maxLag)) && !in.EndedBefore(end.Add(-maxLag))
		})
		f.CausedBy = "" // the reader may not be allowed to know it
		if at >= 0 {
			incidents[at].Effects = append(incidents[at].Effects, f)
		} else {
			incidents = append(incidents, Incident{Fault: f})
		}
	}
	slices.SortStableFunc(incidents, func(a, b Incident) int { return a.Began.Compare(b.Began) })
	return incidents
}

// admit reports whether the reader gets an incident. It removes other effects, and hides a cause outside the scope.
func (s Selection) admit(in *Incident) bool {
	in.Effects = slices.DeleteFunc(slices.Clone(in.Effects), func(f Fault) bool {
		return !s.includes(f.Stack, f.Source) || f.EndedBefore(s.Since)
	})
	isSelected := s.includes(in.Stack, in.Source) || in.Reason == ReasonStandstill
	if !s.Sees(in.Stack, in.Source) {
		in.Fault = Fault{
			ID: in.ID, Kind: verdict.ConcernCluster, Subject: "cluster", Reason: in.Reason, Severity: in.Severity,
			Title: verdict.HiddenProblem(in.Reason).Message,
			Span:  in.Span, Count: in.Count, Seconds: in.Seconds, Delivery: in.Delivery,
		}
	}
	return len(in.Effects) > 0 || isSelected && !in.EndedBefore(s.Since)
}
