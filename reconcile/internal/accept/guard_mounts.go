package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds a revision that gives data a second writer, a replica no data, or a read-only mount no files.

// Reasons why a change to the mounts of a deployed service needs approval.
const (
	ReasonSecondWriter  = "data.second-writer"
	ReasonSourceMissing = "data.source-missing"
)

// findInUpdates collects the container paths that find returns for the deployed services of the revision.
func (a *acceptance) findInUpdates(find func(old, next data.User) []string) (found []string) {
	if _, isPreview := state.ParentSource(a.in.Source); isPreview {
		return nil
	}
	for i := range a.in.Bundle.Stacks {
		next := &a.in.Bundle.Stacks[i]
		if a.in.Unchanged[next.Name] || a.in.Reviews[next.Name].Deny || a.checkStackOwner(next.Name).ID != "" {
			continue
		}
		for k := range next.Services {
			spec := &next.Services[k]
			user := data.User{Stack: next.Name, Declarations: next, Spec: spec}
			for _, old := range a.revision.Predecessors(user) {
				for _, target := range find(old, user) {
					if !a.wasAccepted(next) {
						found = append(found, target+" in "+state.ServiceKey(next.Name, spec.Name))
					}
				}
			}
		}
	}
	return found
}

// checkSecondWriters reports whether the revision adds replicas on the data of a single one.
func (a *acceptance) checkSecondWriters() (state.Reason, bool) {
	found := a.findInUpdates(func(old, next data.User) (paths []string) {
		if !getsSecondReplica(old.Spec, next.Spec) {
			return nil
		}
		had := data.Stored(a.v, old.Declarations, old.Spec, nil)
		for _, m := range data.Mounts(next.Declarations, next.Spec, nil) {
			if m.Kind.Has(manifest.GuardApproval) && !m.IsPerSlot() && slices.ContainsFunc(had, m.Overlaps) {
				paths = append(paths, m.Target)
			}
		}
		return paths
	})
	return plan.Reasonf(ReasonSecondWriter, "several replicas would write to the data at %s, which corrupts a database: "+
		"set `x-gitops: {shareData: true}` if the program supports that", state.ListSome(found)), len(found) > 0
}

// checkEmptyReplicas reports whether the revision adds replicas with their own, empty volumes beside a single one that has
// data. They share its name, so clients would get that data only some of the time.
func (a *acceptance) checkEmptyReplicas() (state.Reason, bool) {
	found := a.findInUpdates(func(old, next data.User) (names []string) {
		if !getsSecondReplica(old.Spec, next.Spec) || next.Spec.Stateful {
			return nil
		}
		for _, e := range a.v.Volumes.All() {
			vol := &e.Value
			isOwn := vol.Kind == manifest.MountAnonymous && vol.Stack == old.Stack && vol.Service == old.Spec.Name
			if isOwn && vol.Slot <= 1 && !vol.Orphan {
				names = append(names, vol.Name)
			}
		}
		return names
	})
	return plan.Reasonf(ReasonStartsEmpty, "new replicas would answer without the data of the first, because each gets its own "+
		"copy of the volume %s", state.ListSome(found)), len(found) > 0
}

// getsSecondReplica reports whether a single replica becomes several, and does not set shareData.
func getsSecondReplica(old, next *manifest.Service) bool {
	wasSingle := !old.IsGlobal() && data.MaxReplicas(old) == 1
	isScaled := !next.IsGlobal() && data.MaxReplicas(next) > 1
	return wasSingle && isScaled && !next.ShareData && !next.Job()
}

// checkMissingSources reports whether a read-only mount of repository files would become an empty directory.
func (a *acceptance) checkMissingSources() (state.Reason, bool) {
	found := a.findInUpdates(func(old, next data.User) (paths []string) {
		for container, m := range data.LocalMounts(next.Declarations, next.Spec) {
			c := old.Spec.Container(container)
			if container == next.Spec.Main().Name {
				c = old.Spec.Main()
			}
			if m.Kind != manifest.MountData || !m.ReadOnly || c == nil {
				continue
			}
			was := data.MountAt(c, m.Target)
			if was != nil && was.Kind == manifest.MountContent && !was.Seed && !hasWriter(next.Declarations, m) {
				paths = append(paths, m.Source+" for "+m.Target)
			}
		}
		return paths
	})
	return plan.Reasonf(ReasonSourceMissing, "a read-only mount would be empty, because the commit has no files at %s: "+
		"correct the mount's path, or restore the files", state.ListSome(found)), len(found) > 0
}

// hasWriter reports whether a service of the stack can fill a read-only mount.
func hasWriter(stack *manifest.Stack, m manifest.Mount) bool {
	m.ReadOnly = false
	read, _ := data.MountOf(stack, "", m)
	return slices.ContainsFunc(stack.Services, func(s manifest.Service) bool {
		return slices.ContainsFunc(data.Mounts(stack, &s, nil), read.Overlaps)
	})
}
