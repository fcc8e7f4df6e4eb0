package decide

import (
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A node with this many recent failures of a service is its last choice, as in Swarm.
const (
	manyFailures  = 5
	failureWindow = 5 * time.Minute
)

// board returns the scheduler state, including this plan's placements.
func (d *decision) board() *schedule.Board {
	if d.placed == nil {
		d.placed = d.ix.taskIndex().board
		d.placed.Try()
	}
	return d.placed
}

// node returns the scheduler's view of a node, or nil.
func (d *decision) node(id string) *schedule.Node { return d.ix.nodes.Get(id) }

// slotOccupants returns the unfinished tasks of a slot with their nodes.
func (s *stackRun) slotOccupants(key string, slot int) []schedule.Held {
	var out []schedule.Held
	for _, t := range s.v.TasksIn(state.SlotKey(key, slot)) {
		if s.preempted[key] && s.released[t.Value.ID] { // already preempted
			continue
		}
		if spec, ok := s.spec(t.Value.Spec); ok && t.Value.Ended.IsZero() {
			out = append(out, heldBy(&t.Value, spec))
		}
	}
	return out
}

// otherHandovers returns [schedule.Ask.Handovers] for a slot. If the quota counted both tasks of a handover, it could
// refuse the very task that the disruption budget awaits before the old one may stop.
func (s *serviceRun) otherHandovers(slot int) (pairs [][2]*manifest.Service) {
	if s.release.Stack.Quota == (manifest.Quota{}) {
		return nil
	}
	running := map[int]*manifest.Service{}
	prepared := map[int]*manifest.Service{}
	maps.Copy(prepared, s.preparedSpecs)
	for _, e := range s.v.TasksOf(s.key) {
		switch t := &e.Value; {
		case !t.Ended.IsZero() || s.released[t.ID] || s.node(t.Node) == nil: // it is not on the board
		case t.Desired == state.DesiredRun:
			running[t.Slot] = s.ix.spec(t.Spec)
		case t.Desired == state.DesiredReady && prepared[t.Slot] == nil:
			prepared[t.Slot] = s.ix.spec(t.Spec)
		}
	}
	for _, other := range slices.Sorted(maps.Keys(prepared)) {
		if other != slot && running[other] != nil && prepared[other] != nil {
			pairs = append(pairs, [2]*manifest.Service{running[other], prepared[other]})
		}
	}
	return pairs
}

func heldBy(t *state.Task, spec *manifest.Service) schedule.Held {
	return schedule.Held{Node: t.Node, Spec: spec, Leaving: t.Desired == state.DesiredStop}
}

// stackOf returns the stack-level declarations of the release in which a service had the spec.
func (s *stackRun) stackOf(service, spec string) *manifest.Stack {
	if s.release.Services[service] == spec {
		return &s.release.Stack
	}
	return &s.v.ReleaseOf(&s.next, service, spec).Stack
}

// isPausedForPlacement reports whether a rollout is paused only because a task cannot be created.
func isPausedForPlacement(svc *state.Service) bool {
	return svc.Step == state.StepPaused && plan.IsUnschedulable(svc.Reason) && len(svc.Failed) == 0
}

// refusalReason explains a placement that has found no node.
func (d *decision) refusalReason(place schedule.Placement) state.Reason {
	why := state.Reason{ID: catalog.TaskUnplaced, Message: place.Refusal}
	if place.OverQuota {
		why.Cause.Code = state.CauseQuota
	}
	return why
}

// recordUnplaced records why a slot has no node. It emits one event per change, and keeps the first
// slot's reason so that reasons do not alternate.
func (s *serviceRun) recordUnplaced(svc *state.Service, slot int, why state.Reason) {
	if s.unplacedSlots == nil {
		s.unplacedSlots = map[int]bool{}
	}
	told := len(s.unplacedSlots) > 0 && plan.IsUnschedulable(svc.Reason)
	s.unplacedSlots[slot] = true
	s.noteUnplaced(s.key, slot)
	lost := len(s.loss.lost[slot]) > 0
	s.loss.unplaced = s.loss.unplaced || lost
	repeated := svc.Reason.SameAs(why) && s.dry == nil
	awaitsNode := lost && svc.Step == state.StepPaused && svc.Reason.ID == catalog.TaskNodeAwaited
	if told || repeated || awaitsNode {
		return
	}
	svc.Reason = why
	s.addStep(plan.Step{Action: plan.ActRefuse, Service: s.service, Revision: svc.Revision, Reason: why})
}

// checkPlacementDeadline handles a rollout that is still unplaced at its deadline. It rolls back if
// that would help, and otherwise pauses until there is room. Node loss never causes a rollback.
// moved is set if this plan already changes the service's tasks. The result reports whether the
// rollout ended.
func (s *serviceRun) checkPlacementDeadline(svc *state.Service, target *manifest.Service, moved bool) bool {
	waits := svc.Step == state.StepPaused // already paused for placement
	staysPaused := waits && (!isPausedForPlacement(svc) || s.dry != nil)
	if len(s.unplacedSlots) == 0 || svc.Step == state.StepDone || staysPaused {
		return false
	}
	policy := target.Update
	if svc.Step == state.StepRollback {
		policy = target.Rollback
	}
	awaitsStop := svc.Reason.ID == catalog.VolumeInUse && svc.Reason.Next != ""
	needsOperator := svc.Stable == "" && (machine.NeedsOperator(svc.Reason) || awaitsStop)
	if end := plan.Later(svc.Started, s.now.Resumed).Add(policy.Deadline.Std()); s.now.Log.Before(end) && !needsOperator {
		s.plan.WakeAt(s.name, end)
		return false
	}
	back := (policy.FailureAction == "" || policy.FailureAction == manifest.ActionRollback) && !target.Job()
	back = back && !migration.MustNotDowngrade(s.v, s.key, svc, target) && !s.hasMovedAway(svc, target)
	updateAtFault := !s.loss.unplaced && svc.Reason.ID != catalog.VolumeInUse && svc.Step != state.StepRollback
	if back && updateAtFault && deployment.CanRollBack(s.v, svc) && s.wouldStableFit(svc) {
		if moved { // those changes used this spec's disruption budget; roll back in the next plan
			s.plan.WakeAt(s.name, s.now.Log)
			return false
		}
		s.rollback(svc)
		return false
	}
	if waits {
		return false
	}
	transition.PauseForPlacement(svc)
	if s.loss.unplaced {
		svc.Reason.ID = catalog.TaskNodeAwaited // resumes when there is room or the node returns
	}
	return true
}

// placePreferringCurrent places a replacement on the node of the task it replaces, if it fits there and that node
// is not crowded. That keeps node-local ports and cached images in use. A slot without a task prefers the node with
// its files.
func (s *serviceRun) placePreferringCurrent(ask schedule.Ask, slot int) schedule.Placement {
	ask.ReusesRoom = true
	bound := ask.Node != "" || ask.Home != ""
	portsCollide := ask.Spec.NetworkMode == "host" && len(ask.Beside) > 0
	if bound || portsCollide {
		return s.board().Place(ask)
	}
	same, hasTask := ask, false
	var oldest state.Task
	for id, e := range s.v.TasksIn(state.SlotKey(s.key, slot)) {
		t, r := &e.Value, s.v.Reports.Ref(id)
		if t.Desired == state.DesiredStop || ask.Spec.Job() {
			continue
		}
		hasTask = true
		if r != nil && r.Value.Failures >= manyFailures && s.now.Log.Before(r.At.Add(failureWindow)) {
			continue
		}
		if same.Node == "" || t.Gen < oldest.Gen {
			same.Node = t.Node
			oldest = *t
		}
	}
	if same.Node != "" {
		if place := s.spreadReplacement(ask, &oldest); place.Node != "" {
			return place
		}
	}
	if !hasTask {
		same.Node = s.nodeWithFiles(ask.Spec, slot)
	}
	if same.Node != "" {
		if place := s.board().Place(same); place.Node != "" {
			return place
		}
	}
	return s.board().Place(ask)
}

// spillsOver reports whether a slot would newly go to a secondary worker only because no other node has room.
func (s *serviceRun) spillsOver(ask schedule.Ask, slot int, node string) bool {
	if ask.Node != "" || ask.Home != "" || !s.v.IsSecondaryFor(node, ask.Spec) {
		return false
	}
	return !slices.ContainsFunc(s.slotOccupants(s.key, slot), func(h schedule.Held) bool { return h.Node == node })
}

// inactiveHome explains that a slot's data is on a drained or paused node. It returns the zero Reason otherwise.
func (s *serviceRun) inactiveHome(ask schedule.Ask, slot int) state.Reason {
	e, _ := s.v.Nodes.Get(ask.Home)
	status := "drained"
	if e.Value.Availability == state.Paused && !ask.Stays {
		status = "paused"
	} else if e.Value.Availability != state.Drained {
		return state.Reason{}
	}
	if user := s.hostUser(ask.Spec); s.homeVolume(ask.Spec, slot) == nil && user.IsAny() {
		return plan.PassOn(catalog.TaskUnplaced, state.SlotKey(s.key, slot)+" cannot run: ",
			user.ExplainPin(catalog.TaskUnplaced, s.v.NodeName(ask.Home)+", which is "+status).
				Advise("run `gitopsctl node resume %s`", s.v.NodeName(ask.Home)))
	}
	why := plan.Reasonf(catalog.TaskUnplaced, "%s cannot run: its volume is on %s, which is %s",
		state.SlotKey(s.key, slot), s.v.NodeName(ask.Home), status).
		Advise("run `gitopsctl node resume %s`", s.v.NodeName(ask.Home))
	if hint := volumes.RelocationHint(s.v, s.name, ask.Spec, ask.Home, slot); hint != "" {
		why = why.Advise("To start it on another node, %s", hint)
	}
	return why
}
