package decide

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file handles the tasks of lost and removed nodes.
//
// A task on a lost node is replaced at once, regardless of the update policy, and this is not a
// rollout failure. The same plan tells the old task to stop, which its node does on returning; its
// address stays reserved until then. With disconnect: keep-original, the replacement is stopped
// instead once the original is healthy again. If the replacement fits nowhere, the old task is left
// alone.
//
// Tasks with local data or a fixed address, those that stay with their machine, and tasks on held nodes wait for
// their node. An exclusive task waits until its lease has expired. Tasks of global services never move.
//
// The unfinished tasks of a removed node are deleted.
//
// A stuck node keeps running its tasks. A task whose assignment or stop it has not acknowledged
// counts as lost. So do its exclusive tasks if it does not replicate the log, because they get no
// leases.

// nodeLoss classifies one service's tasks on lost nodes.
type nodeLoss struct {
	why        state.Reason           // why slots wait for their nodes
	lost       map[int][]rollout.Task // by slot: to be stopped once the slot has another task
	unplaced   bool                   // a lost task's replacement fits nowhere
	replaced   []rollout.Task         // to be stopped now: their slots have another task
	orphaned   []rollout.Task         // of nodes that were removed
	kept       map[string]bool        // IDs of lost or replaced tasks that must not be stopped
	duplicates []duplicateTask
}

// duplicateTask is a task to stop because its slot has two after a node returned.
type duplicateTask struct {
	task rollout.Task
	why  string
}

// isNodeAbsent reports whether a node is gone or was removed.
func (d *decision) isNodeAbsent(id string) bool { return isAbsent(d.node(id)) }

func isAbsent(n *schedule.Node) bool { return n == nil || n.Availability == schedule.Gone }

// classifyLostTasks decides for each slot whether to replace its lost tasks or wait. gone holds
// those tasks by slot.
//
//inplace:ok it edits the slots that gatherSlots is building
func (s *serviceRun) classifyLostTasks(
	slots []rollout.Slot, gone map[int][]rollout.Task, target *manifest.Service,
) []rollout.Slot {
	if s.slotNodes != nil { // a global service ignores lost and stuck nodes
		return slices.DeleteFunc(slots, func(slot rollout.Slot) bool {
			return !slot.Extra && (s.isNodeAbsent(s.slotNodes[slot.Number]) || nodes.IsStuck(s.v, s.slotNodes[slot.Number]))
		})
	}
	waiting, first, says := 0, 0, state.Reason{}
	for i := range slots {
		slot := &slots[i]
		if slot.Extra { // a surplus slot is not waited for
			for i := range slot.Tasks {
				if t := &slot.Tasks[i]; s.isNodeAbsent(t.Node) {
					t.Report = nodes.WithUnknownPhase(t.Report, state.Reason{})
				}
			}
			continue
		}
		here, serves := false, false // the slot has a live task; it has a current one
		for _, t := range slot.Tasks {
			here = here || t.Desired != state.DesiredStop
			serves = serves || t.Desired != state.DesiredStop && t.Current
		}
		away := gone[slot.Number]
		s.keepOriginal(slot, away, target)
		s.resolveReturnedTask(slot, target)
		var why state.Reason
		if !serves {
			why = s.checkDataNode(slot.Number, here, target)
		}
		if why.ID == "" {
			if len(away) == 0 {
				continue
			}
			why = s.replacementBlocker(away, target)
		}
		switch {
		case why.ID != "":
			for _, t := range away {
				t.Report = nodes.WithUnknownPhase(t.Report, state.Reason{})
				slot.Tasks = append(slot.Tasks, t)
			}
			if slot.Away = !serves; slot.Away {
				if waiting++; waiting == 1 {
					first, says = slot.Number, why
				}
			}
		case here:
			s.loss.replaced = append(s.loss.replaced, away...)
		case len(away) > 0:
			if s.loss.lost == nil {
				s.loss.lost = map[int][]rollout.Task{}
			}
			s.loss.lost[slot.Number], slot.Lost = away, true
			slot.LostSpec = slices.MinFunc(away, func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) }).Spec
		}
	}
	if waiting > 0 {
		who := fmt.Sprintf("%s.%d is not rescheduled", state.ServiceKey(s.name, target.Name), first)
		if waiting > 1 {
			who = fmt.Sprintf("%d tasks of %s are not rescheduled", waiting, s.key)
		}
		s.loss.why = plan.PassOn(says.ID, who+": ", says)
	}
	return slots
}

// keepOriginal implements disconnect: keep-original. It protects the oldest lost task that was
// current and ready, unless an older one runs elsewhere.
func (s *serviceRun) keepOriginal(slot *rollout.Slot, away []rollout.Task, target *manifest.Service) {
	if len(away) == 0 {
		return
	}
	away = slices.SortedFunc(slices.Values(away), func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	at := slices.IndexFunc(away, func(t rollout.Task) bool {
		return t.Current && t.Desired == state.DesiredRun && !t.Done.IsZero()
	})
	if target.Disconnect != manifest.KeepOriginal || at < 0 {
		return
	}
	hasOlder := slices.ContainsFunc(liveTasks(slot.Tasks), func(t rollout.Task) bool { return t.Gen < away[at].Gen })
	if s.homeVolume(target, slot.Number) != nil || hasOlder {
		return
	}
	if s.loss.kept == nil {
		s.loss.kept = map[string]bool{}
	}
	s.loss.kept[away[at].ID] = true
}

// reportGrace is how long a returned node has to refresh its reports before they are trusted.
const reportGrace = 5 * time.Second

// hasStaleMember reports whether the update of a set has waited for a node that has only just returned.
func (s *serviceRun) hasStaleMember(svc *state.Service, target *manifest.Service, slots []rollout.Slot) bool {
	hasWaited := svc.Step == state.StepPaused && svc.Reason.ID == catalog.TaskNodeAwaited
	if !hasWaited || !rollout.UpdatesOneMember(target) || s.loss.why.ID != "" {
		return false
	}
	for _, slot := range slots {
		for i := range slot.Tasks {
			node, _ := s.v.Nodes.Get(slot.Tasks[i].Node)
			if end := node.At.Add(reportGrace); s.now.Log.Before(end) {
				s.plan.WakeAt(s.name, end)
				return true
			}
		}
	}
	return false
}

// resolveReturnedTask picks which task to stop when both the original and its replacement exist.
// With keep-original, the replacement stops if the original is healthy within the progress
// deadline. Otherwise the original stops, but not while it is the only one serving.
func (s *serviceRun) resolveReturnedTask(slot *rollout.Slot, target *manifest.Service) {
	if len(slot.Tasks) < 2 {
		return
	}
	live := liveTasks(slot.Tasks)
	slices.SortFunc(live, func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	if len(live) < 2 || live[0].Done.IsZero() ||
		!slices.ContainsFunc(live[1:], func(t rollout.Task) bool { return t.Why.ID == catalog.TaskNodeGone }) {
		return
	}
	original, replacement := live[0], live[len(live)-1]
	without := func(t rollout.Task, why string) {
		at := slices.IndexFunc(slot.Tasks, func(o rollout.Task) bool { return o.ID == t.ID })
		if why == "" {
			slot.Tasks = slices.Delete(slices.Clone(slot.Tasks), at, at+1)
			return
		}
		slot.Tasks[at].Desired = state.DesiredStop // it occupies the slot until it is gone
		s.loss.duplicates = append(s.loss.duplicates, duplicateTask{t, why})
	}
	node, _ := s.v.Nodes.Get(original.Node)
	trusted, end := node.At.Add(reportGrace), node.At.Add(max(target.Update.Deadline.Std(), reportGrace))
	well := original.Report.Ready() && !original.Since.Before(node.Value.Booted)
	canStay := original.Current && s.displaced[original.ID] == ""
	switch kept := target.Disconnect == manifest.KeepOriginal && len(live) == 2 && canStay; {
	case kept && well && !s.now.Log.Before(trusted):
		without(replacement,
			fmt.Sprintf("%s is back on %s (disconnect: keep-original)", original.ID, s.v.NodeName(original.Node)))
	case kept && s.now.Log.Before(end):
		without(original, "")
		wake := end
		if s.now.Log.Before(trusted) {
			wake = trusted
		}
		s.plan.WakeAt(s.name, wake)
	case well && !replacement.Report.Ready(): // it serves until the replacement does
	default:
		without(original, fmt.Sprintf("replaced by %s while its node was unreachable", replacement.ID))
	}
}

// stopDuplicates stops the tasks that resolveReturnedTask picked.
func (s *serviceRun) stopDuplicates() state.Item {
	var item state.Item
	for _, o := range s.loss.duplicates {
		item = append(item, s.stopTask(o.task.Task, o.task.Version, plan.CauseHeal, state.Reason{ID: nodes.ReasonReturned, Message: o.why}))
	}
	return item
}

// checkDataNode returns a reason if a slot's data, or what it uses of its host, is on a lost or stuck node.
// here is set if the slot has a live task.
func (s *serviceRun) checkDataNode(slot int, here bool, target *manifest.Service) state.Reason {
	vol := s.homeVolume(target, slot)
	node := data.Home{Volume: vol}.Node()
	if vol == nil {
		node = s.hostUser(target).Pin()
	}
	absent := s.isNodeAbsent(node)
	runsElsewhere := absent && here
	nodeWorks := !absent && !nodes.IsStuck(s.v, node)
	if node == "" || runsElsewhere || nodeWorks {
		return state.Reason{}
	}
	if vol == nil {
		return s.hostUser(target).ExplainPin(catalog.TaskNodeAwaited, nodes.DescribeAbsent(s.v, node)+". It resumes when the node returns").
			Advise("To run it elsewhere, give it a constraint for another node, or run `gitopsctl node rm %s`", s.v.NodeName(node))
	}
	for _, other := range s.localData().FindHome(target, slot).All {
		if vol.Kind == manifest.MountAnonymous && other.Node == vol.Node { // users know a declared volume better
			vol = other
		}
	}
	out := fmt.Sprintf("its data (%s %s) is on %s", vol.Kind, vol.Name, nodes.DescribeAbsent(s.v, vol.Node))
	if !absent {
		return awaitNodeReason("%s", out).Advise("See `gitopsctl node ls` for the node's problem")
	}
	cover := volumes.CoverOf(s.v, s.name, target.Name, vol.Node, slot)
	if cover.IsFailingOver {
		return awaitNodeReason("%s. A failover to its standby copy is under way", out)
	}
	if s.node(vol.Node) != nil {
		out += ". It resumes when the node returns"
	}
	if failover := volumes.FailoverCommand(s.v, s.name, target, *vol); failover != "" {
		if cover.UndoesRestore {
			failover += ", which UNDOES THE LAST RESTORE"
		}
		return awaitNodeReason("%s", out).Advise("To start it on its standby copy, run %s", failover).
			Advise("%s", volumes.RecoveryHint(s.v, s.name, target, vol))
	}
	why := awaitNodeReason("%s", out).Advise("%s", volumes.RecoveryHint(s.v, s.name, target, vol))
	forget := "run `gitopsctl volume forget " + manifest.ShellWord(data.CopyKey(*vol)) + " --force`"
	switch isOwnNode := target.Node == s.v.NodeName(vol.Node); {
	case isOwnNode && s.node(vol.Node) != nil: // it can start nowhere else
		return why
	case isOwnNode:
		return why.Advise("To start on what a new node named %s has there, even if that is nothing, %s", target.Node, forget)
	}
	if vol.Kind == manifest.MountBind {
		return why.Advise("To start on what another node has at that path, even if that is nothing, %s", forget)
	}
	return why.Advise("To abandon the data and start empty on another node, %s", forget)
}

func awaitNodeReason(format string, args ...any) state.Reason {
	return plan.Reasonf(catalog.TaskNodeAwaited, format, args...)
}

// replacementBlocker returns why a slot's lost tasks must not be replaced yet, or the zero Reason.
func (s *stackRun) replacementBlocker(gone []rollout.Task, target *manifest.Service) state.Reason {
	for _, t := range gone {
		e, _ := s.v.Nodes.Get(t.Node)
		name := s.v.NodeName(t.Node)
		switch {
		case e.Value.Gone != nil && e.Value.Gone.Held:
			return awaitNodeReason("%s", nodes.DescribeHeld(s.v)).
				Advise("Restore the connection, or run `gitopsctl node confirm-gone %s` if the node is down", name)
		case target.Exclusive && !lease.IsExclusive(s.v, t.Spec):
			return plan.OfTask(t.ID, awaitNodeReason("%s was created before the service became exclusive and may still run on %s",
				t.ID, nodes.DescribeAbsent(s.v, t.Node)).Advise("Bring the node back, or run `gitopsctl node rm %s`", name))
		case e.Value.Gone != nil && !e.Value.Gone.Confirmed && data.UnfencedMountOfTask(s.v, &t.Task) != "":
			return plan.OfTask(t.ID, awaitNodeReason("%s may still write to the shared storage at %s from %s",
				t.ID, data.UnfencedMountOfTask(s.v, &t.Task), nodes.DescribeAbsent(s.v, t.Node)).
				Advise("Restore the connection, or run `gitopsctl node confirm-gone %s` if the node is down", name))
		case target.FixedAddress() && t.Desired != state.DesiredReady: // a prepared task has no address yet
			return plan.OfTask(t.ID, awaitNodeReason("%s may still hold its fixed address on %s",
				t.ID, nodes.DescribeAbsent(s.v, t.Node)).Advise("Bring the node back, or run `gitopsctl node rm %s`", name))
		}
		if end := lease.Expiry(s.v, t.Task, s.now); !end.IsZero() {
			s.plan.WakeAt(s.name, end)
			return plan.OfTask(t.ID, plan.Reasonf(catalog.TaskLeaseAwaited,
				"exclusive task %s may still run on %s. It is replaced when its lease expires",
				t.ID, nodes.DescribeAbsent(s.v, t.Node)))
		}
	}
	return state.Reason{}
}

// cleanUpLostTasks deletes the tasks of removed nodes and stops lost tasks that have been replaced.
func (s *serviceRun) cleanUpLostTasks() state.Item {
	var item state.Item
	for _, t := range s.loss.orphaned {
		item = append(item, plan.DeleteTask(s.v, t.ID, t.Version)...)
	}
	return append(item, s.abandonTasks(s.loss.replaced)...)
}

// abandonTasks tells the tasks on lost nodes to stop when their nodes return, unless they are kept.
func (s *serviceRun) abandonTasks(tasks []rollout.Task) (item state.Item) {
	for _, t := range tasks {
		if !s.loss.kept[t.ID] {
			why := plan.Reasonf(catalog.TaskNodeGone, "replaced because it is on %s", nodes.DescribeAbsent(s.v, t.Node))
			item = append(item, s.stopTask(t.Task, t.Version, plan.CauseHeal, why))
		}
	}
	return item
}

// replacementReason returns the reason for a new task, naming the lost task that it replaces, if
// any.
func (s *serviceRun) replacementReason(slot int, why state.Reason) state.Reason {
	lost := s.loss.lost[slot]
	if len(lost) == 0 {
		return why
	}
	last := slices.MaxFunc(lost, func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	return plan.Reasonf(catalog.TaskNodeGone, "replaces %s on %s", last.ID, nodes.DescribeAbsent(s.v, last.Node))
}

// reportAwaitedNodes sets the service's reason to the nodes it waits for. Rollout and placement
// failures take precedence.
func (s *serviceRun) reportAwaitedNodes(svc *state.Service) {
	was := svc.Reason
	pausedOtherwise := svc.Step == state.StepPaused && was.ID != catalog.TaskNodeAwaited
	switch {
	case svc.Bad != "" || len(s.unplacedSlots) > 0 || pausedOtherwise:
	case s.loss.why.ID != "":
		svc.Reason = s.loss.why
		if target := s.v.ServiceSpec(svc.Target); svc.Step != state.StepDone && rollout.UpdatesOneMember(target) {
			svc.Reason.Message = "no other member is stopped for the update, because " + svc.Reason.Message
		}
		if was.ID != svc.Reason.ID || was.Message != svc.Reason.Message { // an older log stores no cause
			s.addStep(plan.Step{Action: plan.ActRefuse, Service: s.service, Revision: svc.Revision, Reason: svc.Reason})
		}
	case rollout.Awaits(was) && svc.Step != state.StepPaused:
		svc.Reason = state.Reason{}
	}
}

// hasSkippedSlot reports whether a node that missed a rollout has returned with an outdated task.
func hasSkippedSlot(slots []rollout.Slot) bool {
	return slices.ContainsFunc(slots, func(slot rollout.Slot) bool {
		return !slot.Extra && !slot.Away &&
			slices.ContainsFunc(slot.Tasks, func(t rollout.Task) bool {
				return t.Desired != state.DesiredStop && !t.Current
			})
	})
}

// liveTasks returns the tasks that have not been told to stop.
func liveTasks(tasks []rollout.Task) []rollout.Task {
	return slices.DeleteFunc(slices.Clone(tasks), func(t rollout.Task) bool { return t.Desired == state.DesiredStop })
}
