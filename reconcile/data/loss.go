package data

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the paths where a service would start empty although it had data.

// EmptyStart is a path in a container that would lose its data.
type EmptyStart struct {
	Stack, Service string
	From           string // the stack that had the service
	Target         string
	Data           state.Volume // what was there
	Pruned         bool         // the data has been deleted, rather than left behind
	Change         MountChange  // zero if no look at the disk could make it harmless
	Found          MountFinding // the result of that look, if the caller has one
	// OnlyIfNewer marks a change that is harmless unless the old path has newer files than the new one.
	OnlyIfNewer bool
	setAside    string // the ID of the copy of pruned data
	isPod       bool
}

// GetsHostPath reports whether a host path takes the place of the data.
func (e EmptyStart) GetsHostPath() bool { return e.Change.HostPath != "" && !e.Change.IsNewPGDATA }

// Describe names the path and the fate of its data. deleted lists the volumes that the same revision prunes.
func (e EmptyStart) Describe(deleted []string) string {
	fate := "its data stays in " + e.Data.Name
	if e.Pruned {
		fate = e.Data.Name + " was deleted by pruning"
		if e.setAside != "" {
			fate += ", but `gitopsctl volume recover " + e.setAside + "` brings it back"
		}
	} else if slices.Contains(deleted, CopyKey(e.Data)) {
		fate = "pruning deletes " + e.Data.Name
	}
	switch {
	case e.Found.NewerFile != "":
		fate = fmt.Sprintf("it uses %s, where %q is newer than the files in %s; %s",
			e.Found.InUse, path.Base(e.Found.NewerFile), e.Change.HostPath, e.adviseCopy())
	case e.Found.KeepsFiles && e.Found.IsRunning:
		fate = fmt.Sprintf("it still uses %s, so the copy may lack its last writes; %s", e.Found.InUse, e.adviseCopy())
	case e.Found.IsUnanswered && e.GetsHostPath():
		fate = fmt.Sprintf("its node has not compared %s with %s in time; approve if the copy is complete",
			e.Data.Name, e.Change.HostPath)
	case e.Data.Kind == manifest.MountBind && e.GetsHostPath():
		fate = "the files of " + e.Data.Name + " were not found in " + e.Change.HostPath + "; move them there and run `gitopsctl sync`"
	case e.Found.InUse != "" && e.GetsHostPath() && !slices.Contains(deleted, CopyKey(e.Data)):
		fate = "the files of " + e.Found.InUse + " were not found in " + e.Change.HostPath + "; " + e.adviseCopy()
	case e.From == "" || e.From == e.Stack, e.Data.Kind == manifest.MountBind:
	case e.Data.Kind == manifest.MountVolume && e.isPod: // a claim's volume is named NAMESPACE_CLAIM
		namespace, _, _ := strings.Cut(e.Data.Name, "_")
		fate += "; to keep it, set `namespace: " + namespace + "` in the metadata of the claim and its workload"
	case e.Data.Kind == manifest.MountVolume:
		fate += "; to keep it, declare the volume with `name: " + e.Data.Name + "`"
	default:
		fate += "; to keep it, leave the service in stack " + e.From
	}
	return fmt.Sprintf("%s at %s (%s)", state.ServiceKey(e.Stack, e.Service), e.Target, fate)
}

// adviseCopy says how the data gets to its new host path. A mix with older files would corrupt a database.
func (e EmptyStart) adviseCopy() string {
	return fmt.Sprintf("stop %s, replace %s with a copy of it from `cp -a`, run `gitopsctl sync`, and start %s",
		e.From, e.Change.HostPath, e.Stack)
}

// NewlyAbandoned lists the paths where the running spec has written data that the next one would not find. The running
// spec differs from the applied one after a rollback and while an update waits.
// What the applied spec abandons in the same way has been approved, but the running spec may have written there since.
func (l *Locator) NewlyAbandoned(stack *state.Stack, applied, next User) []EmptyStart {
	svc, _ := l.v.Services.Get(applied.Key())
	spec := l.v.FindSpec(svc.Value.Target)
	if spec == nil || svc.Value.Target == l.v.AppliedRelease(stack).Services[spec.Name] {
		return l.abandonedData(applied, next)
	}
	running := User{stack.Name, &l.v.ReleaseOf(stack, spec.Name, svc.Value.Target).Stack, spec}
	approved := l.abandonedData(running, applied)
	starts := l.abandonedData(running, next)
	for i, e := range starts {
		if slices.ContainsFunc(approved, func(o EmptyStart) bool { return o.Target == e.Target && !o.OnlyIfNewer }) {
			starts[i].OnlyIfNewer = true
		}
	}
	return starts
}

// abandonedData lists the paths where the old spec has written data that the next one would not find.
func (l *Locator) abandonedData(old, next User) (out []EmptyStart) {
	imageVolumes := ImageVolumes(l.v, old.Key())
	for i := range old.Spec.Containers {
		was := &old.Spec.Containers[i]
		now := next.Spec.Container(was.Name)
		if was == old.Spec.Main() {
			now = next.Spec.Main()
		}
		if now == nil {
			continue
		}
		for _, m := range l.writtenMounts(old, was) {
			if l.followsToOtherNode(old, next, now, m) {
				continue
			}
			isDeclared := m.Kind == manifest.MountAnonymous || slices.Contains(imageVolumes[was.Name], m.Target)
			paths := l.emptiedPaths(old, next, was, now, m.Mount, isDeclared)
			postgres, rabbit := movedPostgresData(old, next, was, now, m.Mount), l.movedRabbitData(old, next, m.Mount)
			canLook := len(postgres)+len(rabbit) == 0
			if m.data.Node != "" && l.leavesCopies(old.Spec, next.Spec, m.data) {
				paths, canLook = []string{m.Target}, false
			} else if len(paths) == 0 {
				paths = slices.Concat(postgres, rabbit)
				canLook = len(postgres) > 0 && *cmp.Or(CoveringMount(now, postgres[0]), &manifest.Mount{}) == m.Mount
			}
			newPath := now.HostPathAt(m.Target)
			isSwitch := len(paths) == 0 && newPath != "" && newPath != was.HostPathAt(m.Target) // to data that exists
			if isSwitch {
				paths = []string{m.Target}
				canLook = true
			}
			for _, target := range paths {
				start := EmptyStart{
					Stack: next.Stack, Service: next.Spec.Name, From: old.Stack, Target: target, Data: m.data,
					OnlyIfNewer: isSwitch, isPod: next.Spec.IsPod(),
				}
				if canLook {
					start.Change = describeChange(next, now, m, target)
					start.Change.IsNewPGDATA = len(postgres) > 0
				}
				out = append(out, start)
			}
		}
	}
	return out
}

// followsToOtherNode reports whether a service has to leave the node of a host path, and has a host path at the same
// target on its next one. It does not start there before its files have arrived.
func (l *Locator) followsToOtherNode(old, next User, now *manifest.Container, m writtenMount) bool {
	replacement := MountAt(now, m.Target)
	if replacement == nil || old.Key() != next.Key() || old.Spec.IsGlobal() || next.Spec.IsGlobal() {
		return false
	}
	isHostPath := old.Declarations.HostPathOf(m.Kind, m.Source) != "" &&
		next.Declarations.HostPathOf(replacement.Kind, replacement.Source) != ""
	isSameRecord := m.Kind == manifest.MountBind || m.Source == replacement.Source
	isExcluded := l.v.Nodes.Has(m.data.Node) && !l.nodes.MeetsConstraints(next.Spec, m.data.Node)
	return isHostPath && m.Kind == replacement.Kind && isSameRecord && replacement.Local() && isExcluded
}

// leavesCopies reports whether a global service would start on a node without the data, because it was replicated
// before or because its new constraints exclude all nodes that have a copy. Unlike other slots, its slots do not follow
// their data.
func (l *Locator) leavesCopies(old, next *manifest.Service, data state.Volume) bool {
	if !next.IsGlobal() || old.IsGlobal() && slices.Equal(old.Placement.Constraints, next.Placement.Constraints) {
		return false
	}
	copies := l.copiesOf(HomeKey(data))
	lacksCopy, keepsCopy := false, false
	for node := range l.v.Nodes.All() {
		if l.nodes.MeetsConstraints(next, node) {
			hasCopy := slices.Contains(copies, node)
			lacksCopy, keepsCopy = lacksCopy || !hasCopy, keepsCopy || hasCopy
		}
	}
	return lacksCopy && (!old.IsGlobal() || !keepsCopy)
}

// writtenMount is a writable mount whose data exists.
type writtenMount struct {
	manifest.Mount
	data state.Volume
}

// writtenMounts lists the data that a container can have written, including the volumes of its image.
func (l *Locator) writtenMounts(user User, c *manifest.Container) (out []writtenMount) {
	for _, m := range c.Mounts {
		if m.ReadOnly || m.Shared && !m.Checkout || !user.Declarations.KindOfMount(m).Has(manifest.GuardApproval) {
			continue
		}
		if vol := l.copyOfUser(user, Key(m.VolumeKind(), VolumeName(user.Stack, c.Name, 1, m))); vol != nil {
			out = append(out, writtenMount{m, *vol})
		}
	}
	if svc := l.v.Services.Ref(user.Key()); svc != nil && svc.Value.Stable != "" { // no node records these
		for _, m := range remoteMounts(user, c) {
			out = append(out, writtenMount{m, state.Volume{Kind: m.Kind, Name: m.Source, Stack: user.Stack}})
		}
	}
	if c.ScratchVolumes { // the image's volumes keep nothing, and the names of its claims are no paths
		return out
	}
	prefix := SlotVolumes(user.Stack, c.Name, 1)
	key := Key(manifest.MountAnonymous, prefix)
	for _, node := range l.copiesOf(key) {
		for _, e := range l.v.Volumes.Below(node + "/" + key) {
			m := manifest.Mount{Kind: manifest.MountAnonymous, Target: e.Value.Name[len(prefix)-1:]}
			isListed := slices.ContainsFunc(out, func(o writtenMount) bool { return o.Target == m.Target })
			if !isListed && MountAt(c, m.Target) == nil {
				out = append(out, writtenMount{m, e.Value})
			}
		}
	}
	return out
}

// copyOfUser is writtenCopy without the data of other machines.
func (l *Locator) copyOfUser(user User, key string) *state.Volume {
	if isNamedVolume(key) {
		return l.firstWritten(l.copiesFor(user.Stack, user.Spec, key), key)
	}
	node := ""
	if t := CurrentTask(l.v, state.SlotKey(user.Key(), 1)); t != nil && !user.Spec.IsGlobal() {
		node = t.Node
	} else if e, isKnown := state.Residences.Get(l.v, user.Key()); isKnown {
		node = e.Value.Node
	}
	if !IsHostPath(key) || node == "" {
		return l.writtenCopy(key)
	}
	vol := l.plannedCopy(node, key)
	if other := l.writtenCopy(key); vol == nil && other != nil && other.Stack == user.Stack { // it has moved
		return other
	}
	return vol
}

// emptiedPaths returns the paths at or below an old mount where the next container finds neither that data nor other
// data that is known to exist. isDeclared is set if the image expects its data at that path.
func (l *Locator) emptiedPaths(
	old, next User, was, now *manifest.Container, m manifest.Mount, isDeclared bool,
) (paths []string) {
	directory := resolve(old, was.Name, m, m.Target)
	isSame := func(o manifest.Mount) bool { return resolve(next, now.Name, o, o.Target) == directory }
	// Repository content in place of other data has a check of its own, with the reason data.hidden.
	isContent := func(o manifest.Mount) bool {
		return o.Kind == manifest.MountContent && !o.Seed && !m.Checkout && old.Stack == next.Stack
	}
	hasData := func(o manifest.Mount) bool {
		if o.Kind == manifest.MountAnonymous {
			name := VolumeName(next.Stack, now.Name, 1, o)
			return name != VolumeName(old.Stack, was.Name, 1, m) && len(l.copiesOf(Key(o.Kind, name))) > 0
		}
		key := MountKey(next.Stack, o)
		hasNewRoot := IsPathKind(o.VolumeKind()) && IsPathKind(m.VolumeKind()) &&
			old.Declarations.DataRoot != next.Declarations.DataRoot
		isPersistent := o.Kind != manifest.MountContent || o.Seed || o.Checkout
		servesElsewhere := slices.ContainsFunc(was.Mounts, func(other manifest.Mount) bool { // as when two are swapped
			return other.Target != o.Target && !other.ReadOnly && MountKey(old.Stack, other) == key
		})
		return isPersistent && key != MountKey(old.Stack, m) && !hasNewRoot && !servesElsewhere && l.copyOfUser(old, key) != nil
	}
	replacement := MountAt(now, m.Target)
	if replacement == nil && isDeclared {
		replacement = &manifest.Mount{Kind: manifest.MountAnonymous, Target: m.Target}
		if now.ScratchVolumes {
			replacement.Kind = manifest.MountScratch
		}
	}
	outer := CoveringMount(now, m.Target)
	switch {
	case replacement == nil && outer != nil && resolve(next, now.Name, *outer, m.Target) == directory:
	case replacement == nil && outer != nil && isSame(*outer): // the data has moved up, so the path shows a part of it
		return []string{m.Target}
	case replacement == nil && slices.ContainsFunc(now.Mounts, isSame): // the data has a new path
	case replacement == nil, !isSame(*replacement) && !isContent(*replacement) && !hasData(*replacement):
		return []string{m.Target}
	}
	for _, o := range now.Mounts {
		isNewInside := o.Target != m.Target && IsWithin(o.Target, m.Target) && MountAt(was, o.Target) == nil
		isMoved := isNewInside && resolve(next, now.Name, o, o.Target) != resolve(old, was.Name, m, o.Target)
		if isMoved && o.Local() && o.Kind != manifest.MountBind && !o.Seed && !hasData(o) {
			paths = append(paths, o.Target)
		}
	}
	return paths
}
