package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// MountChange is a change that would start a service empty, unless its node finds that no files are left behind.
type MountChange = data.MountChange

// MountFinding is what a node finds for a [MountChange].
type MountFinding = data.MountFinding

// MountChanges lists those of some stacks of a revision, for [Intake.Mounts].
func MountChanges(v *state.View, b *manifest.Bundle, stacks []*manifest.Stack) []MountChange {
	return accept.MountChanges(v, b, stacks)
}
