package operate

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonVolumeChosen is given for the tasks that leave a rejected copy.
const ReasonVolumeChosen = "volume.chosen"

// ChooseVolume returns the changes that make a copy the real one, and a message for the user. Tasks on the other copies
// stop and start again on this one, except those of jobs and global services. No data is deleted.
func ChooseVolume(v *state.View, id string, now plan.Now, simulate forecast.Simulator) (state.Item, string, error) {
	chosen, known := v.Volumes.Get(id)
	vol, on := chosen.Value, v.NodeName(chosen.Value.Node)
	key := data.HomeKey(vol)
	copies := data.RecordedCopies(v, key)
	others := slices.DeleteFunc(slices.Clone(copies), func(node string) bool { return node == vol.Node })
	home, _ := state.VolumeHomes.Get(v, key)
	switch {
	case !known:
		return nil, "", fmt.Errorf("there is no volume %s", id)
	case vol.Kind == manifest.MountBind:
		return nil, "", fmt.Errorf("%s is a host path: select its node with a placement constraint", vol.Name)
	case vol.Removing != nil:
		return nil, "", fmt.Errorf("volume %s on %s is being deleted", vol.Name, on)
	case !slices.Contains(copies, vol.Node):
		return nil, fmt.Sprintf("volume %s belongs to %s alone, so there is nothing to choose", vol.Name, on), nil
	case len(others) == 0 && home.Version == 0:
		return nil, fmt.Sprintf("%s has the only copy of volume %s", on, vol.Name), nil
	}
	item := state.Item{state.VolumeHomes.Put(key, home.Version, state.VolumeHome{Rejected: others})}
	var leaving []state.Task
	for copyID, e := range v.Volumes.All() {
		if data.HomeKey(e.Value) != key || !slices.Contains(copies, e.Value.Node) {
			continue
		}
		if c := volumes.FindConflict(v, volumes.VolumeChoose, "", e.Value); c != nil {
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
	message := fmt.Sprintf("the copy of volume %s on %s is the real one; the others stay on disk until you remove "+
		"them; see `gitopsctl volume ls`", vol.Name, on)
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
		if !hold.Value.IsEjected && slices.Contains(hold.Value.Volumes, id) {
			return hold.Value.Reason.Message
		}
	}
	return ""
}
