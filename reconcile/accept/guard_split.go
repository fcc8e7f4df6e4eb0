package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkSplitData holds each such stack. One that is deployed with the directory keeps it.
func (a *acceptance) checkSplitData() []hold {
	return a.holdEach(catalog.DataSplit, "%s", func(next *manifest.Stack, found *findings) {
		for _, p := range a.problems[next.Name] {
			isSplit := p.Rule == manifest.RuleDataSplit && p.Subject != ""
			directory := state.Volume{Kind: manifest.MountData, Name: next.Name + "/" + p.Subject}
			if isSplit && !a.usesVolume(lookup.Applied(a.v, next.Name), directory) {
				found.add(p.Message, "")
			}
		}
	})
}

func (a *acceptance) usesVolume(release *state.Release, vol state.Volume) bool {
	return slices.ContainsFunc(lookup.Specs(a.v, release), func(spec *manifest.Service) bool {
		return data.UsesVolume(release.Stack.Name, spec, vol)
	})
}
