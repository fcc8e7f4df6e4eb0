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

// Unspecified host ports are allocated from this range, as in Swarm.
const (
	firstPort = 30000
	lastPort  = 32767
)

// A node with this many recent failures of a service is its last choice, as in Swarm.
const (
	manyFailures  = 5
	failureWindow = 5 * time.Minute
)

// board returns the scheduler state, including this plan's placements.
func (d *decision) board() *schedule.Board {
	if d.placed == nil {
		d.placed = d.index().taskIndex().board
		d.placed.Try()
	}
	return d.placed
}

// node returns the scheduler's view of a node, or nil.
func (d *decision) node(id string) *schedule.Node { return d.index().node(id) }

// slotOccupants returns the unfinished tasks of a slot with their nodes.
func (s *stackRun) slotOccupants(key string, slot int) []schedule.Held {
	var out []schedule.Held
	for _, t := range s.v.TasksIn(state.SlotKey(key, slot)) {
		if s.dry != nil && s.preempted[key] && s.dry.gone[t.Value.ID] { // already preempted
			continue
		}
		if spec, ok := s.spec(t.Value.Spec); ok && t.Value.Ended.IsZero() {
			out = append(out, schedule.Held{
				Node:    t.Value.Node,
				Spec:    spec,
				Leaving: t.Value.Desired == state.DesiredStop,
			})
		}
	}
	return out
}

// homeNode is the node that holds the slot's local data.
func (s *serviceRun) homeNode(target *manifest.Service, slot int) string {
	if vol := s.homeVolume(target, slot); vol != nil {
		return vol.Node
	}
	return ""
}

// homeVolume returns the first volume that binds a slot to a node, or nil. Slots that share a
// volume go to the same node, even within one plan. If several nodes have it, the slot stays where
// it is. A removed node still counts.
func (s *serviceRun) homeVolume(target *manifest.Service, slot int) *state.Volume {
	if isGlobal(target) {
		return nil // its slots are bound to nodes anyway
	}
	for i := range target.Containers {
		c := &target.Containers[i]
		all := dataKey(manifest.MountAnonymous, SlotVolumes(s.name, c.Name, slot)) // includes the image's volumes
		if id := s.nodeHolding(target, slot, all); id != "" {
			for _, e := range s.v.Volumes.Below(id + "/" + all) {
				return &e.Value
			}
		}
		for _, m := range c.Mounts {
			if !m.Local() || m.Kind == manifest.MountVolume && s.isRemoteVolume(m.Source) {
				continue
			}
			name := dataKey(m.Kind, VolumeName(s.name, c.Name, slot, m))
			id := s.nodeHolding(target, slot, name)
			if e, ok := s.v.Volumes.Get(id + "/" + name); ok {
				return &e.Value
			}
			if id != "" {
				return s.newVolumes[id+"/"+name]
			}
		}
	}
	return nil
}

// dataKey is a volume's key without the node.
func dataKey(kind manifest.MountKind, name string) string {
	return strings.TrimPrefix(state.VolumeKey("", kind, name), "/")
}

// nodeHolding returns a node that has the data, preferring the slot's current node, or "". Volumes
// recorded by this plan count.
func (s *stackRun) nodeHolding(target *manifest.Service, slot int, data string) string {
	have, here := s.index().volumeIndex().nodes[data], s.newVolumeNodes[data]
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

func nodesWithData(v *state.View) []string {
	set := map[string]bool{}
	for _, e := range v.Volumes.All() {
		set[e.Value.Node] = true
	}
	return state.Keys(set)
}

// recordVolumes records a new task's local data before the task starts, which binds the slot to the
// node.
func (s *serviceRun) recordVolumes(node string, target *manifest.Service, slot int) state.Item {
	var item state.Item
	for i := range target.Containers {
		c := &target.Containers[i]
		for _, m := range c.Mounts {
			if !m.Local() || m.Kind == manifest.MountVolume && s.isRemoteVolume(m.Source) {
				continue
			}
			name := VolumeName(s.name, c.Name, slot, m)
			id := state.VolumeKey(node, m.Kind, name)
			v := state.Volume{Name: name, Kind: m.Kind, Stack: s.name, Node: node, Own: ownsData(s.declarations, m)}
			e, known := s.v.Volumes.Get(id)
			recorded := known && !e.Value.Orphan && (e.Value.Own || !v.Own)
			if recorded || s.changedVolumes[id] {
				continue // a shared volume belongs to the first stack that declares it
			}
			s.changedVolumes[id] = true
			if m.Kind == manifest.MountAnonymous {
				v.Service, v.Slot = target.Name, slot
			}
			s.newVolumes[id] = &v
			countIn(s.newVolumeNodes, dataKey(m.Kind, name), node, 1)
			item = append(item, state.Set(id, v))
		}
	}
	return item
}

// stackOf returns the stack-level declarations of the release in which a service had the spec.
func (s *stackRun) stackOf(service, spec string) *manifest.Stack {
	if s.release.Services[service] == spec {
		return &s.release.Stack
	}
	return &s.v.ReleaseOf(&s.next, service, spec).Stack
}

// isRemoteVolume reports whether a volume is on a file server.
func (s *serviceRun) isRemoteVolume(volume string) bool {
	return slices.ContainsFunc(cmp.Or(s.declarations, &s.release.Stack).Volumes, func(v manifest.Volume) bool {
		return v.Name == volume && !v.Local()
	})
}

// VolumeName names the data of a mount within its kind: a named volume by its real name, an
// anonymous one by its container's slot and target, a data path by stack and path, a bind by its
// path.
func VolumeName(stack, container string, slot int, m manifest.Mount) string {
	switch m.Kind {
	case manifest.MountAnonymous:
		return strings.TrimSuffix(SlotVolumes(stack, container, slot), "/") + m.Target
	case manifest.MountData, manifest.MountContent:
		return stack + "/" + m.Source
	}
	return m.Source
}

// SlotVolumes returns the name prefix of a container's anonymous volumes in a slot.
func SlotVolumes(stack, container string, slot int) string {
	return stack + "/" + container + "." + strconv.Itoa(slot) + "/"
}

// hostPorts allocates a host port for each port that specifies none, keeping earlier allocations.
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

// freePort returns the lowest unused port of the range, or 0.
func (d *decision) freePort() uint16 {
	used := d.index().serviceIndex().ports
	for p := uint16(firstPort); p <= lastPort; p++ {
		if used[p] == 0 && !d.ports[p] {
			return p
		}
	}
	return 0
}

// isUnschedulable reports whether a reason explains why a task cannot be created.
func isUnschedulable(why state.Reason) bool {
	return why.ID == ReasonNoPlace || why.ID == ReasonNoAddress || why.ID == ReasonDataInUse
}

// isPausedForPlacement reports whether a rollout is paused only because a task cannot be created.
func isPausedForPlacement(svc *state.Service) bool {
	return svc.Step == state.StepPaused && isUnschedulable(svc.Reason) && len(svc.Failed) == 0
}

// recordUnplaced records why a slot has no node. It emits one event per change, and keeps the first
// slot's reason so that reasons do not alternate.
func (s *serviceRun) recordUnplaced(svc *state.Service, slot int, why state.Reason) {
	if s.unplacedSlots == nil {
		s.unplacedSlots = map[int]bool{}
	}
	told := len(s.unplacedSlots) > 0 && isUnschedulable(svc.Reason)
	s.unplacedSlots[slot] = true
	s.noteUnplaced(s.key, slot)
	lost := len(s.loss.lost[slot]) > 0
	s.loss.unplaced = s.loss.unplaced || lost
	repeated := svc.Reason == why && s.dry == nil
	awaitsNode := lost && svc.Step == state.StepPaused && svc.Reason.ID == rollout.ReasonAway
	if told || repeated || awaitsNode {
		return
	}
	svc.Reason = why
	s.addStep(Step{Action: ActRefuse, Service: s.service, Revision: svc.Revision, Reason: why})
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
	if end := svc.Started.Add(policy.Deadline.Std()); s.now.Log.Before(end) {
		s.plan.wakeAt(s.name, end)
		return false
	}
	back := (policy.FailureAction == "" || policy.FailureAction == manifest.ActionRollback) && !target.Job()
	back = back && !mustNotDowngrade(s.v, s.key, svc, target)
	updateAtFault := !s.loss.unplaced && svc.Step != state.StepRollback
	if back && updateAtFault && s.canRollBack(*svc) && s.wouldStableFit(svc) {
		if moved { // those changes used this spec's disruption budget; roll back in the next plan
			s.plan.wakeAt(s.name, s.now.Log)
			return false
		}
		s.rollback(svc)
		return false
	}
	if waits {
		return false
	}
	svc.Step, svc.Failed = state.StepPaused, nil
	if s.loss.unplaced {
		svc.Reason.ID = rollout.ReasonAway // resumes when there is room or the node returns
	}
	return true
}

// relocatedData names a mount whose location differs between two versions of a stack, or returns
// "".
func relocatedData(was, next *manifest.Stack, spec *manifest.Service) string {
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

// Move returns the changes that restart unchanged services whose data has a new location in the
// release. Otherwise tasks would switch locations one by one, whenever they happened to restart.
func Move(v *state.View, stack *state.Stack, to state.Release, now time.Time) state.Item {
	if stack.Applied == nil {
		return nil
	}
	var item state.Item
	for _, name := range to.Names() {
		e, ok := v.Services.Get(state.ServiceKey(stack.Name, name))
		spec, known := v.Specs.Get(to.Services[name])
		specChanged := !ok || !known || e.Value.Target != to.Services[name]
		if specChanged || spec.Value.Service.Job() ||
			relocatedData(&v.ReleaseOf(stack, name, e.Value.Target).Stack, &to.Stack, &spec.Value.Service) == "" {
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
func (s *serviceRun) placePreferringCurrent(ask schedule.Ask, slot int) schedule.Placement {
	bound := ask.Node != "" || ask.Home != ""
	portsCollide := ask.Spec.NetworkMode == "host" && len(ask.Beside) > 0
	if bound || portsCollide || ask.Spec.Job() {
		return s.board().Place(ask)
	}
	same, oldest := ask, 0
	for id, e := range s.v.TasksIn(state.SlotKey(s.key, slot)) {
		t, r := &e.Value, s.v.Reports.Ref(id)
		failing := r != nil && r.Value.Failures >= manyFailures && s.now.Log.Before(r.At.Add(failureWindow))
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
func (s *serviceRun) inactiveHome(ask schedule.Ask, slot int) string {
	e, _ := s.v.Nodes.Get(ask.Home)
	status := "drained"
	if e.Value.Availability == state.Paused && !ask.Stays {
		status = "paused"
	} else if e.Value.Availability != state.Drained {
		return ""
	}
	return fmt.Sprintf("%s cannot run: its volume is on %s, which is %s; run `gitopsctl node resume %[2]s`",
		state.SlotKey(s.key, slot), nodeName(s.v, ask.Home), status)
}
