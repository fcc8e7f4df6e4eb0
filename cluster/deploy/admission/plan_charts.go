package admission

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// chartChanges lists the Helm releases of a stack whose chart differs from the applied one.
func chartChanges(v *state.View, source string, next *manifest.Stack) (out []api.ChartChange) {
	var applied []manifest.Chart
	if e, _ := v.Stacks.Get(next.Name); e.Value.Applied != nil && e.Value.Source == source {
		release, _ := v.Releases.Get(e.Value.Applied.Release)
		applied = release.Value.Stack.Charts
	}
	describe := func(charts []manifest.Chart, release string) string {
		if at := slices.IndexFunc(charts, func(c manifest.Chart) bool { return c.Release == release }); at >= 0 {
			return charts[at].Name + " " + charts[at].Version
		}
		return ""
	}
	for _, c := range slices.Concat(next.Charts, applied) {
		change := api.ChartChange{
			Stack: next.Name, Release: c.Release, Old: describe(applied, c.Release), New: describe(next.Charts, c.Release),
		}
		if change.Old != change.New && !slices.Contains(out, change) {
			out = append(out, change)
		}
	}
	return out
}
