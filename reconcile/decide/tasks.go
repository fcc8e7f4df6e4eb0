package decide

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file turns a rollout's moves into changes of tasks.

// maxMoves limits the task creations, and separately the task updates, of one service in one plan.
// This keeps log entries small; the next plan continues. A dry run writes no entry, and lifts the limit.
const maxMoves = 100

// isItemFull reports whether an item has reached that limit, and requests another decision if so.
func (s *stackRun) isItemFull(item state.Item) bool {
	if len(item) < s.moveLimit {
		return false
	}
	s.plan.WakeAt(s.name, s.now.Log)
	return true
}

// stopTask adds the step that stops a task, and returns the change.
func (d *decision) stopTask(t state.Task, version uint64, cause plan.Cause, why state.Reason) state.Change {
	t.Desired = state.DesiredStop
	t.StopWhy = why
	d.plan.Steps = append(d.plan.Steps, plan.TaskStep(plan.ActStop, cause, &t, why))
	return state.Put(t.ID, version, t)
}

// tendTasks records the digests that tasks have reported, and deletes the tasks that are gone.
func (s *serviceRun) tendTasks(slots []rollout.Slot) state.Item {
	var item state.Item
	learnt := map[string]bool{}
	for _, slot := range slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			if !t.IsRenewalPending(&t.Report) { // its report has the digests of an earlier spec
				item = append(item, images.RecordDigests(s.v, t, learnt)...)
			}
			if t.Desired == state.DesiredStop && t.Report.Phase == state.PhaseGone && !s.isItemFull(item) {
				item = append(item, plan.DeleteTask(s.v, t.ID, t.Version)...)
			}
		}
	}
	return item
}

// applyMoves turns moves into changes of tasks, and appends them to item.
func (s *serviceRun) applyMoves(
	svc *state.Service, target *manifest.Service, slots []rollout.Slot, moves []rollout.Move, item state.Item,
) state.Item {
	if moves = s.holdForPulledImages(svc, target, slots, moves); len(moves) == 0 {
		return item
	}
	tasks := map[string]*rollout.Task{}
	for _, slot := range slots {
		for i := range slot.Tasks {
			tasks[slot.Tasks[i].ID] = &slot.Tasks[i]
		}
	}
	made := 0
	for _, m := range moves {
		var t rollout.Task // a copy: the slots stay as they are
		if m.Verb != rollout.Make {
			if s.isItemFull(item) {
				continue
			}
			t = *tasks[m.Task]
		}
		switch m.Verb {
		case rollout.Make:
			if made == s.moveLimit {
				s.plan.WakeAt(s.name, s.now.Log)
				continue
			}
			if limit := target.JobLimit.Parallelism; limit > 0 && s.dry == nil &&
				s.countActiveTasks(slots)+made >= limit {
				continue
			}
			m.Why = s.replacementReason(m.Slot, m.Why)
			task := s.createForSlot(svc, target, m)
			item = append(item, task...)
			if len(task) > 0 { // an unplaced task does not count toward the limit
				made++
				item = append(item, s.abandonTasks(s.loss.lost[m.Slot])...)
			}
		case rollout.Run:
			if t.End.ID != "" || s.cancelReason(svc, t.Task).ID != "" { // see endJobs
				continue
			}
			left, wait := s.stopPredecessors(t, svc, target)
			item = append(item, left...)
			if wait || s.awaitsEviction(t, target) || s.awaitsGang(svc, target) {
				svc.Watches = true
				continue
			}
			t.Task.Desired, t.Task.Made = state.DesiredRun, s.now.Log // its deadline starts now
			item = append(item, state.Put(t.ID, t.Version, t.Task))
			s.addStep(plan.TaskStep(plan.ActStart, causeOf(t.Why), &t.Task, t.Why))
		case rollout.Done:
			t.Task.Done = s.now.Log
			item = append(item, state.Put(t.ID, t.Version, t.Task))
		case rollout.Stop:
			m.Why = s.stopReason(m)
			item = append(item, s.stopTask(t.Stored(), t.Version, causeOf(m.Why), m.Why))
			s.simulateStop(t.Task)
		}
	}
	return item
}

// createForSlot creates a task of the target, or of the spec on which the slot is held.
func (s *serviceRun) createForSlot(svc *state.Service, target *manifest.Service, m rollout.Move) state.Item {
	if m.Held == nil {
		return s.createTask(svc, target, m)
	}
	kept, ok := s.spec(m.Held.Spec)
	if !ok {
		return nil
	}
	of := *svc
	of.Target, of.Revision = m.Held.Spec, m.Held.Revision
	item := s.createTask(&of, kept, m)
	if of.Gen > svc.Gen {
		s.unchangedGens = append(s.unchangedGens, of.Gen)
	}
	svc.Gen, svc.Reason = of.Gen, of.Reason
	return item
}

// createTask places a new task and creates it. It returns nothing if the task has to wait.
func (s *serviceRun) createTask(svc *state.Service, target *manifest.Service, m rollout.Move) state.Item {
	s.declarations = s.stackOf(s.service, svc.Target) // a held slot uses another release
	if why := cmp.Or(s.pendingVolumeRemoval(target, m.Slot), s.lockedVolume(target, m.Slot)); why.ID != "" {
		s.recordUnplaced(svc, m.Slot, why)
		return nil
	}
	ask := schedule.Ask{
		Service:   s.key,
		Node:      s.slotNodes[m.Slot],
		Spec:      target,
		Platforms: s.ix.platforms(svc.Target),
		Claimed:   s.claimedNodes(target),
		Donors:    s.portDonors(target),
	}
	if why := s.restrictToData(&ask, m.Slot); why.ID == catalog.PlacementLooking || s.followsMovedData(target, why) {
		return nil
	} else if why.ID != "" {
		s.recordUnplaced(svc, m.Slot, why)
		return nil
	}
	if why := s.colocate(&ask); why != "" {
		s.recordUnplaced(svc, m.Slot, state.Reason{ID: catalog.TaskUnplaced, Message: why})
		return nil
	}
	urgent := m.Ready && ask.Home == "" && s.isScaledBackUp(target, m.Slot)
	m.Ready = m.Ready && !urgent
	if target.JobLimit.Gang != "" {
		if why := s.placeInGang(&ask, m.Slot); why.ID != "" {
			s.recordUnplaced(svc, m.Slot, why)
			return nil
		}
		m.Ready = true
	}
	place := s.placeInSlot(&ask, &m, svc, urgent)
	takesOver := false
	lacksRoom := place.Node == "" || s.spillsOver(ask, m.Slot, place.Node)
	if lacksRoom && len(s.outgoingTasks()) > 0 && !s.isKept {
		next := s.placeWithoutOutgoing(ask)
		isBetter := place.Node == "" || !s.v.IsSecondary(next.Node)
		if next.Node != "" && isBetter {
			place, takesOver = next, true
		}
	}
	var victims []evictionCandidate
	if place.Node == "" && target.Placement.Preempt {
		place, victims = s.preempt(ask, m.Slot, place)
		m.Ready = true
	}
	if place.Node == "" && s.mayOvercommit(target, m.Slot) {
		ask.MayOvercommit = true
		if next := s.board().Place(ask); next.Node != "" {
			place = next
		}
	}
	if place.Node == "" {
		s.recordUnplaced(svc, m.Slot, cmp.Or(s.inactiveHome(ask, m.Slot), s.refusalReason(place)))
		return nil
	}
	if why := s.dataInUse(place.Node, svc, target); why.ID != "" {
		s.recordUnplaced(svc, m.Slot, why)
		return nil
	}
	if takesOver || len(s.predecessors(place.Node, svc, target)) > 0 || s.hasServingPredecessor(svc, target) {
		if s.dry == nil && s.holdReason(svc, target).ID != "" { // the predecessor serves until this can start
			return nil
		}
		m.Ready = true
	}
	if !s.claimData(place.Node, target) {
		return nil
	}
	item, why := s.assignTask(svc, target, m, place.Node)
	if why.ID != "" && urgent && !m.Ready { // wait for the address of a stopping task
		m.Ready = true
		item, why = s.assignTask(svc, target, m, place.Node)
	}
	if why.ID != "" {
		s.recordUnplaced(svc, m.Slot, why)
		return nil
	}
	if len(victims) > 0 {
		item = append(item, s.evict(state.TaskID(s.name, s.service, m.Slot, svc.Gen), target, victims)...)
	}
	return item
}

// placeInSlot adds the slot's other tasks to the request and finds a node. It sets m.Ready if the
// new task only fits after those tasks have stopped.
func (s *serviceRun) placeInSlot(
	ask *schedule.Ask, m *rollout.Move, svc *state.Service, urgent bool,
) schedule.Placement {
	held := s.slotOccupants(s.key, m.Slot)
	bound := cmp.Or(ask.Node, ask.Home)
	ask.Stays = slices.ContainsFunc(held, func(h schedule.Held) bool { return h.Node == bound && !h.Leaving })
	ask.Stays = ask.Stays || svc.Hold == state.HoldResuming
	for _, h := range held {
		if m.Ready || s.isNodeAbsent(h.Node) {
			ask.Instead = append(ask.Instead, h)
		} else if !h.Leaving {
			ask.Beside = append(ask.Beside, h)
		}
	}
	place := s.placePreferringCurrent(*ask, m.Slot)
	if place.OverQuota {
		ask.Handovers = s.otherHandovers(m.Slot)
		place = s.placePreferringCurrent(*ask, m.Slot)
	}
	if place.Node == "" && urgent {
		ask.Instead, m.Ready = held, true
		place = s.board().Place(*ask)
	}
	blueGreenRollback := svc.Step == state.StepRollback && ask.Spec.BlueGreen != nil
	if place.Node == "" && blueGreenRollback && len(ask.Beside) > 0 {
		ask.Instead, ask.Beside, m.Ready = append(ask.Instead, ask.Beside...), nil, true
		place = s.board().Place(*ask)
	}
	return place
}

// assignTask creates a task on a node. It returns a reason instead if no address is available.
func (s *serviceRun) assignTask(
	svc *state.Service, target *manifest.Service, m rollout.Move, node string,
) (state.Item, state.Reason) {
	id := state.TaskID(s.name, s.service, m.Slot, svc.Gen+1)
	ports, ok := s.allocateTaskPorts(id, node, target)
	if !ok {
		return nil, plan.Reasonf(catalog.TaskUnplaced, "%s has no free dynamic port", s.v.NodeName(node))
	}
	addrs, why := s.addresses(node, target, m)
	if why.ID != "" {
		return nil, why
	}
	if m.Ready {
		if s.preparedSpecs == nil {
			s.preparedSpecs = map[int]*manifest.Service{}
		}
		s.preparedSpecs[m.Slot] = target
	}
	if isPausedForPlacement(svc) { // there is room again
		transition.Resume(svc, svc.Reason, s.now.Log)
	}
	if svc.Step == state.StepDone && svc.Reason.ID == catalog.TaskNodeAwaited { // the slot no longer waits for its node
		transition.Begin(svc, s.now.Log)
	}
	if plan.IsUnschedulable(svc.Reason) && svc.Bad == "" { // a rolled-back service keeps the cause
		svc.Reason = state.Reason{}
	}
	svc.Gen++
	hostname, kept := s.keepHostname(svc, target, m.Slot)
	t := &state.Task{
		Hostname: hostname,
		ID:       id,
		Stack:    s.name,
		Service:  s.service,
		Slot:     m.Slot,
		Gen:      svc.Gen,
		Node:     node,
		Spec:     svc.Target,
		Revision: svc.Revision,
		Restart:  svc.Restart,
		Desired:  state.DesiredRun,
		Addrs:    addrs,
		Ports:    ports,
		Made:     s.now.Log,
		Why:      m.Why,
		Images:   s.pinnedDigests(svc.Target, target),
		Tick:     s.run.Tick,
		Request:  s.run.Request,

		Backup:       s.run.Backup,
		IsAuthorized: s.run.Backup != "",
		Credentials:  s.credentialsForTask(target),
		AwaitedPorts: s.awaitedPorts(m),
	}
	if m.Ready {
		t.Desired = state.DesiredReady
		s.preparedTasks = append(s.preparedTasks, t)
	}
	s.board().Take(node, s.key, target)
	s.noteCreated(t, target)
	s.noteSettled(t, target)
	s.noteWorkCopies(target, node)
	newVolumes := s.recordVolumes(node, target, m.Slot)
	t.SkipsPreStart = s.skipsPreStart(svc, target, len(newVolumes) > 0)
	item := append(append(newVolumes, kept...), state.PutRef(t.ID, 0, t))
	st := plan.TaskStep(plan.ActCreate, causeOf(m.Why), t, m.Why)
	switch {
	case m.Why.ID == rollout.ReasonUpdate, causeOf(m.Why) == plan.CauseHeal:
		st.Action = plan.ActReplace
	case svc.Step == state.StepDone:
		st.Cause = plan.CauseHeal
	}
	s.addStep(st)
	return item, state.Reason{}
}

// isScaledBackUp reports whether a slot is needed again while its scaled-down tasks are still
// draining. The new task does not wait for them.
func (s *serviceRun) isScaledBackUp(target *manifest.Service, slot int) bool {
	cannotOverlap := target.Single() || target.NetworkMode == "host" || s.exclusion != rollout.ExcludeNone
	if (target.Autoscale == nil && target.Sleep == nil) || cannotOverlap {
		return false
	}
	for id, t := range s.v.TasksIn(state.SlotKey(s.key, slot)) {
		if r, _ := s.v.Reports.Get(id); r.Value.Phase == state.PhaseGone {
			continue
		}
		notScaledAway := t.Value.Desired != state.DesiredStop || t.Value.StopWhy.ID != rollout.ReasonScale
		if spec, ok := s.spec(t.Value.Spec); !ok || spec.Single() || notScaledAway {
			return false
		}
	}
	return true
}

// startsFirst reports whether a replacement may start before the task it replaces has stopped.
func (s *serviceRun) startsFirst(target *manifest.Service) bool {
	return target.Update.StartFirst && !target.Single() && s.exclusion == rollout.ExcludeNone
}
