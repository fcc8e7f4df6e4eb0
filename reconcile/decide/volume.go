package decide

import (
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file handles the data of pruned services and stacks.
//
// By default, volumes are kept and marked as orphans. With pruneVolumes, the unused named and
// anonymous volumes that were created for the stack are deleted after its last task. Data
// directories, host paths, external volumes and volumes with driver options never are. The leader
// marks the record, and the node deletes the data and then the record. No task that mounts the
// volume is created meanwhile.

// releaseVolumes orphans or deletes the volumes of a pruned service, or of the whole stack if
// service is empty. A volume that another stack uses passes to that stack.
func (s *stackRun) releaseVolumes(service string, rel state.Release, goes bool, why state.Reason) state.Item {
	var item state.Item
	for _, key := range volumes.LeftBy(s.v, s.name, service) {
		e, _ := s.v.Volumes.Get(key)
		next := e.Value
		users, tasks := volumes.Users(s.v, key)
		isGivenUp := service == "" || next.Own && !volumes.IsDeclared(s.v, next)
		heir := slices.IndexFunc(users, func(user string) bool { return service == "" || !strings.HasPrefix(user, s.name+"/") })
		switch {
		case s.changedVolumes[key]:
			continue
		case isGivenUp && heir >= 0:
			next.Stack, _, _ = strings.Cut(users[heir], "/")
			next.Own = volumes.IsDeclared(s.v, next)
		case len(users)+len(tasks) > 0:
			continue
		case volumes.IsClaimed(s.v, e.Value):
			next.Orphan = true
		case goes && (volumes.IsPrunable(s.v, rel, e.Value) || s.isPreviewData(e.Value)) && !s.hasPendingSibling():
			next.Orphan, next.Removing = true, &why
			item = append(item, volumes.RequestFinalSnapshot(s.v, &s.entry.Value, key, next, service, rel)...)
			if _, isPreview := state.ParentSource(s.entry.Value.Source); !isPreview {
				item = append(item, data.RememberPruned(s.v, next)...)
			}
			s.addStep(plan.Step{
				Action:  plan.ActRemove,
				Cause:   plan.CausePrune,
				Service: service,
				Volume:  next.Name,
				Node:    next.Node,
				Reason:  state.Reason{ID: why.ID, Message: "with its data: " + why.Message},
			})
		default:
			next.Orphan = true
		}
		s.changedVolumes[key] = true
		item = append(item, state.Put(key, e.Version, next))
	}
	return item
}

// isPreviewData reports whether a volume is a data directory of a pull request's preview, whose source
// is named SOURCE#NUMBER. Unlike other data directories, it is deleted with its stack.
func (s *stackRun) isPreviewData(vol state.Volume) bool {
	isData := vol.Kind == manifest.MountData || vol.Kind == manifest.MountContent
	isRemovable := vol.Own && strings.HasPrefix(path.Clean(vol.Name), s.name+"/")
	_, isPreview := state.ParentSource(s.entry.Value.Source)
	return isPreview && (isData && isRemovable || vol.Kind.IsWorkCopy())
}

// hasPendingSibling reports whether another stack of the source has not applied its wanted release.
// That release may need the data.
func (s *stackRun) hasPendingSibling() bool {
	for name, e := range s.v.Stacks.All() {
		st := e.Value
		sibling := name != s.name && st.Source == s.entry.Value.Source
		behind := st.Wanted.Decision != state.DecisionAccepted || st.Applied == nil ||
			st.Applied.Release != st.Wanted.Release
		if sibling && !st.Removing && !st.Wanted.Removal() && behind {
			return true
		}
	}
	return false
}

// releaseServiceVolumes releases the volumes of a pruned service.
func (s *stackRun) releaseServiceVolumes(name string, why state.Reason) state.Item {
	src, _ := s.v.Sources.Get(s.entry.Value.Source)
	return s.releaseVolumes(name, s.release, volumes.ArePruned(s.release, src.Value.PruneVolumes), why)
}

// ReasonRemovalCanceled is given when a revision uses a volume again before its deletion has begun.
const ReasonRemovalCanceled = "volume.removal-canceled"

// cancelVolumeRemovals keeps the volumes that the stack uses again, as after a revert. It reports
// whether there were any; the next plan then decides the services.
func (s *stackRun) cancelVolumeRemovals() (canceled bool) {
	if s.v.Records.Len() == 0 {
		return false
	}
	for _, c := range s.ix.volumeIndex().Removing() {
		e, _ := s.v.Volumes.Get(c.Name)
		request, awaited := state.FinalSnapshots.Get(s.v, c.Name)
		if !awaited || s.changedVolumes[c.Name] || len(data.StackServicesUsing(s.v, &s.next, e.Value)) == 0 {
			continue
		}
		vol := e.Value
		vol.Removing, vol.Stuck, vol.Orphan = nil, nil, vol.Stack != s.name
		s.changedVolumes[c.Name], canceled = true, true
		s.plan.Items = append(s.plan.Items,
			state.Item{state.Put(c.Name, e.Version, vol), state.FinalSnapshots.Delete(c.Name, request.Version)})
		s.plan.WakeAt(s.name, s.now.Log)
		s.addStep(plan.Step{
			Action: plan.ActUpdate,
			Cause:  plan.CauseRevision,
			Volume: vol.Name,
			Node:   vol.Node,
			Reason: plan.Reasonf(ReasonRemovalCanceled, "volume %s is kept, because Git uses it again", vol.Name),
		})
	}
	return canceled
}

// pendingVolumeRemoval returns a reason if one of the slot's volumes is still being deleted.
func (s *stackRun) pendingVolumeRemoval(target *manifest.Service, slot int) state.Reason {
	for _, c := range s.ix.volumeIndex().Removing() {
		e, _ := s.v.Volumes.Get(c.Name)
		vol := e.Value
		if data.IsRejectedCopy(s.v, vol) || s.dry != nil && data.AwaitsFinalSnapshot(s.v, c.Name) {
			continue
		}
		isOfSlot := vol.Kind != manifest.MountAnonymous || vol.Slot == slot || data.Borrows(target, vol)
		if isOfSlot && data.UsesCopy(s.v, s.name, target, vol) {
			return plan.Reasonf(catalog.TaskUnplaced, "volume %s on %s is being deleted, and the task starts afterwards", vol.Name, vol.Node).
				Advise("run `gitopsctl volume forget %s` to stop waiting", manifest.ShellWord(vol.Name))
		}
	}
	return state.Reason{}
}
