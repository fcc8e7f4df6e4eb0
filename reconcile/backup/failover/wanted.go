// Package failover decides which volumes get a standby copy, where, and when a service fails over to it. It has no side
// effects, so the simulation runs it unchanged.
//
// A [volumes.Standby] pairs a group of volumes with one other node. Its ID is never reused, so a node that replays an old log
// cannot touch a later copy. One log entry decides a failover: it moves the volume records and ends the leases of the
// old tasks for good. Before that entry the failover can be abandoned, and after it only completed.
package failover

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// HasPolicy reports whether a stack asks for standby copies. The previews of pull requests get none.
func HasPolicy(v *state.View, stack string) bool { return appliedRelease(v, stack).Stack.HasStandby }

func appliedRelease(v *state.View, stack string) *state.Release {
	if e := v.Stacks.Ref(stack); e != nil && e.Value.Applied != nil && !e.Value.Removing {
		_, isPreview := state.ParentSource(e.Value.Source)
		if rel := v.Releases.Ref(e.Value.Applied.Release); rel != nil && !isPreview {
			return &rel.Value
		}
	}
	return &state.Release{}
}

// PoliciesOf returns the standby settings of a stack, by service.
func PoliciesOf(v *state.View, stack string) map[string]manifest.Standby {
	policies := map[string]manifest.Standby{}
	if rel := appliedRelease(v, stack); rel.Stack.HasStandby {
		for _, name := range rel.Names() {
			if spec := v.Specs.Ref(rel.Services[name]); spec != nil && spec.Value.Service.Standby != nil {
				policies[name] = *spec.Value.Service.Standby
			}
		}
	}
	return policies
}

// wanted returns the standbys that the stacks ask for, without an ID or a node.
func wanted(v *state.View, stacks []string) (all []volumes.Standby) {
	for _, stack := range stacks {
		policies := PoliciesOf(v, stack)
		for _, e := range v.Volumes.All() {
			vol, one := e.Value, volumes.Group{e.Value}
			isForeign := vol.Stack != stack && vol.Kind != manifest.MountVolume
			isCovered := slices.ContainsFunc(all, func(s volumes.Standby) bool { return s.Volumes.Overlaps(one) })
			if isForeign || isCovered || vol.Removing != nil || data.RoleOf(v, vol) == data.CopyRejected {
				continue
			}
			users := workflow.ServicesOf(v, one)
			for _, service := range state.Keys(policies) {
				if slices.Contains(users, state.ServiceKey(stack, service)) && !isUnused(v, vol, stack, service) {
					s := volumes.Standby{Stack: stack, Service: service, Policy: policies[service], Phase: volumes.StandbyCopying}
					coverGroup(v, &s, workflow.GroupOf(v, vol))
					all = append(all, s)
					break
				}
			}
		}
	}
	return all
}

// isUnused reports whether a named volume never had data, and only a revision that was rolled back mounts it.
func isUnused(v *state.View, vol state.Volume, stack, service string) bool {
	svc, _ := v.Services.Get(state.ServiceKey(stack, service))
	target := v.Specs.Ref(svc.Value.Target)
	task := state.Task{Stack: stack, Service: service, Slot: vol.Slot}
	if vol.Kind != manifest.MountVolume || target == nil || volumes.MountsVolume(task, &target.Value.Service, vol) {
		return false
	}
	_, hasData := identity.Get(v, vol)
	return !hasData && len(volumes.Group{vol}.Tasks(v)) == 0
}

// coverGroup sets the volumes and what follows from them.
func coverGroup(v *state.View, s *volumes.Standby, group volumes.Group) {
	group = slices.Clone(group)
	slices.SortFunc(group, func(a, b state.Volume) int { return cmp.Compare(volumes.Key(a), volumes.Key(b)) })
	s.Volumes, s.Slot, s.Roots = group, group[0].Slot, map[string]string{}
	for _, vol := range group {
		if vol.Slot != s.Slot {
			s.Slot = 0
		}
		if root := appliedRelease(v, vol.Stack).Stack.DataRoot; root != "" {
			s.Roots[vol.Stack] = root
		}
	}
}
