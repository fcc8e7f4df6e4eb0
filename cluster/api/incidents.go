package api

import (
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/journal"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// ListIncidents is the route of the record of incidents.
var ListIncidents = newEndpoint[IncidentQuery, IncidentList]("GET /v1/incidents", RoleViewer, stackScope,
	"List the incidents of the last 30 days, and when each site was watched")

// IncidentQuery selects incidents. Both fields are optional.
type IncidentQuery struct {
	Stack string `json:"stack"`
	Since string `json:"since"` // RFC 3339; it omits what had ended by then
}

type (
	// IncidentList is the response of [ListIncidents].
	IncidentList = journal.IncidentList
	// Fault is an incident, or one of its effects.
	Fault = journal.Fault
)

// Incidents returns the record of one or all visible stacks.
func (r Reader) Incidents(q IncidentQuery) (list IncidentList, err error) {
	if err := r.caller.authorize("listing incidents", RoleViewer, stackScope); err != nil {
		return list, err
	}
	s := journal.Selection{Stack: q.Stack, Now: r.now(), Sees: func(stack, source string) bool {
		return r.caller.seesEvent(&state.Event{Stack: stack, Source: source})
	}}
	if s.Since, err = time.Parse(time.RFC3339, q.Since); err != nil && q.Since != "" {
		return list, Invalidf("invalid since=%q: use a time such as 2006-01-02T15:04:05Z", clip.Marked(q.Since, 40))
	}
	v := r.backend.View()
	hasRecord := false // that of a removed stack stays readable
	for _, e := range journal.Entries.Below(v, q.Stack+"/") {
		hasRecord = hasRecord || s.Sees(q.Stack, e.Value.Source)
	}
	if _, err := r.Stacks(q.Stack); err != nil && !hasRecord {
		return list, err
	}
	return s.List(v), nil
}
