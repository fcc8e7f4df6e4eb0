package reconcile

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
		switch {
		case s.changedVolumes[key]:
			continue
		case len(users) > 0 && service == "":
			next.Stack, _, _ = strings.Cut(users[0], "/")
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
			s.addStep(Step{
				Action:  ActRemove,
				Cause:   CausePrune,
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
	if s.dry != nil || s.v.Records.Len() == 0 {
		return false
	}
	for _, c := range s.index().volumeIndex().Removing() {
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
		s.addStep(Step{
			Action: ActUpdate,
			Cause:  CauseRevision,
			Volume: vol.Name,
			Node:   vol.Node,
			Reason: plan.Reasonf(ReasonRemovalCanceled, "volume %s is kept, because Git uses it again", vol.Name),
		})
	}
	return canceled
}

// pendingVolumeRemoval returns a reason if one of the slot's volumes is still being deleted.
func (s *stackRun) pendingVolumeRemoval(target *manifest.Service, slot int) state.Reason {
	for _, c := range s.index().volumeIndex().Removing() {
		e, _ := s.v.Volumes.Get(c.Name)
		vol := e.Value
		if data.IsRejectedCopy(s.v, vol) || s.dry != nil && data.AwaitsFinalSnapshot(s.v, c.Name) {
			continue
		}
		if data.UsesVolume(s.name, target, vol) && (vol.Kind != manifest.MountAnonymous || vol.Slot == slot) {
			return plan.Reasonf(ReasonNoPlace, "volume %s on %s is being deleted, and the task starts afterwards", vol.Name, vol.Node).
				Advise("run `gitopsctl volume forget %s` to stop waiting", vol.Name)
		}
	}
	return state.Reason{}
}

// appendVolumeRemovals appends a step for each volume that the pruning step would delete.
func appendVolumeRemovals(out []Step, v *state.View, step Step) []Step {
	st, _ := v.Stacks.Get(step.Stack)
	if st.Value.Applied == nil {
		return out
	}
	rel, _ := v.Releases.Get(st.Value.Applied.Release)
	src, _ := v.Sources.Get(st.Value.Source)
	goes := st.Value.WithVolumes
	if !st.Value.Removing {
		goes = volumes.ArePruned(rel.Value, src.Value.PruneVolumes)
	}
	for _, key := range volumes.LeftBy(v, step.Stack, step.Service) {
		e, _ := v.Volumes.Get(key)
		// listed for another service
		told := slices.ContainsFunc(out, func(s Step) bool {
			return s.Volume == e.Value.Name && s.Node == e.Value.Node
		})
		if !goes || told || volumes.IsClaimed(v, e.Value) || !volumes.IsPrunable(v, rel.Value, e.Value) || isUsedAfterRollout(v, rel.Value, e.Value) {
			continue
		}
		one := step
		one.Volume, one.Node = e.Value.Name, e.Value.Node
		one.Reason.Message = "with its data: " + step.Reason.Message
		out = append(out, one)
	}
	return out
}

// isUsedAfterRollout reports whether a service still uses a volume once its stack has deployed a release. Pruning
// waits for that, so the versions that the release replaces do not protect the volume.
func isUsedAfterRollout(v *state.View, rel state.Release, vol state.Volume) bool {
	return slices.ContainsFunc(data.ServicesUsing(v, vol), func(user string) bool {
		name, isOwn := strings.CutPrefix(user, vol.Stack+"/")
		next := v.Specs.Ref(rel.Services[name])
		return !isOwn || next == nil || next.Value.Service.Partition > 0 ||
			data.UsesVolume(vol.Stack, &next.Value.Service, vol)
	})
}

// lostVolumes lists the volumes that the revision would delete, and counts the source's prunable
// volumes.
func (a *acceptance) lostVolumes(gone []string) (lost []string, of int) {
	for key, vol := range a.v.Volumes.All() {
		st, ok := a.v.Stacks.Get(vol.Value.Stack)
		if !ok || st.Value.Source != a.in.Source || st.Value.Removing || st.Value.Applied == nil {
			continue
		}
		rel, _ := a.v.Releases.Get(st.Value.Applied.Release)
		if !volumes.IsPrunable(a.v, rel.Value, vol.Value) {
			continue
		}
		of++
		next := rel.Value
		kept := a.revision.Rendered(vol.Value.Stack)
		switch {
		case slices.ContainsFunc(a.in.Bundle.Stacks, func(s manifest.Stack) bool { return volumes.HasClaim(a.v, &s, vol.Value) }):
			continue
		case slices.Contains(gone, vol.Value.Stack):
		case kept == nil || kept.PruneOff || !a.dropsVolume(vol.Value, kept, rel.Value):
			continue
		default:
			next.Stack = *kept
		}
		if volumes.ArePruned(next, a.in.Bundle.Settings.PruneVolumes) && !a.isKeptByAnotherStack(vol.Value, gone) {
			lost = append(lost, key)
		}
	}
	return lost, of
}

// isKeptByAnotherStack reports whether a stack other than a volume's own uses it after the revision.
func (a *acceptance) isKeptByAnotherStack(vol state.Volume, gone []string) bool {
	for i := range a.in.Bundle.Stacks {
		stack := &a.in.Bundle.Stacks[i]
		usesVolume := func(svc manifest.Service) bool { return data.UsesVolume(stack.Name, &svc, vol) }
		if stack.Name != vol.Stack && slices.ContainsFunc(stack.Services, usesVolume) {
			return true
		}
	}
	return slices.ContainsFunc(data.ServicesUsing(a.v, vol), func(user string) bool {
		stack, _, _ := strings.Cut(user, "/")
		next := a.revision.Rendered(stack)
		keepsItsServices := next == nil && !slices.Contains(gone, stack) || next != nil && next.PruneOff
		return stack != vol.Stack && keepsItsServices
	})
}

// dropsVolume reports whether only services that the revision removes use the volume.
func (a *acceptance) dropsVolume(vol state.Volume, next *manifest.Stack, rel state.Release) bool {
	usedIt := func(name string) bool { return data.UsesVolume(next.Name, a.v.ServiceSpec(rel.Services[name]), vol) }
	usesIt := func(svc manifest.Service) bool { return data.UsesVolume(next.Name, &svc, vol) }
	return slices.ContainsFunc(change.Dropped(&rel, next), usedIt) && !slices.ContainsFunc(next.Services, usesIt)
}

// volumeOwner is the stack that a named volume belongs to. own is false if every stack declares it
// as external.
type volumeOwner struct {
	stack, source string
	own           bool
}

// checkVolumeOwners returns a reason if a stack names a volume of another source. Stacks of one
// source may share volumes, and all sources may share external ones.
func (a *acceptance) checkVolumeOwners(spec *manifest.Stack) *state.Reason {
	if a.owners == nil && len(spec.Volumes) > 0 {
		a.owners = volumeOwners(a.v)
	}
	for _, vol := range spec.Volumes {
		if h, ok := a.owners[vol.Name]; ok && h.source != a.in.Source && (h.own || vol.Own()) {
			return &state.Reason{
				ID: ReasonVolume,
				Message: fmt.Sprintf("volume %s belongs to stack %s of source %s: rename one of the volumes, "+
					"or keep both stacks in one source", vol.Name, h.stack, h.source),
			}
		}
	}
	return nil
}

// volumeOwners finds the owner of each named volume: the stack that created its data, else one that
// declares it, else one that refers to it.
func volumeOwners(v *state.View) map[string]volumeOwner {
	out := map[string]volumeOwner{}
	add := func(volume, stack string, own bool) {
		st, ok := v.Stacks.Get(stack)
		if _, known := out[volume]; ok && !known && !st.Value.Removing {
			out[volume] = volumeOwner{stack, st.Value.Source, own}
		}
	}
	for _, vol := range v.Volumes.All() {
		if vol.Value.Kind == manifest.MountVolume && vol.Value.Own {
			add(vol.Value.Name, vol.Value.Stack, true)
		}
	}
	for _, own := range []bool{true, false} {
		for name, st := range v.Stacks.All() {
			if st.Value.Applied == nil {
				continue
			}
			rel, _ := v.Releases.Get(st.Value.Applied.Release)
			for _, vol := range rel.Value.Stack.Volumes {
				if vol.Own() == own {
					add(vol.Name, name, own)
				}
			}
		}
	}
	return out
}
