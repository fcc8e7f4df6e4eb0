package reconcile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds what follows for services when nodes change: they join, drain, or no longer match a service's constraints.
//
// A service that has a task on each node follows those that are eligible. A task of any other that may not stay on its node is replaced on another one, as many at a
// time as update_config.parallelism says, in its order; unless its rollout goes on, no failure of that counts for one. Where no node takes the replacement, the service
// says why, and the task runs on, but on a node that drains: there it is stopped all the same. A slot with local data never leaves its node.

// ReasonDisplaced is given when a task may not stay on its node.
const ReasonDisplaced = "task.displaced"

// everywhere says whether a service has a task on each eligible node.
func everywhere(s *manifest.Service) bool {
	return s.Mode == manifest.Global || s.Mode == manifest.GlobalJob
}

// Desired is the number of tasks that a service of a stack should have all the time: its replicas, or one for each eligible node that is not gone; none if it has a schedule.
func Desired(v *state.View, stack string, spec *state.Spec) int {
	if spec.Service.Schedule != nil {
		return 0
	}
	key := state.ServiceKey(stack, spec.Service.Name)
	if !everywhere(&spec.Service) {
		svc, _ := v.Services.Get(key)
		return svc.Value.Replicas(&spec.Service)
	}
	s := stackRun{decision: &decision{v: v}, name: stack}
	pins := s.nodeSlots(key, &spec.Service, spec.Platforms)
	maps.DeleteFunc(pins, func(_ int, node string) bool { return s.absent(node) })
	return len(pins)
}

// nowhere says why a service that has a task on each eligible node has none: no node is. Swarm and Kubernetes find nothing wrong with that, as a node may come that is; but a
// constraint may be mistyped, too. Empty = one is eligible.
func nowhere(v *state.View, spec *state.Spec) state.Reason {
	d := &decision{v: v}
	var nodes []*schedule.Node
	for id := range v.Nodes.All() {
		nodes = append(nodes, d.node(id))
	}
	why := schedule.TermsOf(&spec.Service, spec.Platforms).Refusal(nodes)
	if why == "" {
		return state.Reason{}
	}
	return state.Reason{ID: ReasonNoPlace, Message: why}
}

// numbers are the slots that a service should have.
func (s *stackRun) numbers(key string, svc *state.Service, target *manifest.Service) []int {
	if everywhere(target) {
		s.pins = s.nodeSlots(key, target, s.index().platforms(svc.Target))
		return state.Keys(s.pins)
	}
	out := make([]int, svc.Replicas(target))
	for i := range out {
		out[i] = i + 1
	}
	return out
}

// nodeSlots gives each eligible node a slot of its own: that of its task, else the one that it has data of, else the lowest one that is free. A paused node keeps its task
// and gets no new one, as does one that is gone, and a task that is over is not made again because its node changed.
func (s *stackRun) nodeSlots(key string, target *manifest.Service, platforms []string) map[int]string {
	terms := schedule.TermsOf(target, platforms)
	eligible := map[string]bool{}
	for id := range s.v.Nodes.All() {
		eligible[id] = terms.Eligible(s.node(id))
	}
	newest := map[int]state.Task{}
	for _, e := range s.v.TasksOf(key) {
		t := e.Value
		r, _ := s.v.Reports.Get(t.ID)
		if n := s.node(t.Node); n != nil && (n.Availability.Keeps() || n.Availability == schedule.Gone || over(r.Value)) {
			eligible[t.Node] = eligible[t.Node] || t.Desired != state.DesiredStop
		}
		if was, ok := newest[t.Slot]; !ok || was.Gen < t.Gen {
			newest[t.Slot] = t
		}
	}
	out, has := map[int]string{}, map[string]bool{}
	slots := slices.SortedFunc(maps.Keys(newest), func(a, b int) int {
		return cmp.Or(cmp.Compare(stops(newest[a]), stops(newest[b])), cmp.Compare(a, b))
	})
	for _, slot := range slots {
		if id := newest[slot].Node; eligible[id] && !has[id] {
			out[slot], has[id] = id, true
		}
	}
	data := s.slotData(target)
	next := 1
	for id := range s.v.Nodes.All() {
		if !eligible[id] || has[id] {
			continue
		}
		slot := 0
		for _, n := range state.Keys(data) {
			if _, taken := newest[n]; data[n] == id && !taken && slot == 0 {
				slot = n
			}
		}
		for ; slot == 0; next++ {
			_, taken := newest[next]
			if _, other := data[next]; !taken && !other {
				slot = next
			}
		}
		out[slot] = id
	}
	return out
}

func stops(t state.Task) int {
	if t.Desired == state.DesiredStop {
		return 1
	}
	return 0
}

// slotData tells for each slot of a service which node has anonymous volumes of it.
func (s *stackRun) slotData(target *manifest.Service) map[int]string {
	out := map[int]string{}
	for i := range target.Containers {
		prefix := s.name + "/" + target.Containers[i].Name + "."
		for id := range s.v.Nodes.All() {
			for _, e := range s.v.Volumes.Below(state.VolumeKey(id, manifest.MountAnonymous, prefix)) {
				if e.Value.Service == target.Name {
					out[e.Value.Slot] = id
				}
			}
		}
	}
	return out
}

// unfit says why a task of the service that is decided may not stay on its node; empty = it may.
func (s *stackRun) unfit(target *manifest.Service, n *schedule.Node) string {
	if n == nil || n.Availability == schedule.Gone || n.Availability == schedule.Active && len(target.Placement.Constraints) == 0 {
		return ""
	}
	if s.terms == nil {
		t := schedule.TermsOf(target, nil)
		s.terms = &t
	}
	return s.terms.Unfit(n)
}

// causeOf is what a step for a reason comes from: what nodes make necessary is nobody's revision.
func causeOf(why state.Reason) Cause {
	switch why.ID {
	case ReasonDisplaced, ReasonNodeGone, ReasonPreempted, ReasonRebalanced:
		return CauseHeal
	}
	return CauseRevision
}

// over says whether a task ended for good: it is nowhere any more, so it need not leave.
func over(r state.Report) bool { return r.Phase == state.PhaseComplete || r.Phase == state.PhaseFailed }

// active says whether a rollout is under way at that step.
func active(step state.Step) bool { return step != state.StepDone && step != state.StepPaused }

// evacuate replaces tasks that may not stay on their nodes. moves are what the rollout does now: it changes a task once a plan.
func (s *stackRun) evacuate(name string, svc *state.Service, target *manifest.Service, slots []rollout.Slot, moves []rollout.Move) state.Item {
	if len(s.displaced) == 0 {
		return nil
	}
	moved := map[int]bool{}
	for _, m := range moves {
		if m.Verb != rollout.Make || !s.nowhere[m.Slot] {
			moved[m.Slot] = true
		}
	}
	spare := rollout.Spare(target, slots, svc.Aside)
	busy, before := 0, len(s.plan.Steps)
	for _, slot := range slots {
		if moved[slot.Number] || s.underWay(slot, target) {
			busy++
		}
	}
	if slices.ContainsFunc(moves, func(m rollout.Move) bool { return m.Verb == rollout.Stop }) { // the next plan sees what is left of it
		spare = min(spare, 0)
	}
	var item state.Item
	for _, slot := range slots {
		tasks := slices.DeleteFunc(slices.Clone(slot.Tasks), func(t rollout.Task) bool { return t.Desired == state.DesiredStop })
		if slot.Extra || moved[slot.Number] || len(tasks) == 0 {
			continue
		}
		if len(s.plan.Steps)-before >= maxMoves {
			s.plan.wake(s.name, s.now.Log)
			break
		}
		last := tasks[len(tasks)-1]
		why, displaced := s.displaced[last.ID]
		aside := func(t rollout.Task) bool { return twofold(*svc, target) && slices.Contains(svc.Aside, t.Spec) }
		switch drains := s.drains(last.Node); {
		case !displaced && !active(svc.Step) && aside(tasks[0]) && s.drains(tasks[0].Node): // the rollout stopped after its switch, and nothing else ends what it left
			item = append(item, s.stopDisplaced(name, tasks[0], "receives no traffic, and "+s.displaced[tasks[0].ID]))
			continue
		case !displaced: // its replacement is there: a node that drains does not wait for it for ever
			if !last.Report.Ready() && !s.underWay(slot, target) {
				item = append(item, s.stopDrained(name, tasks, &spare, last.ID+" is not ready "+target.Update.Deadline.String()+" after it was created")...)
			}
			continue
		case active(svc.Step), !last.Current && !drains: // the rollout's, or a person's
		case last.Report.Ready() && s.dry == nil && target.Update.Parallelism > 0 && busy >= target.Update.Parallelism:
			continue
		case s.dry == nil && rollout.Full(slot.Tasks): // it goes on when one of those that leave is gone
			continue
		default:
			first := s.startsFirst(target) || aside(last) // what serves in the slot goes on beside it
			made := s.makeOf(name, svc, target, rollout.Move{Verb: rollout.Make, Slot: slot.Number, Ready: !first, Held: slot.Held, Why: state.Reason{ID: ReasonDisplaced, Message: "replaces " + last.ID + ": " + why}})
			if len(made) > 0 {
				item = append(item, made...)
				for _, t := range tasks {
					switch {
					case len(tasks) < 2: // it goes on until the new one can
					case aside(t):
						item = append(item, s.stopDisplaced(name, t, "receives no traffic and is stopped to free its slot: "+why))
					case t.ID == last.ID && !last.Report.Ready() && last.Done.IsZero(): // it was to replace another one
						item = append(item, s.stopDisplaced(name, last, "never became ready, and "+why))
					}
				}
				busy++
				continue
			}
		}
		if s.nowhere[slot.Number] {
			item = append(item, s.stopDrained(name, tasks, &spare, "the task fits on no other node")...)
		}
	}
	return item
}

// twofold says whether the slots of a service may have two tasks each, one of them for people and the other one aside: it is in the middle of a blue-green rollout.
func twofold(svc state.Service, target *manifest.Service) bool {
	return target.BlueGreen != nil && rollout.Canary(svc, target)
}

// underWay says whether a slot is being replaced, and has time for that.
func (s *stackRun) underWay(slot rollout.Slot, target *manifest.Service) bool {
	for _, t := range slot.Tasks {
		if t.Desired == state.DesiredStop || t.Report.Ready() || !t.Done.IsZero() || s.displaced[t.ID] != "" {
			continue
		}
		if end := t.Made.Add(target.Update.Deadline.Std()); s.now.Log.Before(end) {
			s.plan.wake(s.name, end)
			return true
		}
	}
	return false
}

func (s *stackRun) drains(id string) bool {
	n := s.node(id)
	return n != nil && n.Availability == schedule.Drains
}

// stopDrained stops those of the tasks whose nodes drain, as far as the disruption budget has some to spare. It counts them.
func (s *stackRun) stopDrained(name string, tasks []rollout.Task, spare *int, why string) state.Item {
	var item state.Item
	for _, t := range tasks {
		if s.displaced[t.ID] == "" || !s.drains(t.Node) {
			continue
		}
		if t.Report.Ready() {
			if *spare <= 0 {
				continue
			}
			*spare--
		}
		item = append(item, s.stopDisplaced(name, t, fmt.Sprintf("%s is draining, and %s", nodeName(s.v, t.Node), why)))
	}
	return item
}

func (s *stackRun) stopDisplaced(name string, t rollout.Task, why string) state.Change {
	t.Task.Desired, t.Task.StopWhy = state.DesiredStop, state.Reason{ID: ReasonDisplaced, Message: why}
	s.step(Step{Action: ActStop, Cause: CauseHeal, Service: name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: t.Task.StopWhy})
	return state.Put(t.ID, t.Version, t.Task)
}

// whyStop is the reason of a move that stops a task, with what is wrong with its node.
func (s *stackRun) whyStop(m rollout.Move) state.Reason {
	why := s.displaced[m.Task]
	switch {
	case s.pins != nil && m.Why.ID == rollout.ReasonScale:
		return state.Reason{ID: ReasonDisplaced, Message: cmp.Or(why, "its node is no longer eligible or already runs a task of the service")}
	case why != "":
		return state.Reason{ID: ReasonDisplaced, Message: m.Why.Message + ": " + why}
	}
	return m.Why
}
