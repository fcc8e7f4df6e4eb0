package reconcile

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/forecast"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file handles volumes that exist on several nodes, which earlier releases could cause. No copy is guessed to be
// the real one, because a database may already run on the empty one. Each slot stays where it last ran until an
// operator chooses.

// ReasonVolumeChosen is given for the tasks that leave a rejected copy.
const ReasonVolumeChosen = "volume.chosen"

// trackCopies records which of the service's volumes have several copies, and returns the changes that pin its slots.
// They belong in the service's item, so that no task is deleted before its node is recorded.
func (s *serviceRun) trackCopies(svc *state.Service, spec *manifest.Service) (pins state.Item) {
	if s.v.Format < state.RecordsFormat || s.dry != nil || spec.IsGlobal() || !s.mayNeedPins(spec) {
		return nil
	}
	for slot := 1; slot <= max(1, svc.Replicas(spec)); slot++ {
		for _, key := range slices.Compact(slices.Sorted(slices.Values(s.localData().SlotKeys(spec, slot)))) {
			name, vol := data.PinName(s.key, slot, key), s.localData().MountedCopy(key, slot)
			needsPin := data.IsHostPath(key) || s.updateHomeRecord(key, slot, spec)
			switch e, known := state.SlotPins.Get(s.v, name); {
			case known && !needsPin:
				pins = append(pins, state.SlotPins.Delete(name, e.Version))
			case needsPin && vol != nil && e.Value != data.CopyKey(*vol):
				pins = append(pins, state.SlotPins.Put(name, e.Version, data.CopyKey(*vol)))
			}
		}
		if s.isItemFull(pins) {
			break
		}
	}
	return pins
}

// affectsSplit reports whether a change to a volume's record may create or end a split.
func (ix *Index) affectsSplit(id string) bool {
	vol := data.ParseCopyKey(id)
	key := data.HomeKey(vol)
	isDuplicate := vol.Kind != manifest.MountBind && ix.volumeIndex().Copies(key) > 1
	return isDuplicate || ix.v.Records.Has(state.VolumeHomes.Key(key))
}

// mayNeedPins keeps trackCopies out of the decisions of clusters without duplicates.
func (s *serviceRun) mayNeedPins(spec *manifest.Service) bool {
	if s.v.Volumes.Len() == 0 {
		return false
	}
	for _, m := range data.LocalMounts(s.declarations, spec) {
		if m.Kind == manifest.MountBind {
			return true
		}
	}
	return s.index().volumeIndex().HasDuplicates() || s.hasHomeRecords()
}

func (d *decision) hasHomeRecords() bool {
	if d.homeRecords == nil {
		d.homeRecords = new(false)
		for range d.v.Records.Below(state.VolumeHomes.Key("")) {
			*d.homeRecords = true
			break
		}
	}
	return *d.homeRecords
}

// updateHomeRecord makes the record of a volume match its copies, and reports whether the volume has several.
func (s *serviceRun) updateHomeRecord(key string, slot int, spec *manifest.Service) bool {
	change, isDuplicated := s.localData().UpdateHomeRecord(key, slot, spec)
	if change.Key != "" && !s.changedVolumes[change.Key] {
		s.changedVolumes[change.Key] = true
		s.plan.Items = append(s.plan.Items, state.Item{change})
	}
	return isDuplicated
}

// chooseVolume returns the changes that make a copy the real one, and a message for the user. Tasks on the other copies
// stop and start again on this one, except those of jobs and global services. No data is deleted.
func chooseVolume(v *state.View, id string, now Now, simulate Simulator) (state.Item, string, error) {
	chosen, known := v.Volumes.Get(id)
	vol, on := chosen.Value, v.NodeName(chosen.Value.Node)
	key := data.HomeKey(vol)
	others := slices.DeleteFunc(data.RecordedCopies(v, key), func(node string) bool { return node == vol.Node })
	home, _ := state.VolumeHomes.Get(v, key)
	switch {
	case !known:
		return nil, "", fmt.Errorf("there is no volume %s", id)
	case vol.Kind == manifest.MountBind:
		return nil, "", fmt.Errorf("%s is a host path: select its node with a placement constraint", vol.Name)
	case vol.Removing != nil:
		return nil, "", fmt.Errorf("volume %s on %s is being deleted", vol.Name, on)
	case len(others) == 0 && home.Version == 0:
		return nil, fmt.Sprintf("%s has the only copy of volume %s", on, vol.Name), nil
	}
	item := state.Item{state.VolumeHomes.Put(key, home.Version, state.VolumeHome{Rejected: others})}
	var leaving []state.Task
	for copyID, e := range v.Volumes.All() {
		if data.HomeKey(e.Value) != key {
			continue
		}
		if c := volumes.FindConflict(v, VolumeChoose, "", e.Value); c != nil {
			return nil, "", fmt.Errorf("volume %s is busy: %s", vol.Name, c)
		}
		if why := lockOf(v, copyID); why != "" { // the operation's node may be lost, or its record unreadable
			return nil, "", fmt.Errorf("volume %s is locked (%s); try again afterwards", vol.Name, why)
		}
		e.Value.Orphan = e.Value.Node != vol.Node
		item = append(item, state.Put(copyID, e.Version, e.Value))
		for _, t := range data.TasksUsing(v, e.Value) {
			spec := &v.Specs.Ref(t.Spec).Value.Service
			isListed := slices.ContainsFunc(leaving, func(o state.Task) bool { return o.ID == t.ID })
			if e.Value.Orphan && t.Desired != state.DesiredStop && !spec.Job() && !spec.IsGlobal() && !isListed {
				leaving = append(leaving, t)
			}
		}
	}
	message := fmt.Sprintf("the copy of volume %s on %s is the real one; the others stay on disk until you run "+
		"`gitopsctl volume rm`", vol.Name, on)
	if why := forecast.CheckRestart(v, leaving, item, now, simulate); why != "" {
		message += "; a service stops and cannot start yet: " + why
	}
	for _, t := range leaving {
		t.Desired, t.StopWhy = state.DesiredStop, plan.Reasonf(ReasonVolumeChosen, "the copy of %s on %s was chosen", vol.Name, on)
		item = append(item, state.Put(t.ID, v.Tasks.Ref(t.ID).Version, t))
	}
	return item, message, nil
}

// lockOf returns the reason of a hold that locks a volume, or "".
func lockOf(v *state.View, id string) string {
	for _, hold := range state.Holds.All(v) {
		if slices.Contains(hold.Value.Volumes, id) {
			return hold.Value.Reason.Message
		}
	}
	return ""
}

// collectCopyRecords plans the deletion of the home records and pins whose volumes are gone.
func collectCopyRecords(p *Plan, v *state.View) {
	for key, e := range state.VolumeHomes.All(v) {
		if nodes := data.RecordedCopies(v, key); len(nodes) <= 1 && len(data.AcceptedCopies(v, key, nodes)) == len(nodes) {
			p.Items = append(p.Items, state.Item{state.VolumeHomes.Delete(key, e.Version)})
		}
	}
	for stack, e := range state.FormerOwners.All(v) {
		if v.Stacks.Has(stack) && v.Stacks.Ref(stack).Value.Applied != nil || !volumes.HasVolumes(v, stack) {
			p.Items = append(p.Items, state.Item{state.FormerOwners.Delete(stack, e.Version)})
		}
	}
	for slot, e := range state.SlotPins.All(v) {
		if !v.Volumes.Has(e.Value) {
			p.Items = append(p.Items, state.Item{state.SlotPins.Delete(slot, e.Version)})
		}
	}
}
