package decide

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// dryRun records a simulated decision in which every rollout succeeds at once. steps.go marks the steps
// that it skips or adds.
type dryRun struct {
	places map[string][]plan.Placement  // by service
	specs  map[string]*manifest.Service // of tasks that are changed in place
	looks  map[string]state.HostLook    // the findings that each stack needs
	late   []string                     // services that are decided after the others of their stack
}

// decideLateServicesLast models that services without a place try again after others have freed resources.
func (s *stackRun) decideLateServicesLast() {
	lateness := func(name string) int { return slices.Index(s.dry.late, state.ServiceKey(s.name, name)) }
	//inplace:ok the order was built for this decision
	slices.SortStableFunc(s.order, func(a, b string) int { return lateness(a) - lateness(b) })
}

// admitAllTasks assumes that all withheld tasks have answered.
func (s *serviceDraft) admitAllTasks() {
	s.svc.AwaitsCaller = false
	s.svc.Withheld = nil
}

// noteLook records the findings that the stack's placements need.
func (s *stackRun) noteLook() { s.dry.looks[s.name] = s.hostLooker().Needed() }

// noteCreated records a new task. In a dry run, it also removes the tasks that the new one
// replaces.
func (s *serviceRun) noteCreated(t *state.Task, spec *manifest.Service) {
	s.createdTask = true
	if s.dry == nil {
		return
	}
	p := plan.Placement{Slot: t.Slot, Node: t.Node, Name: s.v.NodeName(t.Node), Why: s.placedBecause}
	for _, e := range s.v.TasksIn(state.SlotKey(t.Key(), t.Slot)) {
		if e.Value.Desired == state.DesiredStop {
			continue
		}
		p.From = ""
		if e.Value.Node != t.Node {
			p.From = s.v.NodeName(e.Value.Node)
		}
		s.simulateStop(e.Value)
	}
	s.dry.places[t.Key()] = append(s.dry.places[t.Key()], p)
}

// noteUnplaced records a slot that a dry run could not place.
func (s *stackRun) noteUnplaced(key string, slot int) {
	if s.dry != nil {
		s.dry.places[key] = append(s.dry.places[key], plan.Placement{Slot: slot})
	}
}

// simulateStop frees the resources of a stopped task in a dry run.
func (d *decision) simulateStop(t state.Task) {
	if d.dry == nil || d.released[t.ID] || !t.Ended.IsZero() {
		return
	}
	d.released[t.ID] = true
	if spec := cmp.Or(d.dry.specs[t.ID], d.ix.spec(t.Spec)); spec != nil {
		d.board().Release(t.Node, t.Key(), spec)
	}
}

// simulateUpdate applies the new reservations of an in-place update in a dry run.
func (d *decision) simulateUpdate(t state.Task, spec *manifest.Service) {
	if was, ok := d.spec(t.Spec); ok && d.dry != nil && t.Ended.IsZero() {
		d.board().Release(t.Node, t.Key(), was)
		d.board().Take(t.Node, t.Key(), spec)
		d.dry.specs[t.ID] = spec
	}
}

// simulate implements [forecast.Simulator].
func simulate(v *state.View, now plan.Now, late []string) *forecast.DryRun {
	d := NewIndex(v).decision(now)
	d.moveLimit = 1 << 30 // in effect, none
	d.released = map[string]bool{}
	d.dry = &dryRun{
		places: map[string][]plan.Placement{},
		specs:  map[string]*manifest.Service{},
		looks:  map[string]state.HostLook{},
		late:   late,
	}
	d.decideStacks(v.Stacks.All())
	return &forecast.DryRun{
		Steps: d.plan.Steps, Places: d.dry.places, Gone: d.released, Looks: d.dry.looks, HomeOf: d.homeOfTask,
	}
}
