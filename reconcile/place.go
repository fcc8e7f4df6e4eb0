package reconcile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Host ports for ports that name none are chosen from this range, as Swarm does.
const (
	firstPort = 30000
	lastPort  = 32767
)

// Where tasks of a service failed so often so lately, a new one goes only when no other node takes it, as in Swarm.
const (
	manyFailures = 5
	lately       = 5 * time.Minute
)

// board is the nodes with the tasks that are on them, and those that this plan puts there.
func (d *decision) board() *schedule.Board {
	if d.placed == nil {
		d.placed = d.index().onNodes().board
		d.placed.Try()
	}
	return d.placed
}

// node is a node as the scheduler sees it; nil = there is none of that id.
func (d *decision) node(id string) *schedule.Node { return d.index().node(id) }

// held are the tasks of a slot, with the nodes that they are on, but for those that are over.
func (s *stackRun) held(key string, slot int) []schedule.Held {
	var out []schedule.Held
	for _, t := range s.v.TasksIn(state.SlotKey(key, slot)) {
		if s.dry != nil && s.preempted[key] && s.dry.gone[t.Value.ID] { // another one has its room
			continue
		}
		if spec, ok := s.spec(t.Value.Spec); ok && t.Value.Ended.IsZero() {
			out = append(out, schedule.Held{Node: t.Value.Node, Spec: spec, Leaving: t.Value.Desired == state.DesiredStop})
		}
	}
	return out
}

// home is the node that holds the slot's local data.
func (s *stackRun) home(target *manifest.Service, slot int) string {
	if vol := s.homeVolume(target, slot); vol != nil {
		return vol.Node
	}
	return ""
}

// homeVolume is the first of the slot's local data; nil = it has none. Services, and slots, that name one volume are where it is, also if this plan places the first of
// them. Where several nodes have it, as when a service with a task on each shares it, a slot stays where it was. A node that was removed still holds what it had.
func (s *stackRun) homeVolume(target *manifest.Service, slot int) *state.Volume {
	if everywhere(target) {
		return nil // a slot of it is that of a node
	}
	for i := range target.Containers {
		c := &target.Containers[i]
		all := dataKey(manifest.MountAnonymous, SlotVolumes(s.name, c.Name, slot)) // those of the image, too, which its node knows of
		if id := s.holder(target, slot, all); id != "" {
			for _, e := range s.v.Volumes.Below(id + "/" + all) {
				return &e.Value
			}
		}
		for _, m := range c.Mounts {
			if !m.Local() || m.Kind == manifest.MountVolume && s.remote(m.Source) {
				continue
			}
			name := dataKey(m.Kind, VolumeName(s.name, c.Name, slot, m))
			id := s.holder(target, slot, name)
			if e, ok := s.v.Volumes.Get(id + "/" + name); ok {
				return &e.Value
			}
			if id != "" {
				return s.stored[id+"/"+name]
			}
		}
	}
	return nil
}

// dataKey is what keys of volumes have in common on all nodes.
func dataKey(kind manifest.MountKind, name string) string {
	return strings.TrimPrefix(state.VolumeKey("", kind, name), "/")
}

// holder is the node that has data: of several the one that the slot is on, or else the first; empty = there is none. What this plan records counts.
func (s *stackRun) holder(target *manifest.Service, slot int, data string) string {
	have, here := s.index().data().nodes[data], s.storing[data]
	if len(have)+len(here) == 0 {
		return ""
	}
	for _, t := range s.v.TasksIn(state.SlotKey(state.ServiceKey(s.name, target.Name), slot)) {
		if n := t.Value.Node; have.has(n) || here.has(n) {
			return n
		}
	}
	switch {
	case len(have) == 0:
		return here[0].name
	case len(here) == 0:
		return have[0].name
	}
	return min(have[0].name, here[0].name)
}

func holders(v *state.View) []string {
	set := map[string]bool{}
	for _, e := range v.Volumes.All() {
		set[e.Value.Node] = true
	}
	return state.Keys(set)
}

// volumes records the local data of a new task with its node, before the task first starts: from then on the slot belongs there.
func (s *stackRun) volumes(node string, target *manifest.Service, slot int) state.Item {
	var item state.Item
	for i := range target.Containers {
		c := &target.Containers[i]
		for _, m := range c.Mounts {
			if !m.Local() || m.Kind == manifest.MountVolume && s.remote(m.Source) {
				continue
			}
			name := VolumeName(s.name, c.Name, slot, m)
			id := state.VolumeKey(node, m.Kind, name)
			v := state.Volume{Name: name, Kind: m.Kind, Stack: s.name, Node: node, Own: owns(s.declares, m)}
			e, known := s.v.Volumes.Get(id)
			if known && !e.Value.Orphan && (e.Value.Own || !v.Own) || s.volumed[id] {
				continue // of stacks that share it, it is the first one's that says that it is its own
			}
			s.volumed[id] = true
			if m.Kind == manifest.MountAnonymous {
				v.Service, v.Slot = target.Name, slot
			}
			s.stored[id] = &v
			countIn(s.storing, dataKey(m.Kind, name), node, 1)
			item = append(item, state.Set(id, v))
		}
	}
	return item
}

// stackOf is what the stack declared beside its services when a service had a spec.
func (s *stackRun) stackOf(service, spec string) *manifest.Stack {
	if s.release.Services[service] == spec {
		return &s.release.Stack
	}
	return &s.v.ReleaseOf(&s.next, service, spec).Stack
}

// remote says whether a volume is not of the node that mounts it, as one on a file server.
func (s *stackRun) remote(volume string) bool {
	return slices.ContainsFunc(cmp.Or(s.declares, &s.release.Stack).Volumes, func(v manifest.Volume) bool { return v.Name == volume && !v.Local() })
}

// VolumeName names the data of a mount within its kind: a named volume by its real name, an anonymous one by its container's slot and target, a data path by
// stack and path, a bind by its path.
func VolumeName(stack, container string, slot int, m manifest.Mount) string {
	switch m.Kind {
	case manifest.MountAnonymous:
		return strings.TrimSuffix(SlotVolumes(stack, container, slot), "/") + m.Target
	case manifest.MountData, manifest.MountContent:
		return stack + "/" + m.Source
	}
	return m.Source
}

// SlotVolumes is what the names of all anonymous volumes of a container in a slot begin with.
func SlotVolumes(stack, container string, slot int) string {
	return stack + "/" + container + "." + strconv.Itoa(slot) + "/"
}

// hostPorts chooses a host port for each published port that names none, and keeps it for good.
func (s *stackRun) hostPorts(have map[string]uint16, target *manifest.Service) map[string]uint16 {
	var out map[string]uint16
	for _, p := range target.Ports {
		if p.Published != 0 {
			continue
		}
		name := converge.PortName(p)
		if out == nil {
			out = map[string]uint16{}
		}
		if out[name] = have[name]; out[name] == 0 {
			out[name] = s.freePort()
			s.ports[out[name]] = true
		}
	}
	return out
}

// freePort is the lowest port of the range that nobody has, 0 when all are taken.
func (d *decision) freePort() uint16 {
	used := d.index().served().ports
	for p := uint16(firstPort); p <= lastPort; p++ {
		if used[p] == 0 && !d.ports[p] {
			return p
		}
	}
	return 0
}

// noPlace says whether a reason is why a task can't be made anywhere.
func noPlace(why state.Reason) bool {
	return why.ID == ReasonNoPlace || why.ID == ReasonNoAddress || why.ID == ReasonDataInUse
}

// unplaced says whether a rollout stopped since a task had no place, and not since one failed.
func unplaced(svc *state.Service) bool {
	return svc.Step == state.StepPaused && noPlace(svc.Reason) && len(svc.Failed) == 0
}

// refuse records why a task has no place. It is told once, not at each try, and of several slots the first one's is: those of others may differ, and would take turns.
func (s *stackRun) refuse(name string, svc *state.Service, slot int, why state.Reason) {
	if s.nowhere == nil {
		s.nowhere = map[int]bool{}
	}
	told := len(s.nowhere) > 0 && noPlace(svc.Reason)
	s.nowhere[slot] = true
	s.noteNowhere(s.key, slot)
	lost := len(s.away.lost[slot]) > 0
	s.away.nowhere = s.away.nowhere || lost
	if told || svc.Reason == why && s.dry == nil || lost && svc.Step == state.StepPaused && svc.Reason.ID == rollout.ReasonAway {
		return
	}
	svc.Reason = why
	s.step(Step{Action: ActRefuse, Service: name, Revision: svc.Revision, Reason: why})
}

// giveUpPlacing ends a rollout that finds no place for a task until the deadline: it goes back where it can and that helps, else it is paused, and goes on as soon as there is
// room. What a node that is gone leaves without a place is no fault of the revision: that never goes back for it. moved = this plan changes tasks of
// the service already: it goes back with the next one. It says whether the rollout ended.
func (s *stackRun) giveUpPlacing(name string, svc *state.Service, target *manifest.Service, moved bool) bool {
	waits := svc.Step == state.StepPaused // for room, also for the spec before
	if len(s.nowhere) == 0 || svc.Step == state.StepDone || waits && (!unplaced(svc) || s.dry != nil) {
		return false
	}
	policy := target.Update
	if svc.Step == state.StepRollback {
		policy = target.Rollback
	}
	if end := svc.Started.Add(policy.Deadline.Std()); s.now.Log.Before(end) {
		s.plan.wake(s.name, end)
		return false
	}
	back := (policy.FailureAction == "" || policy.FailureAction == manifest.ActionRollback) && !target.Job()
	back = back && !mustNotDowngrade(s.v, s.key, svc, target)
	if back && !s.away.nowhere && svc.Step != state.StepRollback && s.canRollBack(*svc) && s.hadPlace(name, svc) {
		if moved { // as the disruption budget of this spec allows, and that of the one before may not
			s.plan.wake(s.name, s.now.Log)
			return false
		}
		s.rollback(name, svc)
		return false
	}
	if waits {
		return false
	}
	svc.Step, svc.Failed = state.StepPaused, nil
	if s.away.nowhere {
		svc.Reason.ID = rollout.ReasonAway // so that it goes on when there is room, or the node is back
	}
	return true
}

// moved names data of a service that are elsewhere as its stack declares them now, though the service itself is the same; empty = there are none.
func moved(was, next *manifest.Stack, spec *manifest.Service) string {
	options := func(st *manifest.Stack, volume string) map[string]string {
		if i := slices.IndexFunc(st.Volumes, func(v manifest.Volume) bool { return v.Name == volume }); i >= 0 {
			return st.Volumes[i].Options
		}
		return nil
	}
	for i := range spec.Containers {
		for _, m := range spec.Containers[i].Mounts {
			switch m.Kind {
			case manifest.MountVolume:
				if !maps.Equal(options(was, m.Source), options(next, m.Source)) {
					return m.Source
				}
			case manifest.MountData, manifest.MountContent:
				if (m.Kind == manifest.MountData || m.Seed) && was.DataRoot != next.DataRoot {
					return m.Source
				}
			}
		}
	}
	return ""
}

// Move is the change that replaces the tasks of those services whose data are elsewhere in the release that their stack follows now. Without it a task would find them
// there when it happens to start again, maybe much later, and others of its service would still write to the old place.
func Move(v *state.View, stack *state.Stack, to state.Release, now time.Time) state.Item {
	if stack.Applied == nil {
		return nil
	}
	var item state.Item
	for _, name := range to.Names() {
		e, ok := v.Services.Get(state.ServiceKey(stack.Name, name))
		spec, known := v.Specs.Get(to.Services[name])
		if !ok || !known || e.Value.Target != to.Services[name] || spec.Value.Service.Job() ||
			moved(&v.ReleaseOf(stack, name, e.Value.Target).Stack, &to.Stack, &spec.Value.Service) == "" {
			continue
		}
		next := e.Value
		next.Restart++
		next.Step, next.Started, next.Failed = state.StepUpdating, now, nil
		item = append(item, state.Put(state.ServiceKey(stack.Name, name), e.Version, next))
	}
	return item
}

// placePreferringCurrent places a replacement on the node of the task it replaces, if it fits there.
// That keeps node-local ports and cached images in use.
func (s *stackRun) placePreferringCurrent(ask schedule.Ask, slot int) schedule.Placement {
	bound := ask.Node != "" || ask.Home != ""
	portsCollide := ask.Spec.NetworkMode == "host" && len(ask.Beside) > 0
	if bound || portsCollide || ask.Spec.Job() {
		return s.board().Place(ask)
	}
	same, oldest := ask, 0
	for id, e := range s.v.TasksIn(state.SlotKey(s.key, slot)) {
		t, r := &e.Value, s.v.Reports.Ref(id)
		failing := r != nil && r.Value.Failures >= manyFailures && s.now.Log.Before(r.At.Add(lately))
		if t.Desired == state.DesiredStop || failing {
			continue
		}
		if same.Node == "" || t.Gen < oldest {
			same.Node, oldest = t.Node, t.Gen
		}
	}
	if same.Node != "" {
		if place := s.board().Place(same); place.Node != "" {
			return place
		}
	}
	return s.board().Place(ask)
}

// inactiveHome explains that a slot's data is on a drained or paused node. It returns "" otherwise.
func (s *stackRun) inactiveHome(ask schedule.Ask, slot int) string {
	e, _ := s.v.Nodes.Get(ask.Home)
	status := "drained"
	if e.Value.Availability == state.Paused && !ask.Stays {
		status = "paused"
	} else if e.Value.Availability != state.Drained {
		return ""
	}
	return fmt.Sprintf("%s cannot run: its volume is on %s, which is %s; run `gitopsctl node resume %[2]s`", state.SlotKey(s.key, slot), nodeName(s.v, ask.Home), status)
}
