package reconcile

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds what priorities mean: who is decided first, and so finds the room; and who has to make room.
//
// The rank of a service is its priority, or that of a service that depends on it, if that is higher. Services are decided by rank, over all stacks. One that may preempt
// and finds no place has tasks of a lower rank than its own priority stopped: as few as it takes, those that their service can spare first. What can't go elsewhere is never
// stopped for it: what has local data, and what runs on each node. In the same plan the new task is made there, to be run once they are gone, so that nobody else gets the
// room meanwhile. They ask for a place like every other task, and wait where there is none. Since ranks only fall from one to the next, nobody is ever preempted back.

// ReasonPreempted is given when a task is stopped to make room.
const ReasonPreempted = "task.preempted"

// ordered lists the services of a release, given by name, such that dependencies come before what depends on them, among equals by name, with the ranks that are not 0.
func (d *decision) ordered(rel *state.Release, names []string) (order []string, rank map[string]int) {
	deps := map[string][]manifest.Dependency{} // of those that have some
	seen := map[string]bool{}
	var visit func(string)
	visit = func(name string) {
		if seen[name] {
			return
		}
		seen[name] = true
		if spec, ok := d.spec(rel.Services[name]); ok {
			if p := spec.Placement.Priority; p != 0 {
				if rank == nil {
					rank = map[string]int{}
				}
				rank[name] = p
			}
			if len(spec.DependsOn) > 0 {
				deps[name] = spec.DependsOn
			}
			for _, dep := range spec.DependsOn {
				if _, known := rel.Services[dep.Service]; known {
					visit(dep.Service)
				}
			}
		}
		order = append(order, name)
	}
	for _, name := range names {
		visit(name)
	}
	if rank == nil {
		return order, nil
	}
	for _, name := range slices.Backward(order) { // those that depend on it have theirs already
		for _, dep := range deps[name] {
			if rank[name] > rank[dep.Service] {
				rank[dep.Service] = rank[name]
			}
		}
	}
	return order, rank
}

// rival is a task that may have to make room.
type rival struct {
	schedule.Evictable
	task    state.Task
	version uint64
	shortOf string // what its service's update policy says of how many may go at once
}

const outranked = "; preempting lower-priority tasks would not help"

// preempt finds where a task that was refused has room once others have left, and those that have to be told to; or it says why that would not help either.
//
// A task that would start before the one that it replaces has stopped needs the room for a moment only: for that, nobody is stopped.
func (s *stackRun) preempt(name string, ask schedule.Ask, slot int, refused schedule.Placement) (schedule.Placement, []rival) {
	for _, h := range s.held(ask.Service, slot) {
		if !h.Leaving && !s.absent(h.Node) && !slices.Contains(ask.Instead, h) {
			if !refused.Crowded {
				refused.Refusal += "; tasks are not preempted for a start-first update"
			}
			return refused, nil
		}
	}
	if s.outranked {
		refused.Refusal += outranked
		return refused, nil
	}
	priority := s.priority(name, ask.Spec)
	var list []schedule.Evictable
	var of []rival
	for _, r := range s.rivalsOf() {
		own := r.task.Key() == ask.Service && r.task.Slot == slot
		gone := s.dry != nil && s.dry.gone[r.task.ID]
		if own || gone || !r.Leaving && (r.Priority >= priority || r.task.Key() == ask.Service) {
			continue
		}
		list, of = append(list, r.Evictable), append(of, r)
	}
	e := s.board().Evict(ask, list)
	if e.Node == "" {
		s.outranked = ask.Node == "" && ask.Home == "" // the service's next task asks the same
		refused.Refusal += outranked
		return refused, nil
	}
	var out []rival
	serve := map[string]int{}
	for _, t := range e.Tasks {
		r := of[t]
		if r.Serves {
			serve[r.Service]++
		}
		if serve[r.Service] <= r.Spare {
			r.shortOf = ""
		}
		out = append(out, r)
	}
	return schedule.Placement{Node: e.Node}, out
}

// priority is what a service may preempt by: not more than it is decided by, while it goes back to a spec that was more important.
func (s *stackRun) priority(name string, target *manifest.Service) int {
	return min(target.Placement.Priority, s.rank[name])
}

// rivalsOf lists all tasks that may have to make room for a more important one, and those that leave already.
func (d *decision) rivalsOf() []rival {
	if d.rivals != nil {
		return d.rivals
	}
	missing := map[string]int{}
	d.rivals = []rival{}
	for id, e := range d.v.Tasks.All() {
		spec, known := d.spec(e.Value.Spec)
		r, _ := d.v.Reports.Get(id)
		if !known || d.absent(e.Value.Node) || over(r.Value) && e.Value.Desired != state.DesiredStop {
			continue
		}
		rv := rival{task: e.Value, version: e.Version}
		rv.Service, rv.Held = e.Value.Key(), schedule.Held{Node: e.Value.Node, Spec: spec, Leaving: e.Value.Desired == state.DesiredStop}
		if !rv.Leaving {
			rank, named := d.rankOf(e.Value.Stack, e.Value.Service)
			if !named || everywhere(spec) || d.hasData(e.Value, spec) {
				continue
			}
			rv.Priority, rv.Serves = rank, r.Value.Ready() && e.Value.Desired == state.DesiredRun
			if _, counted := missing[rv.Service]; !counted {
				missing[rv.Service] = d.replicas(rv.Service, spec)
			}
			if rv.Serves {
				missing[rv.Service]--
			}
			if rv.shortOf = fmt.Sprintf("allows %d unavailable at a time", spec.Update.Parallelism); spec.Update.StartFirst {
				rv.shortOf = "is start-first"
			}
		}
		d.rivals = append(d.rivals, rv)
	}
	for i := range d.rivals {
		rv := &d.rivals[i]
		switch u := rv.Spec.Update; {
		case rv.Leaving, u.StartFirst:
		case u.Parallelism == 0:
			rv.Spare = d.replicas(rv.Service, rv.Spec)
		default:
			rv.Spare = max(0, u.Parallelism-max(0, missing[rv.Service]))
		}
	}
	return d.rivals
}

// replicas is the number of tasks that a service should have by a spec.
func (d *decision) replicas(key string, spec *manifest.Service) int {
	svc, _ := d.v.Services.Get(key)
	return svc.Value.Replicas(spec)
}

// rankOf is the rank of a service in the applied release of its stack; named is false where that does not name it, so that it is on its way out.
func (d *decision) rankOf(stack, service string) (rank int, named bool) {
	ranks, known := d.ranks[stack]
	if !known {
		if e, ok := d.v.Stacks.Get(stack); ok && e.Value.Applied != nil && !e.Value.Removing {
			rel, _ := d.v.Releases.Get(e.Value.Applied.Release)
			_, some := d.ordered(&rel.Value, rel.Value.Names())
			ranks = map[string]int{}
			for _, name := range rel.Value.Names() {
				ranks[name] = some[name]
			}
		}
		if d.ranks == nil {
			d.ranks = map[string]map[string]int{}
		}
		d.ranks[stack] = ranks
	}
	rank, named = ranks[service]
	return rank, named
}

// hasData says whether a task's slot has local data.
func (d *decision) hasData(t state.Task, spec *manifest.Service) bool {
	s := stackRun{decision: d, name: t.Stack}
	if e, ok := d.v.Stacks.Get(t.Stack); ok && e.Value.Applied != nil {
		s.declares = &d.v.ReleaseOf(&e.Value, t.Service, t.Spec).Stack
	}
	return s.homeVolume(spec, t.Slot) != nil
}

// makeRoom stops tasks for one that takes their place.
func (s *stackRun) makeRoom(name, task string, target *manifest.Service, room []rival) state.Item {
	var item state.Item
	for _, r := range room {
		rank, _ := s.rankOf(r.task.Stack, r.task.Service)
		why := state.Reason{ID: ReasonPreempted, Message: fmt.Sprintf("preempted on %s by %s (priority %d); %s has priority %d",
			nodeName(s.v, r.task.Node), task, s.priority(name, target), r.Service, rank)}
		if r.shortOf != "" {
			why.Message += fmt.Sprintf(". This violates the update policy of %s, which %s", r.Service, r.shortOf)
		}
		next := r.task
		next.Desired, next.StopWhy = state.DesiredStop, why
		item = append(item, state.Put(r.task.ID, r.version, next))
		s.plan.Steps = append(s.plan.Steps, Step{Action: ActStop, Cause: CauseHeal, Stack: r.task.Stack, Service: r.task.Service, Task: r.task.ID, Node: r.task.Node,
			Revision: r.task.Revision, Reason: why})
		if s.preempted == nil {
			s.preempted = map[string]bool{}
		}
		s.preempted[r.Service] = true
		s.vacate(r.task)
		s.tellRivals(r)
	}
	return item
}

// tellRivals has the list of rivals, and the board, know that a task leaves.
func (d *decision) tellRivals(gone rival) {
	if d.dry == nil {
		d.board().Release(gone.Node, gone.Service, gone.Spec)
		d.board().Hold(gone.Node, gone.Service, gone.Spec)
	}
	for i := range d.rivals {
		r := &d.rivals[i]
		if r.task.ID == gone.task.ID {
			r.Leaving = true
		}
		if r.Service == gone.Service && gone.Serves {
			r.Spare = max(0, r.Spare-1)
		}
	}
}

// waitsForRoom says whether a task that is ready to run may not yet: what it preempted is still there. It does not wait for that for ever.
func (s *stackRun) waitsForRoom(t rollout.Task, target *manifest.Service) bool {
	end := t.Made.Add(target.Update.Deadline.Std())
	if !target.Placement.Preempt || !s.now.Log.Before(end) {
		return false
	}
	leaving := s.index().onNodes().leaving[t.Node]
	for _, e := range s.v.TasksIn(state.SlotKey(t.Key(), t.Slot)) {
		if e.Value.Node == t.Node && e.Value.Desired == state.DesiredStop {
			leaving--
		}
	}
	if leaving == 0 {
		return false
	}
	spec, ok := s.spec(t.Spec)
	fits := !ok || s.board().Place(s.again(t.Task, spec)).Node != ""
	if !fits {
		s.plan.wake(s.name, end)
	}
	return !fits
}

// dryRun notes what a plan that nobody carries out comes to: the whole of each rollout at once, as if all of it went well.
type dryRun struct {
	places map[string][]Placement       // by service
	gone   map[string]bool              // tasks that have left the board
	specs  map[string]*manifest.Service // of tasks that are changed in place
	late   []string                     // services that are decided after the others of their stack
}

// take notes a new task.
func (s *stackRun) take(t *state.Task, spec *manifest.Service) {
	s.seated = true
	if s.dry == nil {
		return
	}
	p := Placement{Slot: t.Slot, Node: t.Node, Name: nodeName(s.v, t.Node)}
	for _, e := range s.v.TasksIn(state.SlotKey(t.Key(), t.Slot)) {
		if e.Value.Desired == state.DesiredStop {
			continue
		}
		if p.From = ""; e.Value.Node != t.Node {
			p.From = nodeName(s.v, e.Value.Node)
		}
		s.vacate(e.Value)
	}
	s.dry.places[t.Key()] = append(s.dry.places[t.Key()], p)
}

// noteNowhere notes a task without a place.
func (s *stackRun) noteNowhere(key string, slot int) {
	if s.dry != nil {
		s.dry.places[key] = append(s.dry.places[key], Placement{Slot: slot})
	}
}

// vacate takes a task that is told to stop off the board of a dry run, where nothing else would.
func (d *decision) vacate(t state.Task) {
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

// adopt has a dry run count what a task that is changed in place reserves from then on.
func (d *decision) adopt(t state.Task, spec *manifest.Service) {
	if was, ok := d.spec(t.Spec); ok && d.dry != nil && t.Ended.IsZero() {
		d.board().Release(t.Node, t.Key(), was)
		d.board().Take(t.Node, t.Key(), spec)
		d.dry.specs[t.ID] = spec
	}
}

// placements are where the tasks of a service go, by slot.
func (r *dryRun) placements(key string) []Placement {
	out := r.places[key]
	slices.SortFunc(out, func(a, b Placement) int { return cmp.Compare(a.Slot, b.Slot) })
	return out
}
