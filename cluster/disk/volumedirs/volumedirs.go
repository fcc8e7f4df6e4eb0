// Package volumedirs lists the directories at which a node may have a separate disk for volumes.
package volumedirs

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// OnNode returns the sorted directories of a node's volumes and those that hold them. It omits host paths, which may
// be read-only by design, or on a network file system that hangs.
func OnNode(v *state.View, node string) (dirs []string) {
	self, _ := v.Nodes.Get(node)
	root := self.Value.DataRoot
	for _, e := range v.Volumes.All() {
		vol := e.Value
		if vol.Node != node || vol.Kind == manifest.MountBind || vol.Kind == manifest.VolumeSuperseded || root == "" {
			continue
		}
		stackRoot := ""
		if stack, _ := v.Stacks.Get(vol.Stack); stack.Value.Applied != nil {
			release, _ := v.Releases.Get(stack.Value.Applied.Release)
			stackRoot = release.Value.Stack.DataRoot
		}
		dirs = append(dirs, volume.Base(root, stackRoot, vol), volume.Dir(root, stackRoot, vol))
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}
