package volumes

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides who may act on a volume. Claims are derived from the records of the operations, so none can be
// left behind.

// VolumeAction is something that is done to the data of a volume, or to its record.
type VolumeAction string

// The actions. The first five take time, and claim their volumes meanwhile. The others take one log entry or call.
const (
	VolumeBackup   VolumeAction = "backup"
	VolumeRestore  VolumeAction = "restore"
	VolumeMove     VolumeAction = "move"
	VolumeFailover VolumeAction = "failover"
	VolumeRun      VolumeAction = "run" // the command of `gitopsctl run`

	VolumeDrain  VolumeAction = "drain"  // begins a switchover to the standby copy
	VolumeRemove VolumeAction = "remove" // `volume rm`, and the deletion that a prune requests
	VolumeForget VolumeAction = "forget"
	VolumeChoose VolumeAction = "choose" // also an adoption
	VolumeAccept VolumeAction = "accept"
)

// conflicts lists, for each action, the claims that it waits for.
var conflicts = func() map[VolumeAction][]VolumeAction {
	changing := []VolumeAction{VolumeRestore, VolumeMove, VolumeFailover}
	copying := append([]VolumeAction{VolumeBackup}, changing...)
	all := append([]VolumeAction{VolumeRun}, copying...)
	return map[VolumeAction][]VolumeAction{
		VolumeBackup:   all,
		VolumeRestore:  all,
		VolumeMove:     all,
		VolumeFailover: changing, // it ends an outage, so a backup fails instead
		VolumeRun:      copying,
		VolumeDrain:    all,
		VolumeRemove:   all,
		VolumeForget:   all,
		VolumeChoose:   all,
		VolumeAccept:   changing, // the last backup before a deletion retries until the data is accepted
	}
}()

// Claim says that an operation is working on copies of volumes.
type Claim struct {
	Action VolumeAction
	ID     string
	// Volumes has the copies on each node that takes part.
	Volumes []state.Volume
	// IsStuck is set while a node reports that it cannot complete the operation, and nobody can cancel it. The
	// operator may then forget its volumes.
	IsStuck bool
}

// String names the operation and the command that shows it.
func (c *Claim) String() string {
	if c.Action == VolumeRun {
		return "the command in " + c.ID + " is using the data; wait until it ends, or run `gitopsctl stop " + c.ID + "`"
	}
	if c.Action == VolumeFailover {
		return "failover " + c.ID + " is in progress; see `gitopsctl standby ls`"
	}
	return fmt.Sprintf("%s %s is in progress; see `gitopsctl volume operations`", c.Action, c.ID)
}

// claimSources derive the claims. A claim must end when the node that does the work is lost.
var claimSources = []func(v *state.View) []Claim{oneOffClaims, operationClaims, failoverClaims}

// oneOffClaims returns a claim for each one-off task on a reachable node.
func oneOffClaims(v *state.View) (all []Claim) {
	for id, e := range v.Tasks.All() {
		t := e.Value
		if !converge.IsOneOff(&t) {
			continue
		}
		if node := v.Nodes.Ref(t.Node); node != nil && node.Value.Gone == nil {
			all = append(all, Claim{Action: VolumeRun, ID: id, Volumes: OfTask(v, &t, v.ServiceSpec(t.Spec))})
		}
	}
	return all
}

// OfTask returns the recorded volumes that a task with a spec mounts.
func OfTask(v *state.View, t *state.Task, spec *manifest.Service) (mounted []state.Volume) {
	for _, e := range v.Volumes.Below(t.Node + "/") {
		if MountsVolume(*t, spec, e.Value) {
			mounted = append(mounted, e.Value)
		}
	}
	return mounted
}

// FindConflict returns a claim that an action on copies of volumes must wait for, or nil. self is the ID of the
// operation that asks, if it has one.
func FindConflict(v *state.View, action VolumeAction, self string, volumes ...state.Volume) *Claim {
	for _, source := range claimSources {
		for _, c := range source(v) {
			applies := c.ID != self && slices.Contains(conflicts[action], c.Action)
			if applies && (!c.IsStuck || action != VolumeForget) && SharesCopy(c.Volumes, volumes) {
				return &c
			}
		}
	}
	return nil
}

// SharesCopy reports whether two lists have data in common on the same node.
func SharesCopy(a, b []state.Volume) bool {
	return slices.ContainsFunc(a, func(x state.Volume) bool {
		return slices.ContainsFunc(b, func(y state.Volume) bool {
			return x.Node == y.Node && (ContainsVolume(x, y) || ContainsVolume(y, x))
		})
	})
}

// ContainsVolume reports whether the data of one volume includes that of another, regardless of the node.
func ContainsVolume(outer, inner state.Volume) bool {
	if data.IsPathKind(outer.Kind) && data.IsPathKind(inner.Kind) {
		return strings.HasPrefix(path.Clean(inner.Name)+"/", path.Clean(outer.Name)+"/")
	}
	return outer.Kind == inner.Kind && outer.Name == inner.Name
}
