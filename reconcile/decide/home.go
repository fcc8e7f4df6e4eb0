package decide

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file connects the decision loop to package data, which finds the node that holds a slot's local data.

// locator returns the decision's data locator, creating it if needed.
func (d *decision) locator() *data.Locator {
	if d.located == nil {
		d.located = data.NewLocator(d.v, d.ix.nodes, d.ix.volumeIndex)
	}
	return d.located
}

// localData returns the locator for the slots of the service.
func (s *serviceRun) localData() data.Service {
	return s.locator().Service(s.name, s.key, s.stackDeclarations())
}

// stackDeclarations returns the volumes and other declarations that apply to the service's target.
func (s *serviceRun) stackDeclarations() *manifest.Stack {
	return cmp.Or(s.declarations, &s.release.Stack)
}

// homeNode is the node that holds the slot's local data.
func (s *serviceRun) homeNode(target *manifest.Service, slot int) string {
	return data.Home{Volume: s.homeVolume(target, slot)}.Node()
}

// homeVolume returns a volume that ties a slot to a node, or nil. A removed node still counts.
func (s *serviceRun) homeVolume(target *manifest.Service, slot int) *state.Volume {
	return s.localData().FindHome(target, slot).Volume
}

// checkUpdate returns why the service must keep its current spec: its slots could not get their data under the wanted
// one. Unlike a rollout that waits for a node, this lets the current tasks restart meanwhile.
func (s *serviceRun) checkUpdate(svc *state.Service, want string) state.Reason {
	spec, ok := s.spec(want)
	if !ok || s.skipsHooks() {
		return state.Reason{}
	}
	if spec.IsGlobal() {
		nodes := s.ix.nodes.GlobalSlots(s.name, spec, s.ix.platforms(want))
		for _, slot := range state.Keys(nodes) {
			if why := s.localData().CheckGlobalCopy(spec, nodes[slot], len(nodes)); why.ID != "" {
				return why
			}
		}
		return state.Reason{}
	}
	for slot := 1; slot <= max(1, svc.Replicas(spec)); slot++ {
		home := s.localData().FindHome(spec, slot)
		if home.Blocker.ID == "" && s.changesHost(svc, spec) {
			home.Blocker = s.checkMachine(spec, slot, home)
		}
		if home.Blocker.ID != "" {
			return home.Blocker
		}
	}
	return state.Reason{}
}

// recordVolumes records a new task's local data before the task starts, which binds the slot to the node. Each service
// writes the records that it needs, because the changes of another service can be refused.
func (s *serviceRun) recordVolumes(node string, target *manifest.Service, slot int) state.Item {
	var item state.Item
	owner := &state.Task{Stack: s.name, Service: target.Name, Slot: slot, Node: node}
	for container, m := range data.LocalMounts(s.declarations, target) {
		v := new(data.VolumeOf(s.declarations, owner, container, m))
		id := data.CopyKey(*v)
		e, known := s.v.Volumes.Get(id)
		recorded := known && !e.Value.Orphan && (e.Value.Own || !v.Own)
		switch {
		case recorded, slices.Contains(s.recordedVolumes, id):
			continue
		case s.locator().Planned(id) != nil: // a shared volume belongs to the first stack that declares it
			v = s.locator().Planned(id)
		case s.changedVolumes[id]:
			continue
		default:
			s.changedVolumes[id] = true
			s.locator().Plan(v)
		}
		s.recordedVolumes = append(s.recordedVolumes, id)
		item = append(item, state.Set(id, *v))
		item = append(item, machine.ClearSuperseded(s.v, node, s.declarations.HostPathOf(v.Kind, v.Name))...)
	}
	return item
}

// restrictToData limits a placement to the node of the slot's data or, if it has none yet, to a node that suits the
// services that it will share data with. In both cases, the node must have what the service uses of its host. It
// returns why the slot cannot get a task, or the zero Reason.
func (s *serviceRun) restrictToData(ask *schedule.Ask, slot int) state.Reason {
	s.placedBecause = ""
	local := s.localData()
	if ask.Spec.IsGlobal() {
		return local.CheckGlobalCopy(ask.Spec, ask.Node, len(s.slotNodes))
	}
	home := local.FindHome(ask.Spec, slot)
	ask.Home = home.Node()
	var linked []data.User
	if home.Volume == nil && home.Blocker.ID == "" && s.v.Nodes.Len() > 1 {
		ask.Home, home.Blocker = s.findExternal(ask.Spec)
		if ask.Home == "" && home.Blocker.ID == "" {
			linked = local.LinkedServices(ask.Spec)
			ask.Home = local.HomeOfLinked(linked)
		}
	}
	if home.Blocker.ID != "" || ask.Home == "" && ask.Spec.JoinedService() != "" { // see colocate
		return home.Blocker
	}
	if ask.Home != "" {
		linked = nil
	}
	choice := s.chooseMachine(*ask, slot, home, linked)
	if len(choice.Nodes) > 0 {
		ask.Home = s.pickNode(*ask, slot, choice, linked)
	} else if len(linked) > 0 {
		ask.Node = s.chooseForGroup(*ask, linked, slot)
	}
	return choice.Blocker
}

// chooseForGroup returns a node that meets the constraints of all services and, if possible, has room for all of them.
// It returns "" if there is none; the services that do not fit then report it.
func (s *serviceRun) chooseForGroup(ask schedule.Ask, linked []data.User, slot int) string {
	constrained := *ask.Spec
	for _, user := range linked {
		constrained.Placement.Constraints = slices.Concat(constrained.Placement.Constraints,
			user.Spec.Placement.Constraints)
		constrained.Node = cmp.Or(constrained.Node, user.Spec.Node)
	}
	whole := constrained
	whole.Containers = slices.Clone(whole.Containers)
	total := &whole.Containers[0].Resources
	for _, user := range linked {
		for _, c := range user.Spec.Containers {
			tasks := max(1, user.Spec.Replicas)
			total.ReserveCPU += c.Resources.ReserveCPU * manifest.CPU(tasks)
			total.ReserveMemory += c.Resources.ReserveMemory * manifest.Bytes(tasks)
		}
	}
	ask.Instead = s.slotOccupants(s.key, slot)
	for _, spec := range []*manifest.Service{&whole, &constrained} {
		ask.Narrow(spec)
		if node := s.placePreferringCurrent(ask, slot).Node; node != "" {
			return node
		}
	}
	return ""
}

// findExternal returns the node that a slot without recorded data must use, or why it must wait. It returns neither if
// any node will do, or if some node does not report its directories.
func (s *serviceRun) findExternal(spec *manifest.Service) (node string, blocker state.Reason) {
	var best, candidates []string
	for _, m := range data.LocalMounts(s.stackDeclarations(), spec) {
		if !volumes.IsExternal(s.stackDeclarations(), m) {
			continue
		}
		var withData, withDirectory []string
		candidates = nil
		for id := range s.v.Nodes.All() {
			if s.isNodeAbsent(id) || !s.ix.nodes.MeetsConstraints(spec, id) {
				continue
			}
			candidates = append(candidates, id)
			found, reports := state.FoundVolumes.OnNode(id).Get(s.v, state.FoundVolumesName)
			if !reports || found.Value.IsPartial {
				return "", state.Reason{}
			}
			if hasData, exists := found.Value.HasData[m.Source]; exists {
				withDirectory = append(withDirectory, id)
				if hasData {
					withData = append(withData, id)
				}
			}
		}
		if len(withDirectory) == 0 && len(candidates) > 0 {
			return "", plan.Reasonf(catalog.VolumeNotFound, "no node that can run %s has the external volume %s", s.key, m.Source).
				Advise("put its data into volumes/%s below the data directory of one node, "+
					"or create that directory to start empty", m.Source)
		}
		if len(withData) == 0 {
			withData = withDirectory
		}
		if both := slices.DeleteFunc(slices.Clone(withData), func(id string) bool { return !slices.Contains(best, id) }); len(both) > 0 {
			best = both
		} else if best == nil {
			best = withData
		}
	}
	if len(best) == 0 || len(best) == len(candidates) {
		return "", state.Reason{}
	}
	isActive := func(id string) bool { return s.v.Nodes.Ref(id).Value.Availability == "" }
	return best[max(0, slices.IndexFunc(best, isActive))], state.Reason{}
}

// workCopySources returns the writable repository paths that a service mounts, or only those that it may write to.
func workCopySources(spec *manifest.Service) (sources []string) {
	for i := range spec.Containers {
		for k := range spec.Containers[i].Mounts {
			if m := &spec.Containers[i].Mounts[k]; m.Checkout {
				sources = append(sources, m.Source)
			}
		}
	}
	return sources
}

func (s *stackRun) noteWorkCopies(spec *manifest.Service, node string) {
	for _, source := range workCopySources(spec) {
		if s.workCopyNodes == nil {
			s.workCopyNodes = map[string]string{}
		}
		s.workCopyNodes[source] = cmp.Or(s.workCopyNodes[source], node)
	}
}

// nodeWithFiles returns the node where a stopped slot has left its container's files. Otherwise a single replica gets
// the node where the stack uses one of its writable repository paths, so that it sees what others write. The result may
// be "".
func (s *serviceRun) nodeWithFiles(spec *manifest.Service, slot int) string {
	if svc := s.v.Services.Ref(s.key); svc != nil && svc.Value.StoppedOn[slot] != "" {
		return svc.Value.StoppedOn[slot]
	}
	sources := workCopySources(spec)
	if len(sources) == 0 || spec.Replicas > 1 || spec.Autoscale != nil {
		return ""
	}
	isShared := func(source string) bool { return slices.Contains(sources, source) }
	for _, e := range s.v.Tasks.Below(s.name + "/") {
		other, ok := s.spec(e.Value.Spec)
		if ok && e.Value.Desired != state.DesiredStop && slices.ContainsFunc(workCopySources(other), isShared) {
			return e.Value.Node
		}
	}
	for _, source := range sources {
		if node := s.workCopyNodes[source]; node != "" {
			return node
		}
	}
	return ""
}
