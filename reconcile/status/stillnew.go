package status

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// findStillNew returns [StackStatus.StillNew]. Scheduled jobs are listed too, because their next run has the new version.
func findStillNew(v *state.View, s *state.Stack, rel *state.Release) []string {
	if s.Stable == nil {
		return nil
	}
	names := deployment.StillNew(v, s)
	for _, name := range rel.Names() {
		hash := rel.Services[name]
		isNew := lookup.Service(v, state.ServiceKey(s.Name, name)).Target == hash && hash != change.StableSpec(v, s, name)
		if isNew && v.ServiceSpec(hash).Schedule != nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
