package reconcile

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// dryRun records a simulated decision in which every rollout succeeds at once.
type dryRun struct {
	places map[string][]Placement       // by service
	gone   map[string]bool              // tasks that have left the board
	specs  map[string]*manifest.Service // of tasks that are changed in place
	late   []string                     // services that are decided after the others of their stack
}

// noteCreated records a new task. In a dry run, it also removes the tasks that the new one
// replaces.
func (s *stackRun) noteCreated(t *state.Task, spec *manifest.Service) {
	s.createdTask = true
	if s.dry == nil {
		return
	}
	p := Placement{Slot: t.Slot, Node: t.Node, Name: s.v.NodeName(t.Node)}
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
		s.dry.places[key] = append(s.dry.places[key], Placement{Slot: slot})
	}
}

// simulateStop frees the resources of a stopped task in a dry run.
func (d *decision) simulateStop(t state.Task) {
	if d.dry == nil || d.dry.gone[t.ID] || !t.Ended.IsZero() {
		return
	}
	d.dry.gone[t.ID] = true
	if spec := d.dry.specs[t.ID]; spec != nil {
		d.board().Release(t.Node, t.Key(), spec)
	} else if spec, known := d.spec(t.Spec); known {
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

// placements returns the nodes of a service's new tasks, ordered by slot.
func (r *dryRun) placements(key string) []Placement {
	out := r.places[key]
	slices.SortFunc(out, func(a, b Placement) int { return cmp.Compare(a.Slot, b.Slot) })
	return out
}

// addPlacements adds the chosen nodes to the steps, and appends steps for unplaced and preempted
// tasks.
func addPlacements(steps []Step, before, after *state.View, now Now) []Step {
	d, nowhere := dryDecision(after, now, nil)
	for late := nowhere; len(nowhere) > 0; {
		next, still := dryDecision(after, now, late)
		if len(still) >= len(nowhere) {
			break
		}
		late = append(slices.DeleteFunc(late, func(key string) bool { return slices.Contains(still, key) }), still...)
		d, nowhere = next, still
	}
	changed := map[string]bool{}
	for i := range steps {
		s := &steps[i]
		key := state.ServiceKey(s.Stack, s.Service)
		if s.Service == "" || s.Volume != "" {
			continue
		}
		changed[key] = true
		if after.Nodes.Len() > 1 && s.Action != ActRemove {
			s.Places, s.Warnings = d.dry.placements(key), d.portWarnings(key)
		}
		if moved := countMoves(s); moved > 0 && s.Action == ActUpdate {
			s.Action, s.Reason = ActReplace, plan.Reasonf(ReasonDisplaced,
				"moves and restarts %s; any others are updated in place", state.Count(moved, "task"))
		}
	}
	for _, s := range d.plan.Steps {
		key := state.ServiceKey(s.Stack, s.Service)
		was, _ := before.Services.Get(key)
		newRefusal := s.Action == ActRefuse && (changed[key] || !was.Value.Reason.SameAs(s.Reason))
		switch {
		case newRefusal, s.Action == ActStop && s.Reason.ID == ReasonPreempted:
			steps = append(steps, s)
		}
	}
	return steps
}

// countMoves counts the tasks that the step of a dry run takes to another node.
func countMoves(s *Step) (n int) {
	for _, p := range s.Places {
		if p.From != "" {
			n++
		}
	}
	return n
}

// dryDecision simulates a decision and returns the services that could not be placed. The services
// in late are decided last, which models a retry after others have freed resources.
func dryDecision(v *state.View, now Now, late []string) (d *decision, nowhere []string) {
	d = newDecision(v, now)
	d.dry = &dryRun{
		places: map[string][]Placement{},
		gone:   map[string]bool{},
		specs:  map[string]*manifest.Service{},
		late:   late,
	}
	d.decideStacks(v.Stacks.All())
	for _, s := range d.plan.Steps {
		if key := state.ServiceKey(s.Stack, s.Service); s.Action == ActRefuse && !slices.Contains(nowhere, key) {
			nowhere = append(nowhere, key)
		}
	}
	return d, nowhere
}
