package reconcile

import (
	"maps"

	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonPluginOptions is given when a revision changes the options of a volume that a plugin has created.
const ReasonPluginOptions = "volume.plugin-options"

// checkPluginOptions returns a reason if a stack changes options that the plugin would never receive.
func (a *acceptance) checkPluginOptions(spec *manifest.Stack) *state.Reason {
	for _, vol := range spec.Volumes {
		e := a.v.Stacks.Ref(spec.Name)
		if !vol.IsPlugin() || e == nil || e.Value.Applied == nil {
			continue
		}
		applied, _ := a.v.Releases.Get(e.Value.Applied.Release)
		for _, was := range applied.Value.Stack.Volumes {
			if was.Name == vol.Name && !maps.Equal(was.Options, vol.Options) {
				pos := spec.Origin("volumes." + vol.Key)
				return new(plan.Reasonf(ReasonPluginOptions, "%s:%d: plugin %s cannot change the driver_opts of volume %s; "+
					"revert them, or set another name: for a new volume", pos.File, pos.Line, vol.Driver, vol.Key))
			}
		}
	}
	return nil
}
