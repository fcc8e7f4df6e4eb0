// Package identity has the records that say which volumes have had data on a node. Package volumeid compares them with
// the disk.
//
// An identity belongs to one copy: a move or failover gives the new node its own. Whoever puts data in place calls
// [Expect], and whoever gives it up [Clear].
package identity

import (
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Records are per node, and named by a volume's key without the node.
const Records state.Records[Identity] = "volume-identity"

func init() { state.Declare(Records) }

// Identity says that a volume has had data on a node.
type Identity struct {
	ID string `json:"id"`
	// Root is the stack's data root for a path below it. Under another root, the volume's name means other data.
	Root string `json:"root,omitempty"`
	// Problem says why the node does not find the data. It is empty while the data is there.
	Problem string `json:"problem,omitempty"`
	// Generation is the newest one that the node has written to the marker.
	Generation Generation `json:"generation,omitzero" since:"8"`
	// Elsewhere is the inode of a directory that a task was using in place of the one at the volume's path. Only that
	// directory counts as the data, even after the task has stopped.
	Elsewhere string `json:"elsewhere,omitempty" since:"8"`
}

// Salvage implements [state.Salvager]. No marker matches the result.
func (id *Identity) Salvage(*state.View, string, []byte) {
	*id = Identity{Problem: "the record of its identity is unreadable"}
}

func nameOf(vol state.Volume) string {
	return strings.TrimPrefix(state.VolumeKey("", vol.Kind, vol.Name), "/")
}

// Get returns the identity of a volume on its node.
func Get(v *state.View, vol state.Volume) (state.Entry[Identity], bool) {
	return Records.OnNode(vol.Node).Get(v, nameOf(vol))
}

// Put returns the change that replaces a version of a volume's identity.
func Put(vol state.Volume, version uint64, id Identity) state.Change {
	return Records.OnNode(vol.Node).Put(nameOf(vol), version, id)
}

// Clear returns the changes after which the volumes accept whatever is at their paths, even nothing.
func Clear(v *state.View, volumes ...state.Volume) (item state.Item) {
	for _, vol := range volumes {
		if e, ok := Get(v, vol); ok {
			change := Records.OnNode(vol.Node).Delete(nameOf(vol), e.Version)
			change.Force = true // the node may be updating Problem
			item = append(item, change)
		}
	}
	return item
}

// Arrived is the ID of data that a move, failover or restore has put in place, until its node has marked it. Whatever
// is at the path matches it.
const Arrived = "arrived"

// Expect returns the changes after which a volume's path must exist, whatever identity the volume had.
func Expect(v *state.View, stackRoot string, vol state.Volume) state.Item {
	root := RootOf(stackRoot, vol)
	if root != "" && vol.Own { // it is from before the stack had a data root
		return Clear(v, vol)
	}
	return state.Item{Records.OnNode(vol.Node).Set(nameOf(vol), Identity{ID: Arrived, Root: root})}
}

// IsMissing reports whether the node of a volume has reported that it does not find the data.
func IsMissing(v *state.View, vol state.Volume) bool {
	e, _ := Get(v, vol)
	return e.Value.Problem != ""
}

// RootOf returns the [Identity.Root] of a volume whose stack has a data root, which may be empty.
func RootOf(stackRoot string, vol state.Volume) string {
	if vol.Kind == manifest.MountData || vol.Kind == manifest.MountContent {
		return stackRoot
	}
	return ""
}

// Generation says how new a copy is. It reaches the disk before the log, so a power cut cannot leave the disk behind.
type Generation struct {
	Number uint64 `json:"number"`
	// Nonce differs between two copies that have advanced from the same generation.
	Nonce string `json:"nonce"`
}

// IsBehind reports whether a disk at g lacks the generation that the log has.
func (g Generation) IsBehind(logged Generation) bool {
	return g.Number <= logged.Number && g != logged
}
