package reconcile

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
	return s.findHome(s.localData(), target, slot).Volume
}

func (d *decision) findHome(local data.Service, spec *manifest.Service, slot int) data.Home {
	home := local.FindHome(spec, slot)
	if home.Volume != nil || home.Blocker.ID != "" {
		return home
	}
	written := d.writtenHome(local, spec, slot)
	if written != nil && local.HomeOfLinked(local.LinkedServices(spec)) == "" {
		home.Volume = written
	}
	return home
}

// checkUpdate returns why the service must keep its current spec: its slots could not get their data under the wanted
// one. Unlike a rollout that waits for a node, this lets the current tasks restart meanwhile.
func (s *serviceRun) checkUpdate(svc *state.Service, want string) state.Reason {
	spec, ok := s.spec(want)
	if !ok || s.v.Volumes.Len() == 0 || s.skipsHooks() {
		return state.Reason{}
	}
	if spec.IsGlobal() {
		nodes := s.ix.nodes.GlobalSlots(s.name, spec, s.index().platforms(want))
		for _, slot := range state.Keys(nodes) {
			if why := s.localData().CheckGlobalCopy(spec, nodes[slot], len(nodes)); why.ID != "" {
				return why
			}
		}
		return state.Reason{}
	}
	for slot := 1; slot <= max(1, svc.Replicas(spec)); slot++ {
		if why := s.localData().FindHome(spec, slot).Blocker; why.ID != "" {
			return why
		}
	}
	return state.Reason{}
}

// recordVolumes records a new task's local data before the task starts, which binds the slot to the node. Each service
// writes the records that it needs, because the changes of another service can be refused.
func (s *serviceRun) recordVolumes(node string, target *manifest.Service, slot int) state.Item {
	var item state.Item
	for container, m := range data.LocalMounts(s.declarations, target) {
		name := VolumeName(s.name, container, slot, m)
		id := state.VolumeKey(node, m.Kind, name)
		v := &state.Volume{Name: name, Kind: m.Kind, Stack: s.name, Node: node, Own: data.IsOwned(s.declarations, m)}
		if m.Kind == manifest.MountAnonymous {
			v.Service, v.Slot = target.Name, slot
		}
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
	}
	return item
}

// restrictToData limits a placement to the node of the slot's data or, if it has none yet, to a node that suits the
// services that it will share data with. It returns why the slot cannot get a task, or the zero Reason.
func (s *serviceRun) restrictToData(ask *schedule.Ask, slot int) state.Reason {
	local := s.localData()
	if ask.Spec.IsGlobal() {
		return local.CheckGlobalCopy(ask.Spec, ask.Node, len(s.slotNodes))
	}
	home := s.findHome(local, ask.Spec, slot)
	if home.Volume != nil {
		ask.Home = home.Volume.Node
	}
	if home.Volume != nil || home.Blocker.ID != "" || s.v.Nodes.Len() == 1 {
		return home.Blocker
	}
	if node, blocker := s.findExternal(ask.Spec); node != "" || blocker.ID != "" {
		ask.Home = node
		return blocker
	}
	linked := local.LinkedServices(ask.Spec)
	if ask.Home = local.HomeOfLinked(linked); ask.Home == "" && len(linked) > 0 && ask.Spec.JoinedService() == "" {
		ask.Node = s.chooseForGroup(*ask, linked, slot)
	}
	return state.Reason{}
}

// chooseForGroup returns a node that meets the constraints of all services and, if possible, has room for all of them.
// It returns "" if there is none; the services that do not fit then report it.
func (s *serviceRun) chooseForGroup(ask schedule.Ask, linked []data.User, slot int) string {
	constrained := *ask.Spec
	for _, user := range linked {
		constrained.Placement.Constraints = slices.Concat(constrained.Placement.Constraints,
			user.Spec.Placement.Constraints)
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
	for _, ask.Spec = range []*manifest.Service{&whole, &constrained} {
		if node := s.placePreferringCurrent(ask, slot).Node; node != "" {
			return node
		}
	}
	return ""
}
