// Package volumeid tells the data that a volume had from whatever is at its path now.
//
// When a node first finds data in a volume, it writes a random ID to a marker file and to a record in the Raft log.
// The marker is on the disk of the node's volumes, outside every mount. Package identity has the records.
package volumeid

import (
	"fmt"

	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Disk reads and marks the volumes of one node.
type Disk interface {
	Stamp(stackRoot string, vol state.Volume) (id string, err error)
	Verify(vol state.Volume, id identity.Identity) (problem string)
}

// Dir is the [Disk] at a node's data root.
type Dir string

// Stamp implements [Disk] with [Stamp].
func (d Dir) Stamp(stackRoot string, vol state.Volume) (string, error) {
	return Stamp(string(d), stackRoot, vol)
}

// Verify implements [Disk] with [Verify].
func (d Dir) Verify(vol state.Volume, id identity.Identity) string {
	if vol.Kind != manifest.MountBind {
		return Verify(string(d), vol, id)
	}
	if hostpath.IsMissing(vol.Name) { // gitopsd puts no marker next to a host path
		return "the host path had files, and no longer exists"
	}
	return ""
}

// Check returns an error if a volume has had data on this node, and that data is not at its path. It reads the disk.
func Check(v *state.View, nodeRoot, stackRoot string, vol state.Volume) error {
	return CheckDisk(v, Dir(nodeRoot), stackRoot, vol)
}

// CheckDisk is [Check] for any disk.
func CheckDisk(v *state.View, disk Disk, stackRoot string, vol state.Volume) error {
	e, ok := identity.Get(v, vol)
	if !ok || e.Value.ID != "" && e.Value.Root != identity.RootOf(stackRoot, vol) {
		return nil
	}
	if problem := disk.Verify(vol, e.Value); problem != "" {
		return fmt.Errorf("the data of volume %s is missing: %s", vol.Name, problem)
	}
	return nil
}
