package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds a stack that gives data a second writer, or a replica no data.

// holdUpdates is holdEach for the container paths that find returns for a service and its predecessor.
func (a *acceptance) holdUpdates(id, format string, find func(old, next data.User) []string) []hold {
	return a.holdEach(id, format, func(next *manifest.Stack, found *findings) {
		for _, user := range data.UsersOf(next) {
			for _, old := range a.revision.Predecessors(user) {
				for _, target := range find(old, user) {
					found.add(target+" in "+user.Key(), old.Stack)
				}
			}
		}
	})
}

const shareDataAdvice = "set `x-gitops: {shareData: true}` if the program supports that"

// checkSecondReplicas holds each stack that adds replicas on the data of a single one.
func (a *acceptance) checkSecondReplicas() []hold {
	const format = "several replicas would write to the data at %s, which corrupts a database: " + shareDataAdvice
	return a.holdUpdates(catalog.DataSecondWriter, format, func(old, next data.User) (paths []string) {
		isScaled := data.MaxReplicas(next.Spec) > 1 && !next.Spec.IsGlobal()
		if !isScaled && !next.Spec.IsGlobal() || !a.mayGetSecondReplica(old, next.Spec) {
			return nil
		}
		had := data.Stored(a.v, old.Declarations, old.Spec, nil)
		for _, m := range data.Mounts(next.Declarations, next.Spec, nil) {
			hasSeveralWriters := isScaled || m.Remote // each node has its own local data
			if hasSeveralWriters && m.IsCommon() && slices.ContainsFunc(had, m.Overlaps) {
				paths = append(paths, m.Target)
			}
		}
		return paths
	})
}

// checkEmptyReplicas holds each stack that adds replicas with their own, empty volumes beside a single one that has
// data. They share its name, so clients would get that data only some of the time.
func (a *acceptance) checkEmptyReplicas() []hold {
	const format = "a second replica would start with an empty volume, and its clients would not see the existing data (%s)"
	return a.holdUpdates(catalog.DataStartsEmpty, format, func(old, next data.User) (names []string) {
		isScaled := data.MaxReplicas(next.Spec) > 1 && !next.Spec.IsGlobal()
		if !isScaled || next.Spec.Stateful || !a.mayGetSecondReplica(old, next.Spec) {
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
}

// mayGetSecondReplica reports whether nothing shows that a service works with several replicas: it does not set
// shareData, and did not have them when it last ran.
func (a *acceptance) mayGetSecondReplica(old data.User, next *manifest.Service) bool {
	if next.ShareData || next.Job() || old.Spec.IsGlobal() {
		return false
	}
	replicas := data.MaxReplicas(old.Spec)
	for _, o := range a.v.Stacks.Ref(old.Stack).Value.History {
		if replicas > 0 {
			break
		}
		release, _ := a.v.Releases.Get(o.Release)
		if spec := a.v.FindSpec(release.Value.Services[old.Spec.Name]); spec != nil && o.Kind == state.Deployed {
			replicas = data.MaxReplicas(spec)
		}
	}
	return replicas <= 1
}
