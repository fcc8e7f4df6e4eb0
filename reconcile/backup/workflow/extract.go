package workflow

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// PlanExtraction returns the operation that brings back one path, from the innermost selected volume that contains it.
func PlanExtraction(v *state.View, stack string, in api.PathSelection) (op Operation, err error) {
	parts, err := SelectParts(v, stack, in.SnapshotSelection)
	if err != nil {
		return op, err
	}
	op = Operation{Kind: Verify, Trigger: Manual, Stack: stack}
	wanted := path.Clean(in.Path)
	best := ""
	var known []string
	for _, part := range parts {
		m := memberOf(v, stack, part.Service)
		for _, vol := range part.Volumes {
			for _, dir := range m.namesOf(vol, part.HostPaths[vol.Name]) {
				known = append(known, dir)
				if !manifest.IsWithin(wanted, dir) || len(dir) < len(best) {
					continue
				}
				if len(dir) > len(best) {
					op.Parts = nil
				}
				best = dir
				one := part
				one.Volumes = []state.Volume{vol}
				op.Parts = append(op.Parts, one)
			}
		}
	}
	op.Parts = withoutDuplicates(op.Parts)
	op.Extract = cmp.Or(strings.TrimPrefix(wanted[len(best):], "/"), ".")
	switch {
	case len(op.Parts) == 0:
		return op, api.Conflictf("%.200q is in no backed-up data of %s; use a path in %s", wanted, stack, state.ListSome(known))
	case len(op.Parts) > 1:
		return op, api.Conflictf("several volumes have %.200q; name the service or volume instead of the stack", wanted)
	case op.Extract == "." && op.Parts[0].HostPaths[op.Parts[0].Volumes[0].Name] == "":
		return op, api.Conflictf("%s is a whole volume; name a path in it, or restore without --path", wanted)
	}
	err = op.CheckWritable(v)
	return op, err
}

// namesOf returns the directories under which a user knows a volume: its host path, if any, and its mounts.
func (m member) namesOf(vol state.Volume, host string) (names []string) {
	if host != "" {
		names = append(names, host)
	}
	if parts := strings.SplitN(vol.Name, "/", 3); vol.Kind == manifest.MountAnonymous && len(parts) == 3 {
		return append(names, "/"+parts[2]) // it may be the image's
	}
	for container, mount := range mountsOf(m.spec) {
		isMounted := mount.VolumeKind() == vol.Kind && data.VolumeName(m.stack.Name, container, vol.Slot, mount) == vol.Name
		if isMounted && mount.Subpath == "" && !slices.Contains(names, mount.Target) {
			names = append(names, mount.Target)
		}
	}
	return names
}

// CheckWritable refuses to let a team restore a host path that its stack may only read.
func (op *Operation) CheckWritable(v *state.View) error {
	writes := op.Kind == Restore || op.Extract != ""
	if teams, _ := team.Published.Get(v, ""); !writes || op.Foreign || len(teams.Value.Sources) == 0 {
		return nil
	}
	for _, vol := range op.volumes() {
		if isOnlyRead(v, vol) {
			return api.Conflictf("%s is mounted read-only; name the other volumes, or have an admin restore it with --from %s",
				vol.Name, op.Stack)
		}
	}
	return nil
}

// isOnlyRead reports whether a volume is a host path to which no service writes.
func isOnlyRead(v *state.View, vol state.Volume) bool {
	return vol.Kind == manifest.MountBind && len((&coverage{v: v}).writersOf(vol)) == 0
}
