package api

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/status/journal"
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ListIncidents is the route of the record of incidents.
var ListIncidents = newEndpoint[IncidentQuery, IncidentList]("GET /v1/incidents", RoleViewer, stackScope,
	"List the incidents of the last 30 days, and when each site was watched")

// IncidentQuery selects incidents. Both fields are optional.
type IncidentQuery struct {
	Stack string `json:"stack"`
	Since string `json:"since"` // RFC 3339; it omits what had ended by then
}

// IncidentList is the response of [ListIncidents].
type IncidentList struct {
	Incidents []Incident            `json:"incidents"` // oldest first
	Sites     []journal.WatchedSite `json:"sites"`
}

// Incident is a fault with those that only followed from it.
type Incident struct {
	journal.Fault
	Effects []Incident `json:"effects,omitempty"`
}

func incidentsOf(_ context.Context, r Reader, q IncidentQuery) (IncidentList, error) {
	v, list := r.backend.View(), IncidentList{Incidents: []Incident{}, Sites: []journal.WatchedSite{}}
	since, err := time.Parse(time.RFC3339, q.Since)
	if err != nil && q.Since != "" {
		return list, Invalidf("invalid since=%.40q: use a time such as 2006-01-02T15:04:05Z", q.Since)
	}
	if _, err := r.Stacks(q.Stack); err != nil {
		return list, err
	}
	sees := func(stack, source string) bool { return r.caller.seesEvent(&state.Event{Stack: stack, Source: source}) }
	includes := func(stack, source string) bool { return (q.Stack == "" || stack == q.Stack) && sees(stack, source) }
	isOmitted := func(in Incident) bool {
		isRelevant := includes(in.Stack, in.Source) || in.Reason == catalog.ClusterStandstill
		return !isRelevant || in.EndedBefore(since) || in.EndedBefore(r.now().Add(-journal.Retention))
	}
	isForeign := func(e journal.Entry) bool { return e.Stack != "" && !sees(e.Stack, e.Source) }
	for _, in := range groupByCause(slices.DeleteFunc(journal.Read(v, ""), isForeign), r.now()) {
		in.Effects = slices.DeleteFunc(slices.Clone(in.Effects), isOmitted)
		if isOmitted(in) && len(in.Effects) == 0 {
			continue
		}
		if !sees(in.Stack, in.Source) {
			in.Description = journal.Description{Kind: ConcernCluster, Subject: "cluster", Reason: in.Reason, Severity: in.Severity}
			in.Title = verdict.HiddenProblem(in.Reason).Message
		}
		list.Incidents = append(list.Incidents, in)
	}
	for _, e := range journal.Coverage.All(v) {
		if includes(e.Value.Stack, e.Value.Source) {
			list.Sites = append(list.Sites, e.Value)
		}
	}
	return list, nil
}

// dateOutages gives each outage its start from the record, because a backup or a restart replaces the task that knew it.
func dateOutages(v *state.View, concerns []Concern) {
	for i := range concerns {
		c := &concerns[i]
		if c.Kind != ConcernService || c.Severity != SeverityCritical {
			continue
		}
		for _, e := range journal.Read(v, c.Stack+"/") {
			if e.Subject == c.Subject && e.Severity == c.Severity && e.Lasts() && e.Latest.Before(c.Since) {
				c.Since = e.Latest
				c.Margin = manifest.Duration(time.Duration(e.MarginSeconds) * time.Second)
			}
		}
	}
}

// groupByCause puts each effect beneath its nearest cause. One that began much earlier or ended much later stands alone.
func groupByCause(entries []journal.Entry, now time.Time) (all []Incident) {
	const lag = 5 * time.Minute
	depth := func(e journal.Entry) int { // no cause, the cluster, "node NAME", and "STACK/SERVICE"
		return min(1, len(e.CausedBy)) + strings.Count(e.CausedBy, " ") + 2*strings.Count(e.CausedBy, "/")
	}
	causesFirst := func(a, b journal.Entry) int { return depth(a) - depth(b) }
	for _, e := range slices.SortedStableFunc(slices.Values(entries), causesFirst) {
		if e.Lasts() {
			e.Seconds += int(max(0, now.Sub(e.Latest)).Seconds())
		}
		isCause := func(in Incident) bool {
			return in.Subject == e.CausedBy && (in.Severity.AtLeast(SeverityError) || in.Reason == catalog.ClusterStandstill)
		}
		distance := func(in Incident) time.Duration {
			return max(0, in.Began.Sub(e.Began), e.Began.Sub(cmp.Or(in.Ended, now)))
		}
		cause := -1
		for i, in := range all {
			outlasts := lag
			if in.Reason == catalog.ClusterStandstill {
				outlasts += journal.PowerCutWindow
			}
			isAround := in.Began.Before(e.Began.Add(lag)) && !in.EndedBefore(cmp.Or(e.Ended, now).Add(-outlasts))
			isNearest := cause < 0 || distance(in) < distance(all[cause])
			if isAround && isNearest && (isCause(in) || slices.ContainsFunc(in.Effects, isCause)) {
				cause = i
			}
		}
		if cause >= 0 {
			all[cause].Effects = append(all[cause].Effects, Incident{Fault: e.Fault})
		} else {
			all = append(all, Incident{Fault: e.Fault})
		}
	}
	slices.SortStableFunc(all, func(a, b Incident) int { return a.Began.Compare(b.Began) })
	return all
}
