package accept

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds a stack whose service would run the same program on the same data as another, as after a copy.

// writer is a mount of data in a service that is not a job.
type writer struct {
	data.User
	mount data.Mount
	key   data.WriterKey
}

func writersOf(user data.User, mounts []data.Mount) (all []writer) {
	for _, m := range mounts {
		if m.IsCommon() && !user.Spec.Job() {
			all = append(all, writer{user, m, data.WriterKeyOf(user.Spec, m)})
		}
	}
	return all
}

// writerIndex has the writers of the cluster before and after the revision.
type writerIndex struct {
	deployed map[string][]writer         // by data
	rendered map[data.WriterKey][]writer // without those that are scaled to 0
}

func (a *acceptance) indexWriters() *writerIndex {
	index := &writerIndex{map[string][]writer{}, map[data.WriterKey][]writer{}}
	for _, user := range a.revision.DeployedServices() {
		for _, w := range writersOf(user, data.Stored(a.v, user.Declarations, user.Spec, nil)) {
			index.deployed[w.key.Data] = append(index.deployed[w.key.Data], w)
		}
	}
	for i := range a.in.Bundle.Stacks {
		if next := &a.in.Bundle.Stacks[i]; !a.in.Reviews[next.Name].Deny {
			for _, w := range renderedWriters(next) {
				index.rendered[w.key] = append(index.rendered[w.key], w)
			}
		}
	}
	return index
}

func renderedWriters(next *manifest.Stack) (all []writer) {
	for _, user := range data.UsersOf(next) {
		if hasTasks(user.Spec) {
			all = append(all, writersOf(user, data.Mounts(next, user.Spec, nil))...)
		}
	}
	return all
}

func hasTasks(spec *manifest.Service) bool { return spec.IsGlobal() || data.MaxReplicas(spec) > 0 }

// checkCopiedWriters holds each stack that adds such a service. It also records the heirs of data that changes stacks.
func (a *acceptance) checkCopiedWriters() []hold {
	const format = "a second service would run the same program on the same data (%s), which corrupts a database: " +
		"give each its own data, or " + shareDataAdvice
	var index *writerIndex
	a.heirs = map[string][]string{}
	return a.holdEach(catalog.DataSecondWriter, format, func(next *manifest.Stack, found *findings) {
		for _, w := range renderedWriters(next) {
			if index == nil {
				index = a.indexWriters()
			}
			if w.Spec.ShareData || !a.isNewBesideSingle(w, index) {
				continue
			}
			if rival := a.findRival(w, index); rival != "" {
				found.add(fmt.Sprintf("%s at %s, beside %s", w.Key(), w.mount.Target, rival), "")
			}
		}
	})
}

// isNewBesideSingle reports whether a writer is new to data that its program has used with at most one task.
func (a *acceptance) isNewBesideSingle(w writer, index *writerIndex) bool {
	tasks := 0
	isKnownProgram := false
	usesData := map[string]bool{} // by service
	for _, old := range index.deployed[w.key.Data] {
		isOfOtherMachine := old.Key() != w.Key() && !w.mount.Remote && !a.canShareNode(w.Spec, old.Spec)
		if isOfOtherMachine {
			continue
		}
		usesData[old.Key()] = true
		if old.key != w.key {
			continue
		}
		if old.Key() == w.Key() && hasTasks(old.Spec) {
			return false
		}
		isKnownProgram = true
		tasks += data.MaxReplicas(old.Spec)
	}
	if isKnownProgram {
		return tasks <= 1
	}
	// The commit may also change the image or command of the original.
	isOriginal := func(other writer) bool { return usesData[other.Key()] }
	return !isOriginal(w) && slices.ContainsFunc(index.rendered[w.key], isOriginal)
}

// findRival describes another service that would write like w, or returns "".
func (a *acceptance) findRival(w writer, index *writerIndex) string {
	isRival := func(other writer) bool {
		mayRunTogether := hasTasks(other.Spec) && (w.mount.Remote || a.canShareNode(w.Spec, other.Spec))
		return other.key == w.key && other.Key() != w.Key() && !other.Spec.ShareData && mayRunTogether
	}
	if at := slices.IndexFunc(index.rendered[w.key], isRival); at >= 0 {
		return index.rendered[w.key][at].Key()
	}
	for _, old := range index.deployed[w.key.Data] {
		switch {
		case old.Stack == w.Stack || !isRival(old):
		case a.v.Stacks.Ref(old.Stack).Value.Source != a.in.Source:
			return old.Key() + " of another source"
		case a.keepsAppliedRelease(old.Stack):
			return old.Key() + ", whose stack does not follow this revision"
		default:
			a.heirs[old.Stack] = append(a.heirs[old.Stack], w.Stack)
		}
	}
	return ""
}

// keepsAppliedRelease reports whether a stack that stays in Git is broken, blocked, pinned or suspended. For a stack that
// has left Git, Decide keeps the new writer waiting.
func (a *acceptance) keepsAppliedRelease(name string) bool {
	if _, isUnlisted := slices.BinarySearch(a.revision.UnlistedStacks(), name); isUnlisted {
		return false
	}
	next := a.revision.Rendered(name)
	if next == nil || a.in.Reviews[name].Deny {
		return true
	}
	old := a.v.Stacks.Ref(name).Value
	w := state.Wanted{Release: manifest.Hash(ReleaseOf(next))}
	w.Trigger = a.triggerOf(&old, next, w.Release)
	if a.findBlocker(&old, next, w) != nil {
		return true
	}
	if deployment.WentBack(old) { // any change in Git ends this pin
		old.Pinned = nil
	}
	return deployment.FreezeReason(old, next) != nil
}

// canShareNode reports whether the listings and constraints of two services allow a common node.
func (a *acceptance) canShareNode(one, other *manifest.Service) bool {
	if !manifest.CanSee(one.Node, other.Node, false) {
		return false
	}
	if len(one.Placement.Constraints) == 0 || slices.Equal(one.Placement.Constraints, other.Placement.Constraints) {
		return true
	}
	cache := nodes.NewCache(a.v)
	return slices.ContainsFunc(cache.MatchingNodes(one), func(node string) bool { return cache.MeetsConstraints(other, node) })
}

// followEjections keeps an ejected stack stopped under its new name. `git mv` gives its host paths new names too, and
// Docker goes on writing there.
func (a *acceptance) followEjections() {
	followed := map[string]bool{}
	for _, name := range a.gone {
		old := &a.v.Stacks.Ref(name).Value
		for key, e := range state.Holds.Below(a.v, name+"/") {
			if len(e.Value.Writers) == 0 || old.Applied == nil {
				continue
			}
			ejected, _ := a.v.Rendered(old.Applied.Release)
			isEjected := func(next manifest.Service) bool {
				return slices.ContainsFunc(ejected.Services, func(s manifest.Service) bool {
					return data.ProgramOf(s.Main()) == data.ProgramOf(next.Main())
				})
			}
			for _, newName := range a.revision.NewNames(old) {
				next := a.revision.Rendered(newName)
				isDue := next != nil && len(a.holds[newName]) == 0 && !a.wasAccepted(next) && !a.v.IsEjected(newName)
				if isDue && !followed[newName] && slices.ContainsFunc(next.Services, isEjected) {
					followed[newName] = true
					a.plan.Items = append(a.plan.Items, state.Item{state.Holds.Set(newName+key[len(name):], e.Value)})
				}
			}
		}
	}
}
