package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds what follows for tasks when their nodes are gone, and when nodes were removed.
//
// A task of a node that is gone is replaced at once, whatever the update policy says, and nothing of that is a failure of a rollout. The task itself is told to stop in the
// same plan, so that its node, which may run it still, ends it when it returns: the replacement is kept. Nobody waits for that, and its address is not given to another.
// Where the service says disconnect: keep-original, the task is not told to stop, and when its node returned and it is well again, the replacement is.
// Where there is no place for the replacement, the task is not told to stop, and counts again when its node returns.
//
// Three kinds of tasks are waited for instead, with a sentence: those with local data there, those with a fixed address, which two must not have, and those of nodes that are
// held. An exclusive task is waited for until its lease is surely over, and then replaced: leases are given by the leader to nodes that are not gone, and the node's keeper
// kills what has none. Of a service with a task on each node nothing moves: while a node is gone, its slot is nobody's business.
//
// A node that was removed does not return: its tasks are forgotten, but for those that ended for good.
//
// A node that is stuck, as its disk is full, runs on what it has. What it never learns of (deaf) counts as on a node that is gone: a task that it was given at the last
// moment is replaced, and nobody waits for one that is told to stop. Where it is stuck since the log does not reach it, its exclusive tasks get no leases, and count so too.

// ReasonNodeGone is given for tasks whose node is gone.
const ReasonNodeGone = "task.node-gone"

// absences is what nodes that are not there mean for the service that is decided.
type absences struct {
	why     state.Reason           // why slots of it wait for their nodes
	lost    map[int][]rollout.Task // by slot: to be stopped once the slot has another task
	nowhere bool                   // there is no place for one of those
	served  []rollout.Task         // to be stopped now: their slots have another task
	forget  []rollout.Task         // of nodes that were removed
	kept    map[string]bool        // of lost and served: not to be stopped, by id
	settled []settled
}

// settled is a task that is to be stopped since another one of its slot is back, or was found not to come back.
type settled struct {
	task rollout.Task
	why  string
}

// absent says whether a node is gone or was removed.
func (d *decision) absent(id string) bool { return isAbsent(d.node(id)) }

func isAbsent(n *schedule.Node) bool { return n == nil || n.Availability == schedule.Gone }

// stuck says whether a node can't do what the log says.
func stuck(v *state.View, id string) bool {
	e := v.Nodes.Ref(id) // it is asked for each task
	return e != nil && e.Value.Stuck != ""
}

// cutOff says whether the log does not reach a node that is heard: what it told last is old, and it gets no leases, so that its keeper kills what is exclusive there.
func cutOff(v *state.View, id string) bool {
	e := v.Nodes.Ref(id)
	return e != nil && e.Value.Stuck == unreached
}

// deaf says whether a node that is stuck does not know what a task there is told: to run, since it never told of it, or to stop.
func deaf(v *state.View, t state.Task, r state.Report) bool {
	return stuck(v, t.Node) && (t.Desired == state.DesiredStop && r.Phase != state.PhaseGone || r.Phase == "")
}

// stamp is how sentences tell a time.
const stamp = "2006-01-02 15:04:05 UTC"

// absence is a node that is not there, in words. Since when is not said: the log's own time is late by all the time that nobody led, and only the API tells it by the clocks.
func absence(v *state.View, id string) string {
	e, known := v.Nodes.Get(id)
	if known && e.Value.Gone != nil {
		return nodeName(v, id) + ", which is unreachable"
	}
	if known && e.Value.Stuck != "" {
		return nodeName(v, id) + ", which is stuck"
	}
	if r, ok := v.Removed.Get(id); ok {
		return fmt.Sprintf("%s, removed from the cluster on %s", nodeName(v, id), r.Value.At.UTC().Format(stamp))
	}
	return id + ", no longer in the cluster"
}

// settleAbsent sorts out the tasks whose nodes are not there, by slot: gone has those that were meant to run.
func (s *stackRun) settleAbsent(slots []rollout.Slot, gone map[int][]rollout.Task, target *manifest.Service) []rollout.Slot {
	if s.pins != nil { // of a service with a task on each node, nothing of a node that is gone or stuck is looked at
		return slices.DeleteFunc(slots, func(slot rollout.Slot) bool {
			return !slot.Extra && (s.absent(s.pins[slot.Number]) || stuck(s.v, s.pins[slot.Number]))
		})
	}
	waiting, first, says := 0, 0, state.Reason{}
	for i := range slots {
		slot := &slots[i]
		if slot.Extra { // nobody waits for what is too much, and what is away serves nobody
			for i := range slot.Tasks {
				if t := &slot.Tasks[i]; s.absent(t.Node) {
					t.Report = unknown(t.Report, state.Reason{})
				}
			}
			continue
		}
		here, serves := false, false // a task that is to live, and one of the target
		for _, t := range slot.Tasks {
			here = here || t.Desired != state.DesiredStop
			serves = serves || t.Desired != state.DesiredStop && t.Current
		}
		away := gone[slot.Number]
		s.keepOriginal(slot, away, target)
		s.settleReturned(slot, target)
		var why state.Reason
		if !serves {
			why = s.dataAway(slot.Number, here, target)
		}
		if why.ID == "" {
			if len(away) == 0 {
				continue
			}
			why = s.waits(away, target)
		}
		switch {
		case why.ID != "":
			for _, t := range away {
				t.Report = unknown(t.Report, state.Reason{})
				slot.Tasks = append(slot.Tasks, t)
			}
			if slot.Away = !serves; slot.Away {
				if waiting++; waiting == 1 {
					first, says = slot.Number, why
				}
			}
		case here:
			s.away.served = append(s.away.served, away...)
		case len(away) > 0:
			if s.away.lost == nil {
				s.away.lost = map[int][]rollout.Task{}
			}
			s.away.lost[slot.Number], slot.Lost = away, true
		}
	}
	if waiting > 0 {
		who := fmt.Sprintf("%s.%d is not rescheduled", state.ServiceKey(s.name, target.Name), first)
		if waiting > 1 {
			who = fmt.Sprintf("%d tasks of %s are not rescheduled", waiting, s.key)
		}
		s.away.why = state.Reason{ID: says.ID, Message: who + ": " + says.Message}
	}
	return slots
}

// keepOriginal has the first of the tasks of a slot whose nodes are gone stay, where that is how the service settles: the one that was well, of what is asked for, and
// before any that there is elsewhere.
func (s *stackRun) keepOriginal(slot *rollout.Slot, away []rollout.Task, target *manifest.Service) {
	if len(away) == 0 {
		return
	}
	away = slices.SortedFunc(slices.Values(away), func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	at := slices.IndexFunc(away, func(t rollout.Task) bool { return t.Current && t.Desired == state.DesiredRun && !t.Done.IsZero() })
	if target.Disconnect != manifest.KeepOriginal || at < 0 || s.homeVolume(target, slot.Number) != nil ||
		slices.ContainsFunc(slot.Tasks, func(t rollout.Task) bool { return t.Desired != state.DesiredStop && t.Gen < away[at].Gen }) {
		return
	}
	if s.away.kept == nil {
		s.away.kept = map[string]bool{}
	}
	s.away.kept[away[at].ID] = true
}

// returnTrust is how long after its node returned the last report of a task is not taken for what it does now: the agent may have been started anew, and has more to tell.
const returnTrust = 5 * time.Second

// settleReturned finds a slot with a task whose node is back and the one that replaced it, and has one of them stopped: the replacement once the original is well, where
// the service wants that; else, or when the original does not get well within the deadline of the update policy, the original, though none that serves before the replacement
// does. Until then only the replacement counts.
func (s *stackRun) settleReturned(slot *rollout.Slot, target *manifest.Service) {
	if len(slot.Tasks) < 2 {
		return
	}
	live := slices.DeleteFunc(slices.Clone(slot.Tasks), func(t rollout.Task) bool { return t.Desired == state.DesiredStop })
	slices.SortFunc(live, func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	if len(live) < 2 || live[0].Done.IsZero() || !slices.ContainsFunc(live[1:], func(t rollout.Task) bool { return t.Why.ID == ReasonNodeGone }) {
		return
	}
	original, replacement := live[0], live[len(live)-1]
	without := func(t rollout.Task, why string) {
		at := slices.IndexFunc(slot.Tasks, func(o rollout.Task) bool { return o.ID == t.ID })
		if why == "" {
			slot.Tasks = slices.Delete(slot.Tasks, at, at+1)
			return
		}
		slot.Tasks[at].Desired = state.DesiredStop // the slot is full as long as it leaves
		s.away.settled = append(s.away.settled, settled{t, why})
	}
	node, _ := s.v.Nodes.Get(original.Node)
	trusted, end := node.At.Add(returnTrust), node.At.Add(max(target.Update.Deadline.Std(), returnTrust))
	well := original.Report.Ready() && !original.Since.Before(node.Value.Booted)
	switch kept := target.Disconnect == manifest.KeepOriginal && len(live) == 2 && original.Current && s.displaced[original.ID] == ""; {
	case kept && well && !s.now.Log.Before(trusted):
		without(replacement, fmt.Sprintf("%s is back on %s (disconnect: keep-original)", original.ID, nodeName(s.v, original.Node)))
	case kept && s.now.Log.Before(end):
		without(original, "")
		wake := end
		if s.now.Log.Before(trusted) {
			wake = trusted
		}
		s.plan.wake(s.name, wake)
	case well && !replacement.Report.Ready(): // it serves until the replacement does
	default:
		without(original, fmt.Sprintf("replaced by %s while its node was unreachable", replacement.ID))
	}
}

// settle stops those of the tasks that settleReturned chose.
func (s *stackRun) settle(name string) state.Item {
	var item state.Item
	for _, o := range s.away.settled {
		o.task.Desired, o.task.StopWhy = state.DesiredStop, state.Reason{ID: ReasonReturned, Message: o.why}
		s.step(Step{Action: ActStop, Cause: CauseHeal, Service: name, Task: o.task.ID, Node: o.task.Node, Revision: o.task.Revision, Reason: o.task.StopWhy})
		item = append(item, state.Put(o.task.ID, o.task.Version, o.task.Task))
	}
	return item
}

// dataAway says why a slot without a task of the target can't have one, as its data are on a node that takes none; empty = there is no such reason. here = it has another task.
func (s *stackRun) dataAway(slot int, here bool, target *manifest.Service) state.Reason {
	vol := s.homeVolume(target, slot)
	if vol == nil {
		return state.Reason{}
	}
	absent := s.absent(vol.Node)
	if absent && here || !absent && !stuck(s.v, vol.Node) {
		return state.Reason{}
	}
	out := fmt.Sprintf("its data (%s %s) is on %s", vol.Kind, vol.Name, absence(s.v, vol.Node))
	if !absent {
		return away("%s. See `gitopsctl node ls` for the node's problem", out)
	}
	if s.node(vol.Node) != nil {
		out += ". It resumes when the node returns"
	}
	return away("%s. To abandon the data and start empty on another node, run `gitopsctl volume forget %s --force`", out, state.VolumeKey(vol.Node, vol.Kind, vol.Name))
}

func away(format string, args ...any) state.Reason {
	return state.Reason{ID: rollout.ReasonAway, Message: fmt.Sprintf(format, args...)}
}

// waits says why the tasks of a slot whose nodes are not there are not replaced; empty = there is no such reason.
func (s *stackRun) waits(gone []rollout.Task, target *manifest.Service) state.Reason {
	for _, t := range gone {
		e, _ := s.v.Nodes.Get(t.Node)
		name := nodeName(s.v, t.Node)
		switch {
		case e.Value.Gone != nil && e.Value.Gone.Held:
			return away("%s. Restore the connection, or run `gitopsctl node confirm-gone %s` if the node is down", describeHeldNodes(s.v), name)
		case target.Exclusive && !s.exclusive(t.Spec):
			return away("%s was created before the service became exclusive and may still run on %s. Bring the node back, or run `gitopsctl node rm %s`", t.ID, absence(s.v, t.Node), name)
		case target.FixedAddress() && t.Desired != state.DesiredReady: // it gets that when it is to run
			return away("%s may still hold its fixed address on %s. Bring the node back, or run `gitopsctl node rm %s`", t.ID, absence(s.v, t.Node), name)
		}
		if end := s.leaseEnds(t.Task); !end.IsZero() {
			s.plan.wake(s.name, end)
			return state.Reason{ID: rollout.ReasonLease, Message: fmt.Sprintf("exclusive task %s may still run on %s. It is replaced when its lease expires", t.ID, absence(s.v, t.Node))}
		}
	}
	return state.Reason{}
}

// unknown is what can be said of a task whose node is gone: nothing, but that it ended if it did.
func unknown(r state.Report, why state.Reason) state.Report {
	if over(r) || r.Phase == state.PhaseGone {
		return r
	}
	r.Phase, r.Health, r.Reason = state.PhaseUnknown, state.HealthUnknown, why
	return r
}

// clear forgets the tasks of nodes that were removed, and stops those that are not needed any more.
func (s *stackRun) clear(name string) state.Item {
	var item state.Item
	for _, t := range s.away.forget {
		item = append(item, forget(s.v, t.ID, t.Version)...)
	}
	for _, t := range s.away.served {
		if !s.away.kept[t.ID] {
			item = append(item, s.giveUp(name, t)...)
		}
	}
	return item
}

// giveUp has a task on a node that is gone stopped, when the node returns.
func (s *stackRun) giveUp(name string, t rollout.Task) state.Item {
	why := state.Reason{ID: ReasonNodeGone, Message: fmt.Sprintf("replaced because it is on %s", absence(s.v, t.Node))}
	t.Task.Desired, t.Task.StopWhy = state.DesiredStop, why
	s.step(Step{Action: ActStop, Cause: CauseHeal, Service: name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: why})
	return state.Item{state.Put(t.ID, t.Version, t.Task)}
}

// whyLost is the reason of a task that replaces one whose node is gone.
func (s *stackRun) whyLost(slot int, why state.Reason) state.Reason {
	lost := s.away.lost[slot]
	if len(lost) == 0 {
		return why
	}
	last := slices.MaxFunc(lost, func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	return state.Reason{ID: ReasonNodeGone, Message: fmt.Sprintf("replaces %s on %s", last.ID, absence(s.v, last.Node))}
}

// tellAway has the service say which of its slots wait for their nodes. What a rollout ended with tells more, and so does that there is no room.
func (s *stackRun) tellAway(name string, svc *state.Service) {
	was := svc.Reason
	switch {
	case svc.Bad != "" || len(s.nowhere) > 0 || svc.Step == state.StepPaused && was.ID != rollout.ReasonAway:
	case s.away.why.ID != "":
		if svc.Reason = s.away.why; was != svc.Reason {
			s.step(Step{Action: ActRefuse, Service: name, Revision: svc.Revision, Reason: svc.Reason})
		}
	case rollout.Awaits(was) && svc.Step != state.StepPaused:
		svc.Reason = state.Reason{}
	}
}

// passedOver says whether a rollout ended without a slot whose node was gone, and it is back with a task of a spec before.
func passedOver(slots []rollout.Slot) bool {
	return slices.ContainsFunc(slots, func(slot rollout.Slot) bool {
		return !slot.Extra && !slot.Away && slices.ContainsFunc(slot.Tasks, func(t rollout.Task) bool { return t.Desired != state.DesiredStop && !t.Current })
	})
}

// describeHeldNodes names the unreachable nodes whose tasks wait for an operator's confirmation.
func describeHeldNodes(v *state.View) string {
	var names []string
	for id, e := range v.Nodes.All() {
		if e.Value.Gone != nil && e.Value.Gone.Held {
			names = append(names, nodeName(v, id))
		}
	}
	if len(names) == 1 {
		return names[0] + " is unreachable"
	}
	slices.Sort(names)
	return listSome(names) + " are unreachable"
}
