package workflow

import (
	"cmp"
	"path"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// PlanExtraction returns the operation that brings back one path, from the innermost selected volume that contains it.
func PlanExtraction(v *state.View, stack string, in volumes.PathSelection) (op volumes.Operation, err error) {
	parts, err := SelectParts(v, stack, in.SnapshotSelection)
	if err != nil {
		return op, err
	}
	op = volumes.Operation{Kind: volumes.Verify, Trigger: volumes.Manual, Stack: stack}
	wanted := path.Clean(in.Path)
	best := ""
	var known []string
	for _, part := range parts {
		m := coverage.MemberOf(v, stack, part.Service)
		for _, vol := range part.Volumes {
			for _, dir := range m.NamesOf(vol, part.HostPaths[vol.Name]) {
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
	op.Parts = coverage.WithoutDuplicates(op.Parts)
	op.Extract = cmp.Or(strings.TrimPrefix(wanted[len(best):], "/"), ".")
	switch {
	case len(op.Parts) == 0:
		return op, refuse.Conflictf("%.200q is in no backed-up data of %s; use a path in %s", wanted, stack, state.ListSome(known))
	case len(op.Parts) > 1:
		return op, refuse.Conflictf("several volumes have %.200q; name the service or volume instead of the stack", wanted)
	case op.Extract == "." && op.Parts[0].HostPaths[op.Parts[0].Volumes[0].Name] == "":
		return op, refuse.Conflictf("%s is a whole volume; name a path in it, or restore without --path", wanted)
	}
	err = CheckWritable(v, &op)
	return op, err
}

// CheckWritable refuses to let a team restore a host path that its stack may only read.
func CheckWritable(v *state.View, op *volumes.Operation) error {
	writes := op.Kind == volumes.Restore || op.Extract != ""
	if teams, _ := team.Published.Get(v, ""); !writes || op.Foreign || len(teams.Value.Sources) == 0 {
		return nil
	}
	for _, vol := range op.Volumes() {
		if coverage.IsOnlyRead(v, vol) {
			return refuse.Conflictf("%s is mounted read-only; name the other volumes, or have an admin restore it with --from %s",
				vol.Name, op.Stack)
		}
	}
	return nil
}
