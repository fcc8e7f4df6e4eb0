package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonSplit is given when a stack begins to mount a relative directory that it would share with another stack under
// Compose.
const ReasonSplit = "data.split"

// checkSplitData holds each such stack. One that is deployed with the directory keeps it.
func (a *acceptance) checkSplitData() []hold {
	return a.holdEach(ReasonSplit, "%s", func(next *manifest.Stack, found *findings) {
		for _, p := range a.in.Bundle.Problems {
			isSplit := p.Rule == manifest.RuleDataSplit && p.Stack == next.Name && p.Subject != ""
			if isSplit && !a.mountsDirectory(next.Name, p.Subject) {
				found.add(p.Message, "")
			}
		}
	})
}

func (a *acceptance) mountsDirectory(stack, source string) bool {
	vol := state.Volume{Kind: manifest.MountData, Name: stack + "/" + source}
	e, _ := a.v.Stacks.Get(stack)
	release := a.v.AppliedRelease(&e.Value)
	return release != nil && slices.ContainsFunc(release.Names(), func(name string) bool {
		return data.UsesVolume(stack, a.v.ServiceSpec(release.Services[name]), vol)
	})
}
