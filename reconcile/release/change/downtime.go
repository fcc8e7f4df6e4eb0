package change

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Gap is what nobody serves while a service replaces a removed one. It is empty if clients notice nothing.
type Gap string

// The gaps. In each, the old task stops before the new one is ready.
const (
	GapData    Gap = "data"
	GapAddress Gap = "address"
	GapPort    Gap = "port"
	GapRoute   Gap = "route"
	GapWork    Gap = "work" // the new service holds nothing of the old one, but continues it
)

// GapBetween is the filter of the plan's downtime. It predicts [BlocksStart] and [Revision.Ties] for
// the running task of a removed service, and a service of the revision.
func (r *Revision) GapBetween(removed *state.Task, next data.User) Gap {
	old := data.User{
		Stack: removed.Stack, Declarations: data.StackOfTask(r.View, removed), Spec: r.View.ServiceSpec(removed.Spec),
	}
	l := link{old, next}
	isRemoved := func(p data.User) bool { return p.Stack == removed.Stack && p.Spec.Name == removed.Service }
	isNew := StartsAnew(r.View, state.ServiceKey(next.Stack, next.Spec.Name))
	isSuccessor := isNew && slices.ContainsFunc(r.Predecessors(next), isRemoved)
	switch {
	case isNew && !next.Spec.ShareData && l.passesData():
		return GapData
	case holdsAddressOf(r.View, removed, next.Spec):
		return GapAddress
	case r.outlivesRollout(l, isNew):
	case l.passesPort():
		return GapPort
	case l.passesRoute():
		return GapRoute
	case isSuccessor || isNew && l.isExclusive():
		return GapWork
	}
	return ""
}

// outlivesRollout reports whether a removed service keeps running until the other one has rolled out.
func (r *Revision) outlivesRollout(l link, isNew bool) bool {
	isOtherStack := l.from.Stack != l.to.Stack
	if isOtherStack && r.Rendered(l.from.Stack) == nil && r.needsSubnetOf(l.from.Stack) {
		return false
	}
	return (!isNew || !l.isExclusive()) && (!l.passesPort() || l.canOverlap())
}
