package workflow

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file plans a relocation: the move that follows Git after a stack was listed for another node, or a constraint
// was changed. It takes all the data of the services that leave, including their own writable host paths. The originals
// of those stay on the disk, and get a record that keeps services from starting on them.

// leavingStack returns the stack of a service that uses a volume and has to leave its node, or "".
func leavingStack(v *state.View, vol state.Volume) string {
	for _, key := range coverage.UsersOf(v, vol) {
		stack, _, _ := strings.Cut(key, "/")
		staysBehind := vol.Kind == manifest.MountBind && data.StaysBehind(v, stack, vol)
		if coverage.IsLeaving(v, key, vol.Node) && !staysBehind {
			return stack
		}
	}
	return ""
}

// leavingVolumes returns the volumes that the leaving services of a stack take from a node, and those tied to them.
func leavingVolumes(v *state.View, stack, node string) (group []state.Volume) {
	tiedBy := func(vol state.Volume) []string {
		if data.StaysBehind(v, stack, vol) {
			return nil
		}
		return slices.DeleteFunc(coverage.UsersOf(v, vol), func(key string) bool {
			isOfOtherStack := vol.Kind == manifest.MountBind && !strings.HasPrefix(key, stack+"/")
			return isOfOtherStack || coverage.HostPathOf(v, vol) != "" && hostPathChange(v, key, vol).New == ""
		})
	}
	for _, e := range v.Volumes.Below(node + "/") {
		leaves := func(key string) bool { return strings.HasPrefix(key, stack+"/") && coverage.IsLeaving(v, key, node) }
		if slices.Contains(group, e.Value) || !slices.ContainsFunc(tiedBy(e.Value), leaves) {
			continue
		}
		for _, vol := range groupBy(v, e.Value, tiedBy) {
			if !slices.Contains(group, vol) && !coverage.IsMountedReadOnly(v, vol) {
				group = append(group, vol)
			}
		}
	}
	return group
}

// hostPathChange returns the old and the new path of a volume that a service writes. It is zero if the service's next
// version does not mount it.
func hostPathChange(v *state.View, service string, vol state.Volume) machine.PathChange {
	for _, change := range machine.PathChanges(v, service) {
		if change.Key != "" && vol.Node+"/"+change.Key == volumes.Key(vol) {
			return change
		}
	}
	if next := coverage.AppliedSpec(v, service); next != nil && data.UsesCopy(v, vol.Stack, next, vol) { // it only reads it
		host := coverage.HostPathOf(v, vol)
		return machine.PathChange{Old: host, New: host}
	}
	return machine.PathChange{}
}

func planRelocation(v *state.View, now plan.Now, name string, first state.Volume, to string) (volumes.Operation, error) {
	stack, _ := coverage.Applied(v, name)
	op := volumes.Operation{Kind: volumes.Move, Trigger: volumes.Manual, Stack: name, Release: stack.Applied.Release}
	for _, vol := range leavingVolumes(v, name, first.Node) {
		_, rel := coverage.Applied(v, vol.Stack)
		switch {
		case coverage.HostPathOf(v, vol) != "":
			if err := addHostPath(v, &op, stack, vol); err != nil {
				return op, err
			}
		case volumes.IsPortable(&rel.Stack, vol):
			addManaged(v, &op, vol)
		default:
			return op, refuse.Invalidf("volume %s cannot move: gitopsd does not manage %s", first.Name, vol.Name)
		}
	}
	if len(op.Parts) == 0 {
		return op, refuse.Invalidf("volume %s cannot move: the next version of %s does not mount it", first.Name, name)
	}
	skipNested(&op)
	op.Warning = describeReaders(v, &op)
	return completeMove(v, now, op, first, to)
}

// addHostPath adds a part for a host path, with the service whose mount of it policy has allowed.
func addHostPath(v *state.View, op *volumes.Operation, stack *state.Stack, vol state.Volume) error {
	part := volumes.Part{Node: vol.Node}
	part.Source = stack.Source
	for _, key := range coverage.UsersOf(v, vol) {
		change := hostPathChange(v, key, vol)
		service, isOwn := strings.CutPrefix(key, stack.Name+"/")
		switch {
		case !isOwn || change.Key == "":
		case part.Service == "":
			part.Service = service
			part.Add(vol, change.Old)
			part.Destinations = map[string]string{vol.Name: change.New}
		case part.Destinations[vol.Name] != change.New:
			return refuse.Conflictf("%s cannot move: %s would find it in %s, and %s in %s; give both the same path",
				change.Old, part.Service, part.Destinations[vol.Name], service, change.New)
		}
	}
	if part.Service != "" { // otherwise the stack only reads it
		op.Parts = append(op.Parts, part)
	}
	return nil
}

// skipNested marks the host paths that arrive as a part of another one. Only their records move.
func skipNested(op *volumes.Operation) {
	for i := range op.Parts {
		inner := &op.Parts[i]
		for _, outer := range op.Parts {
			rel, isInside := volumes.PathInside(inner.Origin(), outer.Origin())
			if outer.Destinations != nil && isInside && path.Join(outer.Destination(), rel) == inner.Destination() {
				inner.InPlace = true
			}
		}
	}
}

// markSuperseded returns the changes that mark the originals of a move's host paths, and unmark their destinations.
func markSuperseded(v *state.View, op *volumes.Operation) (item state.Item) {
	for _, part := range op.Parts {
		if part.Destinations == nil {
			continue
		}
		original := state.Volume{Kind: manifest.VolumeSuperseded, Name: part.Origin(), Node: part.Node, Orphan: true}
		item = append(item, state.Set(volumes.Key(original), original))
		key := state.VolumeKey(op.To, manifest.VolumeSuperseded, part.Destination())
		if e := v.Volumes.Ref(key); e != nil {
			item = append(item, state.Delete[state.Volume](key, e.Version))
		}
	}
	return item
}

// noteReplaced marks the host paths whose move leaves no old data to discard. Only an outdated original on the
// destination is set aside.
func noteReplaced(v *state.View, op *volumes.Operation) {
	for i := range op.Parts {
		if part := &op.Parts[i]; part.Destinations != nil {
			part.Snapshot.ReplacesNothing = !IsSuperseded(v, op.To, part.Destination())
		}
	}
}

// IsSuperseded reports whether a host path on a node is the outdated original of a move.
func IsSuperseded(v *state.View, node, name string) bool {
	return v.Volumes.Has(state.VolumeKey(node, manifest.VolumeSuperseded, name))
}

// neededPaths returns [volumes.Operation.Needs].
func neededPaths(v *state.View, op *volumes.Operation) map[string]string {
	services := state.Keys(specsOf(v, op))
	if _, rel := coverage.Applied(v, op.Stack); op.Release != "" {
		for _, name := range rel.Names() {
			if key := state.ServiceKey(op.Stack, name); coverage.IsLeaving(v, key, op.Parts[0].Node) {
				services = append(services, key)
			}
		}
	}
	var needs map[string]string
	for _, key := range services {
		for _, change := range machine.PathChanges(v, key) {
			if bringsPath(op, change) {
				continue
			}
			if needs == nil {
				needs = map[string]string{}
			}
			needs[change.New] = change.Old
		}
	}
	return needs
}

// bringsPath reports whether a move copies a host path, or something in it or around it.
func bringsPath(op *volumes.Operation, change machine.PathChange) bool {
	isMoved := func(vol state.Volume) bool { return vol.Node+"/"+change.Key == volumes.Key(vol) }
	return slices.ContainsFunc(op.Parts, func(p volumes.Part) bool {
		host := cmp.Or(p.Destination(), p.DataRoot)
		isRelated := manifest.IsWithin(change.New, host) || manifest.IsWithin(host, change.New)
		return host != "" && isRelated || slices.ContainsFunc(p.Volumes, isMoved)
	})
}

// describeReaders names the services of other stacks that will see only the outdated originals, such as a backup.
func describeReaders(v *state.View, op *volumes.Operation) string {
	readers := map[string]bool{}
	for _, e := range v.Tasks.All() {
		t := &e.Value
		if t.Stack == op.Stack || t.Node != op.Parts[0].Node || t.Desired == state.DesiredStop {
			continue
		}
		for _, m := range coverage.MountsOf(v.ServiceSpec(t.Spec)) {
			sees := func(p volumes.Part) bool {
				return p.Destinations != nil && (manifest.IsWithin(p.Origin(), m.Source) || manifest.IsWithin(m.Source, p.Origin()))
			}
			if m.Kind == manifest.MountBind && !data.IsSystem(m.Source) && slices.ContainsFunc(op.Parts, sees) {
				readers[t.Key()] = true
			}
		}
	}
	if len(readers) == 0 {
		return ""
	}
	return "these services stay on " + volumes.NodeName(v, op.Parts[0].Node) + ", and see only the outdated original: " +
		state.ListSome(state.Keys(readers))
}
