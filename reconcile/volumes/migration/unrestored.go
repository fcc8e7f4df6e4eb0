package migration

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file names what an undo does not restore, for its plan and its report.

// timeZoneFiles are often mounted without :ro, and no program writes them.
var timeZoneFiles = []string{"/etc/localtime", "/etc/timezone", "/etc/TZ", "/usr/share/zoneinfo"}

// DescribeUnrestored names each volume and host path that some specs of a stack can write, apart from the restored
// ones. The result follows "leaves", and is empty if there are none.
func DescribeUnrestored(stack *manifest.Stack, specs []*manifest.Service, restored []state.Volume) string {
	var names []string
	for _, spec := range specs {
		for i := range spec.Containers {
			c := &spec.Containers[i]
			for _, m := range c.AllMounts() {
				own := state.Volume{Kind: m.VolumeKind(), Name: data.VolumeName(stack.Name, c.Name, 1, m)}
				name := cmp.Or(stack.HostPathOf(m.Kind, m.Source), own.Name)
				isRestored := slices.ContainsFunc(restored, func(vol state.Volume) bool {
					return volumes.ContainsVolume(vol, own)
				})
				if isWritten(stack, m) && !isRestored && !slices.Contains(names, name) {
					names = append(names, name)
				}
			}
		}
	}
	switch len(names) {
	case 0:
		return ""
	case 1:
		return names[0] + " as the new version left it"
	}
	return strings.Join(names, ", ") + " as the new version left them"
}

// isWritten reports whether a program may write to a mount that has a name outside its container.
func isWritten(stack *manifest.Stack, m manifest.Mount) bool {
	isNamed := m.Kind == manifest.MountBind || m.Kind == manifest.MountVolume || m.Kind == manifest.MountData
	isData := m.Local() || stack.KindOfMount(m) == manifest.DataShared
	isTimeZone := slices.ContainsFunc(timeZoneFiles, func(file string) bool { return manifest.IsWithin(m.Source, file) })
	return isNamed && isData && !m.ReadOnly && !isTimeZone
}

// describeCoverage returns the end of the message about an undo that has not restored all that its service can write.
func describeCoverage(v *state.View, stack, service string, undo state.Undo) string {
	var restored []state.Volume
	var names []string
	for _, c := range state.CopiesOfTask(v, stack, undo.Task) {
		if c.Skipped == "" && (!c.IsIndirect || undo.WithDatabases) {
			restored = append(restored, c.Volume)
			names = append(names, c.Volume.Name)
		}
	}
	failed := lookup.Service(v, state.ServiceKey(stack, service)).Target
	declarations := &v.ReleaseOf(lookup.Stack(v, stack), service, failed).Stack
	task, _ := v.Tasks.Get(undo.Task)
	left := DescribeUnrestored(declarations, []*manifest.Service{task.Value.UpdatedPart(v.ServiceSpec(failed))}, restored)
	if left == "" {
		return ""
	}
	return "; that restore covers only " + state.ListSome(names) + ", and leaves " + left
}
