package decide

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file moves tasks when nodes join, drain, or stop matching a service's constraints.
//
// A global service follows the eligible nodes. Other displaced tasks are replaced with the
// parallelism and order of update_config; failures count only during a rollout. If no node fits,
// the task keeps running, unless its node is draining. A slot with local data never moves.

// slotNumbers returns the slots that the service should have.
func (s *serviceRun) slotNumbers(svc *state.Service, target *manifest.Service) []int {
	if target.IsGlobal() {
		s.slotNodes = s.ix.nodes.GlobalSlots(s.name, target, s.ix.platforms(svc.Target))
		return state.Keys(s.slotNodes)
	}
	out := make([]int, rollout.WantedReplicas(s.v, svc, target)+s.canarySlots(svc, target))
	for i := range out {
		out[i] = i + 1
	}
	return out
}

// displacementReason returns why the service's tasks must leave a node, or "".
func (s *serviceRun) displacementReason(target *manifest.Service, n *schedule.Node) string {
	if !nodes.MayDisplace(n, target) {
		return ""
	}
	if s.constraints == nil {
		t := schedule.TermsOf(target, nil)
		s.constraints = &t
	}
	return s.constraints.Unfit(n)
}

// causeOf classifies a reason. Changes forced by nodes count as healing.
func causeOf(why state.Reason) plan.Cause {
	switch why.ID {
	case plan.ReasonDisplaced, catalog.TaskNodeGone, plan.ReasonPreempted, plan.ReasonRebalanced, catalog.TaskCredentials:
		return plan.CauseHeal
	}
	return plan.CauseRevision
}

// evacuate replaces displaced tasks. It skips the slots in moves, because a plan writes each task
// only once.
func (s *serviceRun) evacuate(
	svc *state.Service, target *manifest.Service, slots []rollout.Slot, moves []rollout.Move,
) state.Item {
	if len(s.displaced) == 0 {
		return nil
	}
	moved := map[int]bool{}
	for _, m := range moves {
		if m.Verb != rollout.Make || !s.unplacedSlots[m.Slot] {
			moved[m.Slot] = true
		}
	}
	spare := rollout.SpareOfPlaced(svc, target, slots)
	busy, before := 0, len(s.plan.Steps)
	for _, slot := range slots {
		if moved[slot.Number] || s.isBeingReplaced(slot, target) {
			busy++
		}
	}
	// the next plan sees the remaining budget
	if slices.ContainsFunc(moves, func(m rollout.Move) bool { return m.Verb == rollout.Stop }) {
		spare = min(spare, 0)
	}
	isStalled := s.dry == nil && s.findStalledMove(svc, target, slots).ID != ""
	var item state.Item
	for _, slot := range slots {
		tasks := liveTasks(slot.Tasks)
		if slot.Extra || moved[slot.Number] || len(tasks) == 0 {
			continue
		}
		if len(s.plan.Steps)-before >= maxMoves {
			s.plan.WakeAt(s.name, s.now.Log)
			break
		}
		last := tasks[len(tasks)-1]
		why, displaced := s.displaced[last.ID]
		aside := func(t rollout.Task) bool {
			return isBlueGreenActive(*svc, target) && slices.Contains(svc.Aside, t.Spec)
		}
		isAtLimit := target.Update.Parallelism > 0 && busy >= target.Update.Parallelism
		batchFull := s.dry == nil && isAtLimit || isStalled
		isIdleDrained := aside(tasks[0]) && s.isDraining(tasks[0].Node)
		switch drains := s.isDraining(last.Node); {
		// a rollout paused after the switch leaves its old task behind
		case !displaced && !deployment.IsRollingOut(svc.Step) && isIdleDrained:
			item = append(item, s.stopDisplaced(tasks[0], "receives no traffic, and "+s.displaced[tasks[0].ID]))
			continue
		case !displaced: // a drain waits for the replacement only until its deadline
			if !last.Report.Ready() && !isStalled && !s.isBeingReplaced(slot, target) {
				item = append(item,
					s.stopDrained(tasks, &spare,
						last.ID+" is not ready "+target.Update.Deadline.String()+" after it was created")...)
			}
			continue
		case deployment.IsRollingOut(svc.Step), !last.Current && !drains: // left to the rollout or the user
		case last.Report.Ready() && batchFull:
			continue
		case s.dry == nil && rollout.Full(slot.Tasks): // wait for a stopping task
			continue
		default:
			first := s.startsFirst(target) || aside(last) // the serving task keeps running
			made := s.createForSlot(svc, target, rollout.Move{
				Verb:  rollout.Make,
				Slot:  slot.Number,
				Ready: !first,
				Held:  s.specForMove(svc, target, slot),
				Why:   state.Reason{ID: plan.ReasonDisplaced, Message: "replaces " + last.ID + ": " + why},
			})
			if len(made) > 0 {
				item = append(item, made...)
				for _, t := range tasks {
					switch {
					case len(tasks) < 2: // it runs until the replacement can start
					case aside(t):
						item = append(item,
							s.stopDisplaced(t, "receives no traffic and is stopped to free its slot: "+why))
					case t.ID == last.ID && !last.Report.Ready() && last.Done.IsZero(): // an unfinished replacement
						item = append(item, s.stopDisplaced(last, "never became ready, and "+why))
					}
				}
				busy++
				continue
			}
		}
		if s.unplacedSlots[slot.Number] {
			item = append(item, s.stopDrained(tasks, &spare, "the task fits on no other node")...)
		}
	}
	return item
}

// isBlueGreenActive reports whether slots may hold both a serving and an idle task.
func isBlueGreenActive(svc state.Service, target *manifest.Service) bool {
	return target.BlueGreen != nil && rollout.Canary(svc, target)
}

// isBeingReplaced reports whether a slot has a starting replacement that is within its deadline.
func (s *serviceRun) isBeingReplaced(slot rollout.Slot, target *manifest.Service) bool {
	for _, t := range slot.Tasks {
		becameReady := t.Report.Ready() || !t.Done.IsZero()
		if t.Desired == state.DesiredStop || becameReady || s.displaced[t.ID] != "" {
			continue
		}
		if end := t.Made.Add(target.Update.Deadline.Std()); s.now.Log.Before(end) {
			s.plan.WakeAt(s.name, end)
			return true
		}
	}
	return false
}

func (s *stackRun) isDraining(id string) bool {
	n := s.node(id)
	return n != nil && n.Availability == schedule.Drains
}

// stopDrained stops the tasks on draining nodes as far as the disruption budget allows, and
// decrements spare. It leaves those that a switchover will stop.
func (s *serviceRun) stopDrained(tasks []rollout.Task, spare *int, why string) state.Item {
	var item state.Item
	for _, t := range tasks {
		if s.displaced[t.ID] == "" || !s.isDraining(t.Node) || volumes.SwitchTarget(s.v, t.Task) != "" {
			continue
		}
		if t.Report.Ready() || t.IsUnheard { // that one may still serve
			if *spare <= 0 {
				continue
			}
			*spare--
		}
		item = append(item, s.stopDisplaced(t, fmt.Sprintf("%s is draining, and %s", s.v.NodeName(t.Node), why)))
	}
	return item
}

func (s *serviceRun) stopDisplaced(t rollout.Task, why string) state.Change {
	return s.stopTask(t.Task, t.Version, plan.CauseHeal, state.Reason{ID: plan.ReasonDisplaced, Message: why})
}

// stopReason adds a task's displacement, if any, to the reason for stopping it.
func (s *serviceRun) stopReason(m rollout.Move) state.Reason {
	why := s.displaced[m.Task]
	switch {
	case s.slotNodes != nil && m.Why.ID == rollout.ReasonScale:
		return state.Reason{
			ID:      plan.ReasonDisplaced,
			Message: cmp.Or(why, "its node is no longer eligible or already runs a task of the service"),
		}
	case why != "":
		return state.Reason{ID: plan.ReasonDisplaced, Message: m.Why.Message + ": " + why}
	}
	return m.Why
}

// canarySlots returns 1 while a service with a single task needs a second slot for its canary.
func (s *serviceRun) canarySlots(svc *state.Service, target *manifest.Service) int {
	isUpdating := svc.Step != state.StepDone && svc.Bad == "" && s.dry == nil
	if !isUpdating || !target.AddsCanaryTask() || !deployment.CanRollBack(s.v, svc) {
		return 0
	}
	if stable, ok := s.spec(svc.Stable); !ok || manifest.EffectOf(stable, target) != manifest.Replace {
		return 0
	}
	for _, e := range s.v.Volumes.All() {
		isOwn := e.Value.Stack == s.name && e.Value.Service == s.service
		if isOwn && e.Value.Kind == manifest.MountAnonymous && e.Value.Slot == 1 {
			return 0 // a second slot would start with an empty volume
		}
	}
	return 1
}
