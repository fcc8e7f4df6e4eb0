package state

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// FormerPaths has one record for each node. It maps a task to a path where its data was mounted before, and to which it
// still writes.
const FormerPaths = Records[map[string]string]("former-paths")

func init() { Declare(FormerPaths) }

// FormerPathOf returns the former path of its data to which a task has written, or "". An earlier task of its slot counts
// too, because a stop and a start pass the container's files on.
func FormerPathOf(v *View, t *Task) string {
	if t.Desired == DesiredStop {
		return ""
	}
	for _, e := range FormerPaths.OnNode(t.Node).All(v) {
		slot := t.ID[:strings.LastIndexByte(t.ID, '.')+1]
		for _, id := range Keys(e.Value) {
			if path := e.Value[id]; strings.HasPrefix(id, slot) && !hasMountAt(v.ServiceSpec(t.Spec), path) {
				return path
			}
		}
	}
	return ""
}

func hasMountAt(spec *manifest.Service, path string) bool {
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool { return m.Target == path })
	})
}
