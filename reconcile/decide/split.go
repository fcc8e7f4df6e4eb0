package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file handles volumes that exist on several nodes, which earlier releases could cause. No copy is guessed to be
// the real one, because a database may already run on the empty one. Each slot stays where it last ran until an
// operator chooses.

// trackCopies records which of the service's volumes have several copies, and returns the changes that pin its slots.
// They belong in the service's item, so that no task is deleted before its node is recorded.
func (s *serviceRun) trackCopies(svc *state.Service, spec *manifest.Service) (pins state.Item) {
	if spec.IsGlobal() || !s.mayNeedPins(spec) {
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
	return s.ix.volumeIndex().HasDuplicates() || s.hasHomeRecords()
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
