package decide

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file hands ports, addresses and data from a removed service to its successor, as after a rename or a move. The
// new task is prepared first. When it could start, only the old tasks that block it are stopped.

// outgoingTasks returns the tasks of the services that are waiting to be pruned: those of the stack, and those that
// other stacks of its source keep for their ties.
func (s *stackRun) outgoingTasks() []evictionCandidate {
	if s.outgoingCache != nil {
		return s.outgoingCache
	}
	s.outgoingCache = []evictionCandidate{}
	if change.IsKept(&s.next) {
		return s.outgoingCache
	}
	s.outgoingCache = s.appendOutgoing(s.outgoingCache, &s.next, &s.release)
	if isDeploying := s.next.Outcome.Kind == "" || s.next.Outcome.Kind == state.Stalled; !isDeploying {
		return s.outgoingCache
	}
	if s.keptTasks == nil {
		s.keptTasks = []evictionCandidate{}
		for _, name := range state.Keys(s.ix.tiedStacks()) {
			if other := &s.v.Stacks.Ref(name).Value; change.IsKeeping(other) && s.ix.applied(*other) != nil {
				s.keptTasks = s.appendOutgoing(s.keptTasks, other, s.ix.applied(*other))
			}
		}
	}
	for _, r := range s.keptTasks {
		if r.task.Stack != s.name && s.v.Stacks.Ref(r.task.Stack).Value.Source == s.next.Source {
			s.outgoingCache = append(s.outgoingCache, r)
		}
	}
	return s.outgoingCache
}

func (d *decision) appendOutgoing(all []evictionCandidate, stack *state.Stack, applied *state.Release) []evictionCandidate {
	for key := range d.v.Services.Below(stack.Name + "/") {
		if !change.DepartureOf(stack, applied, key[len(stack.Name)+1:]).WillBeRemoved() {
			continue
		}
		for _, t := range d.v.TasksOf(key) {
			spec, known := d.spec(t.Value.Spec)
			if !known || !t.Value.Ended.IsZero() || d.isNodeAbsent(t.Value.Node) {
				continue
			}
			all = append(all, candidateOf(t, spec))
		}
	}
	return all
}

// placeWithoutOutgoing places a task as if the outgoing tasks were gone.
func (s *stackRun) placeWithoutOutgoing(ask schedule.Ask) schedule.Placement {
	b := s.board()
	for _, r := range s.outgoingTasks() {
		b.Adjust(r.Service, r.Held, -1)
	}
	place := b.Place(ask)
	for _, r := range s.outgoingTasks() {
		b.Adjust(r.Service, r.Held, 1)
	}
	return place
}

// predecessors returns the outgoing tasks that hold the fixed address or the data of a new task on a node.
func (s *serviceRun) predecessors(node string, svc *state.Service, target *manifest.Service) (out []evictionCandidate) {
	if len(s.outgoingTasks()) == 0 || s.isKept {
		return nil
	}
	mounts := change.NewlyMounted(s.declarations, s.ix.spec(svc.Stable), target)
	rivals := s.rivals(node, svc)
	for _, r := range s.outgoingTasks() {
		isRival := slices.ContainsFunc(rivals, func(w change.Writer) bool { return w.Task.ID == r.task.ID })
		maySucceed := svc.Stable == "" && !change.HasOtherSuccessor(s.v, r.task.Stack, r.Spec, s.name)
		if isRival || change.BlocksStart(s.v, &r.task, target, maySucceed, mounts, node) {
			out = append(out, r)
		}
	}
	return out
}

// dataInUse returns why a task cannot be created on a node yet, or the zero Reason. After a stack is renamed or a
// service moves to another stack, the old service can still write to its data.
func (s *serviceRun) dataInUse(node string, svc *state.Service, target *manifest.Service) state.Reason {
	mounts := change.NewlyMounted(s.declarations, s.ix.spec(svc.Stable), target)
	for _, w := range s.changes.WritersOf(mounts, node) {
		old := w.Task
		// The handover stops the old task once the new one is ready to start.
		isHandedOver := s.goes(old.Key()) && !s.isNodeAbsent(old.Node) && !s.isKept
		mayShare := target.Job() || !s.departureOf(old.Service).IsDropped()
		switch {
		case isHandedOver, old.Stack == s.name && (mayShare || s.isKept):
		case w.IsRetained:
			return plan.Reasonf(catalog.VolumeInUse, "%s is no longer in Git but still uses the data mounted at %s", old.Key(), w.Target).
				Advise("run `gitopsctl stop %s` to hand the data over and keep it stopped, or set x-gitops.shareData", old.Key())
		case s.dry == nil: // otherwise it is gone after the plan
			return plan.Reasonf(catalog.VolumeInUse, "waiting for %s to stop and release the data mounted at %s", old.ID, w.Target)
		}
	}
	rivals := s.rivals(node, svc)
	if s.next.Pinned != nil { // no guard has checked what a rollback starts
		if w := change.HeirWriting(s.v, s.name, target, mounts, node); w != nil {
			rivals = append(rivals, *w)
		}
	}
	for _, w := range rivals {
		isHandedOver := s.goes(w.Task.Key()) && !s.isKept
		if !isHandedOver && (w.IsRetained || s.dry == nil) {
			return volumes.ExplainRival(w.Task, w.Target)
		}
	}
	return state.Reason{}
}

// rivals returns the tasks of other services that keep this one from its data on a node, unless it runs there already.
func (s *serviceRun) rivals(node string, svc *state.Service) []change.Writer {
	for _, e := range s.v.TasksOf(s.key) {
		if e.Value.Node == node && migration.HasStarted(s.v, e.Value) {
			return nil
		}
	}
	return s.changes.Rivals(&state.Task{Stack: s.name, Service: s.service, Spec: svc.Target, Node: node})
}

// trackSharers records who else writes to the data of a service when that leaves Git.
func (s *serviceDraft) trackSharers() {
	switch {
	case !s.departureOf(s.service).HasLeftGit():
		s.svc.Sharers = nil
	case s.svc.Sharers == nil:
		s.svc.Sharers = change.Sharers(s.v, &s.next, s.svc.Target)
	}
}

// isOutgoing reports whether the service has left Git but is still healed, as during a suspension or for its ties.
func (s *serviceRun) isOutgoing() bool { return s.isKept || s.departureOf(s.service).HasLeftGit() }

// plannedWriter is a task with data that this plan creates.
type plannedWriter struct {
	node       string
	mounts     []data.Mount
	isOutgoing bool
}

// claimData reports whether a task may be created in this plan. An outgoing service and its successor do not see each
// other's new tasks, so the second one waits for the next plan.
func (s *serviceRun) claimData(node string, target *manifest.Service) bool {
	mounts := data.Mounts(s.declarations, target, nil)
	if len(mounts) == 0 || s.dry != nil && s.next.Ties == nil {
		return true
	}
	isOutgoing := s.isOutgoing()
	for _, other := range s.plannedWriters {
		if other.isOutgoing != isOutgoing && change.WouldShareData(mounts, other.mounts, other.node == node) {
			s.plan.WakeAt(s.name, s.now.Log)
			return false
		}
	}
	s.plannedWriters = append(s.plannedWriters, plannedWriter{node, mounts, isOutgoing})
	return true
}

// goes reports whether a service is waiting to be pruned.
func (s *stackRun) goes(key string) bool {
	return slices.ContainsFunc(s.outgoingTasks(), func(r evictionCandidate) bool { return r.Service == key })
}

// markPredecessors makes prepared slots wait for the outgoing tasks that are stopping for them. If
// such a task never stops, the rollout fails.
func (s *serviceRun) markPredecessors(svc *state.Service, target *manifest.Service, slots []rollout.Slot) {
	for i := range slots {
		if len(slots[i].Tasks) == 0 {
			continue
		}
		t := &slots[i].Tasks[len(slots[i].Tasks)-1]
		if t.Desired != state.DesiredReady || t.Report.Phase != state.PhaseCreated || len(s.outgoingTasks()) == 0 {
			continue
		}
		t.TakesOver = t.TakesOver || s.hasServingPredecessor(svc, target)
		for _, r := range s.blockingTasks(t.Task, svc, target) {
			rep, _ := s.v.Reports.Get(r.task.ID)
			t.TakesOver = t.TakesOver || !r.Leaving && rep.Value.Ready()
			if r.Leaving && rep.Value.Phase != state.PhaseGone {
				slots[i].Behind = &rollout.Task{
					Task:   r.task,
					Report: rep.Value,
					Since:  rep.At,
					Limit:  r.Spec.StopLimit().Std(),
				}
			}
		}
	}
}

// stopPredecessors stops the outgoing tasks that block a prepared task, and reports whether it must
// wait.
func (s *serviceRun) stopPredecessors(t rollout.Task, svc *state.Service, target *manifest.Service) (state.Item, bool) {
	if len(s.outgoingTasks()) == 0 || s.isKept {
		return nil, false
	}
	inWay := s.blockingTasks(t.Task, svc, target)
	var item state.Item
	for _, r := range s.inStopOrder(inWay) {
		e, _ := s.v.Services.Get(r.Service)
		if r.Leaving || e.Value.Removing || s.handedOver[r.task.ID] || s.written[r.Service] {
			continue
		}
		s.handedOver[r.task.ID] = true
		isFirstTask := !s.handedOver[r.Service]
		s.handedOver[r.Service] = true
		if isFirstTask && !change.WasHandedOver(&e.Value) {
			was := e.Value
			transition.HandOver(&was)
			was.Baseline = cmp.Or(answers.Baseline(s.v, r.Service), was.Baseline) // in case it returns
			item = append(item, state.Put(r.Service, e.Version, was))
		}
		why := plan.Reasonf(catalog.ReasonPrune, "removed from Git in %s, and %s needs its ports, data or resources",
			s.next.Applied.Revision, t.ID)
		item = append(item, s.stopTask(r.task, r.version, plan.CausePrune, why))
	}
	return item, len(inWay) > 0
}

// handOverData ends a service that pruning leaves alone, once it has no task and another service begins to use its
// data. Otherwise a start would give that data two writers. It reports whether this plan records the handover.
func (s *stackRun) handOverData(name string) bool {
	key := state.ServiceKey(s.name, name)
	e, _ := s.v.Services.Get(key)
	spec := s.ix.spec(e.Value.Target)
	mayWrite := slices.ContainsFunc(deployment.TasksOf(s.v, key), func(t rollout.Task) bool { return t.Ended.IsZero() })
	if spec == nil || spec.Job() || mayWrite || change.WasHandedOver(&e.Value) {
		return false
	}
	if !change.IsDataTaken(s.v, &s.next, e.Value.Target) {
		return false
	}
	transition.HandOver(&e.Value)
	s.plan.Items = append(s.plan.Items, state.Item{state.Put(key, e.Version, e.Value)})
	s.written[key] = true
	return true
}

// inStopOrder returns the tasks to stop now, so that the given ones can stop in the end. In a stack that is being
// removed, their dependents stop first, as in removeStack.
func (s *serviceRun) inStopOrder(tasks []evictionCandidate) (first []evictionCandidate) {
	isSeen := map[string]bool{}
	for queue := slices.Clone(tasks); len(queue) > 0; queue = queue[1:] {
		r := queue[0]
		if isSeen[r.task.ID] {
			continue
		}
		isSeen[r.task.ID] = true
		isNeeded := false
		for _, other := range s.outgoingTasks() {
			isDependent := other.task.Stack == r.task.Stack && lookup.DependsOn(other.Spec.DependsOn, r.task.Service)
			isRemoved := change.IsKept(&s.v.Stacks.Ref(r.task.Stack).Value)
			if isDependent && isRemoved && !other.Spec.Job() && s.hasRunningTask(other.Service) {
				isNeeded = true
				queue = append(queue, other)
			}
		}
		if !isNeeded {
			first = append(first, r)
		}
	}
	return first
}

// blockingTasks returns the outgoing tasks, stopping or not, that keep a task from running on its
// node.
func (s *serviceRun) blockingTasks(t state.Task, svc *state.Service, target *manifest.Service) []evictionCandidate {
	out := s.predecessors(t.Node, svc, target)
	ask := s.recheckRequest(t, target)
	if s.board().Place(ask).Node != "" || s.placeWithoutOutgoing(ask).Node == "" {
		return out
	}
	var list []schedule.Evictable
	for _, r := range s.outgoingTasks() {
		list = append(list, r.Evictable)
	}
	e := s.board().Evict(ask, list)
	for i, r := range s.outgoingTasks() {
		leavingHere := r.Leaving && r.Node == t.Node
		// no node means that the stack's quota is the limit
		if e.Node == "" || slices.Contains(e.Tasks, i) || leavingHere {
			out = append(out, r)
		}
	}
	return out
}

// recheckRequest builds a request that tests whether an assigned task still fits on its node.
func (s *serviceRun) recheckRequest(t state.Task, spec *manifest.Service) schedule.Ask {
	return schedule.Ask{
		Service: t.Key(),
		Spec:    spec,
		Node:    t.Node,
		Stays:   true,
		Donors:  s.portDonors(spec),
		Instead: []schedule.Held{{Node: t.Node, Spec: spec}},
	}
}
