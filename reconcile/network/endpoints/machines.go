package endpoints

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file applies [manifest.CanSee] to running tasks and services.

// MachineOf returns the machine of a task, or "" if its spec is not listed for a node. A listed task belongs to the node
// on which it runs, so it keeps serving there while its stack moves.
func MachineOf(v *state.View, t *state.Task) string {
	return machineOf(v, t, v.FindSpec(t.Spec))
}

func machineOf(v *state.View, t *state.Task, spec *manifest.Service) string {
	if spec == nil || spec.Machine() == "" {
		return ""
	}
	return v.NodeName(t.Node)
}

// IsSeenFrom reports whether the tasks of a machine can see the service: one of its tasks, or those that it will start.
func (s Service) IsSeenFrom(machine string, isOverlay bool) bool {
	isSeen := func(t Task) bool { return t.Ended.IsZero() && manifest.CanSee(machine, t.Machine, isOverlay) }
	return manifest.CanSee(machine, s.Manifest.Machine(), isOverlay) || slices.ContainsFunc(s.Tasks, isSeen)
}

// hasSeparateSubnet reports whether the task is on an ipam subnet that only its own node routes to it.
func (t Task) hasSeparateSubnet(v *state.View) bool {
	return slices.ContainsFunc(t.Manifest.Networks, func(at manifest.Attachment) bool {
		n := v.Networks.Ref(at.Network)
		return n != nil && n.Value.Separate[t.Node].Subnet != ""
	})
}
