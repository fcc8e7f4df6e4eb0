package datasafety

import (
	"log/slog"

	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file offers the decisions of [NewIdentities] without their loops, so that the simulation runs them unchanged.

// Rules are the decisions of one node.
type Rules struct {
	watch    identityWatch
	recorder recorder
}

// NewRules returns the decisions of a node with a disk.
func NewRules(node string, disk volumeid.Disk) *Rules {
	return &Rules{watch: newIdentityWatch(node, disk, slog.New(slog.DiscardHandler))}
}

// Survey returns the changes that bring the node's identities up to date.
func (r *Rules) Survey(v *state.View) []state.Item { return r.watch.survey(v) }

// Record returns the leader's changes that record forgotten volumes again.
func (r *Rules) Record(v *state.View) []state.Item { return r.recorder.step(v) }

// CheckTask returns an error if a task would start without its data.
func (r *Rules) CheckTask(v *state.View, t state.Task, spec *manifest.Service, stack *manifest.Stack) error {
	return r.watch.checkTask(v, t, spec, stack)
}

// CheckVolume returns an error if a pass, backup or move would read a named volume that lacks its data.
func (r *Rules) CheckVolume(v *state.View, vol state.Volume) error {
	return volumeid.CheckDisk(v, r.watch.disk, "", vol)
}

// IdentityOf returns the identity of a volume on its node, which is empty if there is none.
func IdentityOf(v *state.View, vol state.Volume) identity.Identity {
	e, _ := identity.Get(v, vol)
	return e.Value
}

// ClearIdentity returns the changes that accompany the deletion of a volume's record.
func ClearIdentity(v *state.View, vol state.Volume) state.Item { return identity.Clear(v, vol) }
