package decide

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file implements priorities and preemption.
//
// A service's rank is the highest priority of itself and its dependents. Services are decided in
// rank order across all stacks. A service that may preempt and fits nowhere stops as few
// lower-ranked tasks as possible, preferring those that their services can spare. Global tasks and
// tasks with local data are never preempted. The same plan creates the new task, which reserves the
// freed capacity. Victims are rescheduled normally. Ranks strictly decrease along a chain of
// preemptions, so there are no cycles.

// orderServices sorts services with dependencies first, then by name, and returns their non-zero
// ranks.
func (d *decision) orderServices(rel *state.Release, names []string) (order []string, rank map[string]int) {
	deps := map[string][]manifest.Dependency{} // by service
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
			needs := spec.DependsOn
			for _, neighbor := range spec.Placement.Affinity { // it must be placed first
				needs = append(slices.Clip(needs), manifest.Dependency{Service: neighbor})
			}
			if len(needs) > 0 {
				deps[name] = needs
			}
			for _, dep := range needs {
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
	for _, name := range slices.Backward(order) { // dependents are ranked first
		for _, dep := range deps[name] {
			if rank[name] > rank[dep.Service] {
				rank[dep.Service] = rank[name]
			}
		}
	}
	return order, rank
}

// evictionCandidate is a task that may be stopped for another.
type evictionCandidate struct {
	schedule.Evictable
	task           state.Task
	version        uint64
	violatedPolicy string // describes the update policy that stopping it would violate
}

func candidateOf(e state.Entry[state.Task], spec *manifest.Service) evictionCandidate {
	evictable := schedule.Evictable{Held: heldBy(&e.Value, spec), Service: e.Value.Key()}
	return evictionCandidate{Evictable: evictable, task: e.Value, version: e.Version}
}

const preemptionUseless = "; preempting lower-priority tasks would not help"

// preempt returns a node and the tasks to stop there, or extends the refusal. It never preempts for
// the temporary overlap of a start-first update.
func (s *serviceRun) preempt(
	ask schedule.Ask, slot int, refused schedule.Placement,
) (schedule.Placement, []evictionCandidate) {
	for _, h := range s.slotOccupants(ask.Service, slot) {
		if !h.Leaving && !s.isNodeAbsent(h.Node) && !slices.Contains(ask.Instead, h) {
			if !refused.Crowded {
				refused.Refusal += "; tasks are not preempted for a start-first update"
			}
			return refused, nil
		}
	}
	if s.cannotPreempt {
		refused.Refusal += preemptionUseless
		return refused, nil
	}
	priority := s.priority(ask.Spec)
	var list []schedule.Evictable
	var of []evictionCandidate
	for _, r := range s.preemptionCandidates() {
		own := r.task.Key() == ask.Service && r.task.Slot == slot
		protected := !r.Leaving && (r.Priority >= priority || r.task.Key() == ask.Service)
		if own || s.released[r.task.ID] || protected {
			continue
		}
		list, of = append(list, r.Evictable), append(of, r)
	}
	e := s.board().Evict(ask, list)
	if e.Node == "" {
		s.cannotPreempt = ask.Node == "" && ask.Home == "" // the answer holds for the other slots
		refused.Refusal += preemptionUseless
		return refused, nil
	}
	var out []evictionCandidate
	serve := map[string]int{}
	for _, t := range e.Tasks {
		r := of[t]
		if r.Serves {
			serve[r.Service]++
		}
		if serve[r.Service] <= r.Spare {
			r.violatedPolicy = ""
		}
		out = append(out, r)
	}
	return schedule.Placement{Node: e.Node}, out
}

// priority returns the priority used to preempt. It is capped by the rank, which matters when
// rolling back to a spec of higher priority.
func (s *serviceRun) priority(target *manifest.Service) int {
	return min(target.Placement.Priority, s.rank[s.service])
}

// preemptionCandidates lists all preemptible and already stopping tasks.
func (d *decision) preemptionCandidates() []evictionCandidate {
	if d.candidates != nil {
		return d.candidates
	}
	missing := map[string]int{}
	d.candidates = []evictionCandidate{}
	for id, e := range d.v.Tasks.All() {
		spec, known := d.spec(e.Value.Spec)
		r, _ := d.v.Reports.Get(id)
		finished := r.Value.HasFinished() && e.Value.Desired != state.DesiredStop
		if !known || d.isNodeAbsent(e.Value.Node) || finished {
			continue
		}
		rv := candidateOf(e, spec)
		if !rv.Leaving {
			rank, named := d.rankOf(e.Value.Stack, e.Value.Service)
			if !named || spec.IsGlobal() || d.homeOfTask(e.Value, spec) != nil || d.staysWithMachine(&e.Value, spec) {
				continue
			}
			rv.Priority, rv.Serves = rank, r.Value.Ready() && e.Value.Desired == state.DesiredRun
			if _, counted := missing[rv.Service]; !counted {
				missing[rv.Service] = d.replicas(rv.Service, spec)
			}
			if rv.Serves {
				missing[rv.Service]--
			}
			rv.violatedPolicy = fmt.Sprintf("allows %d unavailable at a time",
				spec.Update.Parallelism)
			if spec.Update.StartFirst {
				rv.violatedPolicy = "is start-first"
			}
		}
		d.candidates = append(d.candidates, rv)
	}
	for i := range d.candidates {
		rv := &d.candidates[i]
		switch u := rv.Spec.Update; {
		case rv.Leaving, u.StartFirst:
		case u.Parallelism == 0:
			rv.Spare = d.replicas(rv.Service, rv.Spec)
		default:
			rv.Spare = max(0, u.Parallelism-max(0, missing[rv.Service]))
		}
	}
	return d.candidates
}

// replicas returns a service's replica count under a spec.
func (d *decision) replicas(key string, spec *manifest.Service) int {
	return lookup.Service(d.v, key).Replicas(spec)
}

// rankOf returns a service's rank. named is false if the applied release does not contain the
// service.
func (d *decision) rankOf(stack, service string) (rank int, named bool) {
	ranks, known := d.ranks[stack]
	if !known {
		if e, ok := d.v.Stacks.Get(stack); ok && e.Value.Applied != nil && !e.Value.Removing {
			rel, _ := d.v.Releases.Get(e.Value.Applied.Release)
			_, some := d.orderServices(&rel.Value, rel.Value.Names())
			ranks = map[string]int{}
			for _, name := range rel.Value.Names() {
				ranks[name] = some[name]
			}
		}
		d.ranks[stack] = ranks
	}
	rank, named = ranks[service]
	return rank, named
}

// homeOfTask returns a volume that ties a task's slot to its node, or nil.
func (d *decision) homeOfTask(t state.Task, spec *manifest.Service) *state.Volume {
	declarations := data.StackOfTask(d.v, &t)
	return d.locator().Service(t.Stack, t.Key(), declarations).FindHome(spec, t.Slot).Volume
}

// evict stops the victims of a preemption.
func (s *serviceRun) evict(task string, target *manifest.Service, room []evictionCandidate) state.Item {
	var item state.Item
	for _, r := range room {
		rank, _ := s.rankOf(r.task.Stack, r.task.Service)
		why := plan.Reasonf(plan.ReasonPreempted, "preempted on %s by %s (priority %d); %s has priority %d",
			s.v.NodeName(r.task.Node), task, s.priority(target), r.Service, rank)
		if r.violatedPolicy != "" {
			why.Message += fmt.Sprintf(". This violates the update policy of %s, which %s", r.Service, r.violatedPolicy)
		}
		item = append(item, s.stopTask(r.task, r.version, plan.CauseHeal, why))
		s.preempted[r.Service] = true
		s.simulateStop(r.task)
		s.markEvicted(r)
	}
	return item
}

// markEvicted records an eviction on the board and in the candidate list.
func (d *decision) markEvicted(gone evictionCandidate) {
	if d.dry == nil {
		d.board().Release(gone.Node, gone.Service, gone.Spec)
		d.board().ReserveLeaving(gone.Node, gone.Service, gone.Spec)
	}
	for i := range d.candidates {
		r := &d.candidates[i]
		if r.task.ID == gone.task.ID {
			r.Leaving = true
		}
		if r.Service == gone.Service && gone.Serves {
			r.Spare = max(0, r.Spare-1)
		}
	}
}

// awaitsEviction reports whether a prepared task must wait for its victims to stop. The wait ends
// at the progress deadline.
func (s *serviceRun) awaitsEviction(t rollout.Task, target *manifest.Service) bool {
	end := t.Made.Add(target.Update.Deadline.Std())
	if !target.Placement.Preempt || !s.now.Log.Before(end) {
		return false
	}
	leaving := s.ix.taskIndex().leaving[t.Node]
	for _, e := range s.v.TasksIn(state.SlotKey(t.Key(), t.Slot)) {
		if e.Value.Node == t.Node && e.Value.Desired == state.DesiredStop {
			leaving--
		}
	}
	if leaving == 0 {
		return false
	}
	spec, ok := s.spec(t.Spec)
	fits := !ok || s.board().Place(s.recheckRequest(t.Task, spec)).Node != ""
	if !fits {
		s.plan.WakeAt(s.name, end)
	}
	return !fits
}
