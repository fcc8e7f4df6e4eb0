package volumes

import (
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file names the commands that bring a service with local data to another node.

// FailoverCommand returns the quoted command that starts a service on the standby copy of a volume, or "" if it has
// no standby.
func FailoverCommand(v *state.View, stack string, target *manifest.Service, vol state.Volume) string {
	_, isPreview := state.ParentSource(lookup.Stack(v, stack).Source)
	rel := lookup.Applied(v, stack)
	if !rel.Stack.HasStandby || isPreview || !target.Exclusive {
		return ""
	}
	for _, name := range rel.Names() {
		if spec := v.ServiceSpec(rel.Services[name]); spec.Standby != nil && data.UsesVolume(stack, spec, vol) {
			return "`gitopsctl failover " + state.ServiceKey(stack, name) + "`"
		}
	}
	return "`gitopsctl failover` for the service that `gitopsctl standby ls` lists" // it shares other data with that one
}

// RelocationHint says how to take a slot's data off a working node. It returns "" if gitopsd cannot move that data.
func RelocationHint(v *state.View, stack string, spec *manifest.Service, node string, slot int) (hint string) {
	if spec.IsGlobal() || v.Nodes.Len() < 2 {
		return ""
	}
	rel := lookup.Applied(v, stack)
	for _, e := range v.Volumes.Below(node + "/") {
		vol := e.Value
		switch {
		case data.IsOfOtherSlot(vol, spec.Name, slot) || !data.UsesVolume(stack, spec, vol):
		case !IsPortable(&rel.Stack, vol):
			return ""
		case hint == "":
			hint = "run `gitopsctl volume move " + manifest.ShellWord(vol.Name) + " NODE`"
			if failover := FailoverCommand(v, stack, spec, vol); failover != "" {
				hint += ", or " + failover + ", which gives up the writes since the last standby copy"
			}
		}
	}
	return hint
}
