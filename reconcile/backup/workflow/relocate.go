package workflow

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file plans a relocation: the move that follows Git after a stack was listed for another node, or a constraint
// was changed. It takes all the data of the services that leave, including their own writable host paths. The originals
// of those stay on the disk, and get a record that keeps services from starting on them.

// appliedSpec returns the spec that the applied release has for a service, or nil.
func appliedSpec(v *state.View, key string) *manifest.Service {
	stack, name, _ := strings.Cut(key, "/")
	_, rel := applied(v, stack)
	return v.FindSpec(rel.Services[name])
}

// isLeaving reports whether the applied release excludes a node for a service.
func isLeaving(v *state.View, key, node string) bool {
	spec := appliedSpec(v, key)
	return spec != nil && !isGlobal(spec) && !nodes.NewCache(v).MeetsConstraints(spec, node)
}

// leavingStack returns the stack of a service that uses a volume and has to leave its node, or "".
func leavingStack(v *state.View, vol state.Volume) string {
	for _, key := range usersOf(v, vol) {
		stack, _, _ := strings.Cut(key, "/")
		staysBehind := vol.Kind == manifest.MountBind && data.StaysBehind(v, stack, vol)
		if isLeaving(v, key, vol.Node) && !staysBehind {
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
		return slices.DeleteFunc(usersOf(v, vol), func(key string) bool {
			isOfOtherStack := vol.Kind == manifest.MountBind && !strings.HasPrefix(key, stack+"/")
			return isOfOtherStack || HostPathOf(v, vol) != "" && hostPathChange(v, key, vol).New == ""
		})
	}
	for _, e := range v.Volumes.Below(node + "/") {
		leaves := func(key string) bool { return strings.HasPrefix(key, stack+"/") && isLeaving(v, key, node) }
		if slices.Contains(group, e.Value) || !slices.ContainsFunc(tiedBy(e.Value), leaves) {
			continue
		}
		for _, vol := range groupBy(v, e.Value, tiedBy) {
			if !slices.Contains(group, vol) && !isMountedReadOnly(v, vol) {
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
		if change.Key != "" && vol.Node+"/"+change.Key == Key(vol) {
			return change
		}
	}
	if next := appliedSpec(v, service); next != nil && data.UsesCopy(v, vol.Stack, next, vol) { // it only reads it
		host := HostPathOf(v, vol)
		return machine.PathChange{Old: host, New: host}
	}
	return machine.PathChange{}
}

func planRelocation(v *state.View, now plan.Now, name string, first state.Volume, to string) (Operation, error) {
	stack, _ := applied(v, name)
	op := Operation{Kind: Move, Trigger: Manual, Stack: name, Release: stack.Applied.Release}
	for _, vol := range leavingVolumes(v, name, first.Node) {
		_, rel := applied(v, vol.Stack)
		switch {
		case HostPathOf(v, vol) != "":
			if err := op.addHostPath(v, stack, vol); err != nil {
				return op, err
			}
		case volumes.IsPortable(&rel.Stack, vol):
			op.addManaged(v, vol)
		default:
			return op, api.Invalidf("volume %s cannot move: gitopsd does not manage %s", first.Name, vol.Name)
		}
	}
	if len(op.Parts) == 0 {
		return op, api.Invalidf("volume %s cannot move: the next version of %s does not mount it", first.Name, name)
	}
	op.skipNested()
	op.Warning = describeReaders(v, &op)
	return completeMove(v, now, op, first, to)
}

// addHostPath adds a part for a host path, with the service whose mount of it policy has allowed.
func (op *Operation) addHostPath(v *state.View, stack *state.Stack, vol state.Volume) error {
	part := Part{Node: vol.Node}
	part.Source = stack.Source
	for _, key := range usersOf(v, vol) {
		change := hostPathChange(v, key, vol)
		service, isOwn := strings.CutPrefix(key, stack.Name+"/")
		switch {
		case !isOwn || change.Key == "":
		case part.Service == "":
			part.Service = service
			part.add(vol, change.Old)
			part.Destinations = map[string]string{vol.Name: change.New}
		case part.Destinations[vol.Name] != change.New:
			return api.Conflictf("%s cannot move: %s would find it in %s, and %s in %s; give both the same path",
				change.Old, part.Service, part.Destinations[vol.Name], service, change.New)
		}
	}
	if part.Service != "" { // otherwise the stack only reads it
		op.Parts = append(op.Parts, part)
	}
	return nil
}

// skipNested marks the host paths that arrive as a part of another one. Only their records move.
func (op *Operation) skipNested() {
	for i := range op.Parts {
		inner := &op.Parts[i]
		for _, outer := range op.Parts {
			rel, isInside := hostpath.Inside(inner.origin(), outer.origin())
			if outer.Destinations != nil && isInside && path.Join(outer.destination(), rel) == inner.destination() {
				inner.InPlace = true
			}
		}
	}
}

// origin and destination return the paths of a part that is a moving host path.
func (p Part) origin() string      { return p.HostPaths[p.Volumes[0].Name] }
func (p Part) destination() string { return p.Destinations[p.Volumes[0].Name] }

// Arrived returns the record that a volume of a move has on the destination.
func (op *Operation) Arrived(vol state.Volume) state.Volume {
	for _, part := range op.Parts {
		if vol.Kind == manifest.MountBind && part.Destinations[vol.Name] != "" {
			vol.Name = part.Destinations[vol.Name]
			break
		}
	}
	vol.Node = op.To
	return vol
}

// takesAlong reports whether a user of a volume follows it. Those of other stacks that read a host path do not.
func (op *Operation) takesAlong(vol state.Volume, service string) bool {
	return op.Release == "" || vol.Kind != manifest.MountBind || strings.HasPrefix(service, op.Stack+"/")
}

// markSuperseded returns the changes that mark the originals of a move's host paths, and unmark their destinations.
func markSuperseded(v *state.View, op *Operation) (item state.Item) {
	for _, part := range op.Parts {
		if part.Destinations == nil {
			continue
		}
		original := state.Volume{Kind: manifest.VolumeSuperseded, Name: part.origin(), Node: part.Node, Orphan: true}
		item = append(item, state.Set(Key(original), original))
		key := state.VolumeKey(op.To, manifest.VolumeSuperseded, part.destination())
		if e := v.Volumes.Ref(key); e != nil {
			item = append(item, state.Delete[state.Volume](key, e.Version))
		}
	}
	return item
}

// noteReplaced marks the host paths whose move leaves no old data to discard. Only an outdated original on the
// destination is set aside.
func (op *Operation) noteReplaced(v *state.View) {
	for i := range op.Parts {
		if part := &op.Parts[i]; part.Destinations != nil {
			part.Snapshot.ReplacesNothing = !IsSuperseded(v, op.To, part.destination())
		}
	}
}

// IsSuperseded reports whether a host path on a node is the outdated original of a move.
func IsSuperseded(v *state.View, node, name string) bool {
	return v.Volumes.Has(state.VolumeKey(node, manifest.VolumeSuperseded, name))
}

// neededPaths returns [Operation.Needs].
func neededPaths(v *state.View, op *Operation) map[string]string {
	services := state.Keys(op.specs(v))
	if _, rel := applied(v, op.Stack); op.Release != "" {
		for _, name := range rel.Names() {
			if key := state.ServiceKey(op.Stack, name); isLeaving(v, key, op.Parts[0].Node) {
				services = append(services, key)
			}
		}
	}
	var needs map[string]string
	for _, key := range services {
		for _, change := range machine.PathChanges(v, key) {
			if op.brings(change) {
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

// brings reports whether a move copies a host path, or something in it or around it.
func (op *Operation) brings(change machine.PathChange) bool {
	isMoved := func(vol state.Volume) bool { return vol.Node+"/"+change.Key == Key(vol) }
	return slices.ContainsFunc(op.Parts, func(p Part) bool {
		host := cmp.Or(p.destination(), p.DataRoot)
		isRelated := manifest.IsWithin(change.New, host) || manifest.IsWithin(host, change.New)
		return host != "" && isRelated || slices.ContainsFunc(p.Volumes, isMoved)
	})
}

// describeReaders names the services of other stacks that will see only the outdated originals, such as a backup.
func describeReaders(v *state.View, op *Operation) string {
	readers := map[string]bool{}
	for _, e := range v.Tasks.All() {
		t := &e.Value
		if t.Stack == op.Stack || t.Node != op.Parts[0].Node || t.Desired == state.DesiredStop {
			continue
		}
		for _, m := range mountsOf(v.ServiceSpec(t.Spec)) {
			sees := func(p Part) bool {
				return p.Destinations != nil && (manifest.IsWithin(p.origin(), m.Source) || manifest.IsWithin(m.Source, p.origin()))
			}
			if m.Kind == manifest.MountBind && !data.IsSystem(m.Source) && slices.ContainsFunc(op.Parts, sees) {
				readers[t.Key()] = true
			}
		}
	}
	if len(readers) == 0 {
		return ""
	}
	return "these services stay on " + nodeName(v, op.Parts[0].Node) + ", and see only the outdated original: " +
		state.ListSome(state.Keys(readers))
}
