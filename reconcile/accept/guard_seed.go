package accept

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkRemovedSeeds holds each stack in which the files of Git would replace what a program has edited in a seed.
func (a *acceptance) checkRemovedSeeds() []hold {
	const format = "without its seed, a service would get the files of Git in place of %s: " +
		"see `gitopsctl diff`, and commit what should stay"
	return a.holdEach(catalog.DataReplaced, format, func(next *manifest.Stack, found *findings) {
		for _, change := range removedSeeds(a.v, next) {
			if look := a.in.Mounts[change]; look.NewerFile != "" {
				found.add(fmt.Sprintf("the edited %q", look.NewerFile), "")
			} else if !look.KeepsFiles {
				found.add(change.Volume+", which its node has not compared", "")
			}
		}
	})
}

// removedSeeds lists the seeds with a copy that a stack now mounts as repository files.
func removedSeeds(v *state.View, next *manifest.Stack) (changes []data.MountChange) {
	for i := range next.Services {
		spec := &next.Services[i]
		for _, m := range data.WorkCopies(spec) {
			name := next.Name + "/" + m.Source
			if data.ReplacesSeed(v, state.ServiceKey(next.Name, spec.Name), m) && data.WrittenCopy(v, data.Key(m.Kind, name)) != nil {
				changes = append(changes, data.MountChange{
					Stack: next.Name, Service: spec.Name, Target: m.Target, Kind: m.Kind, Volume: name, Committed: m.Digest,
				})
			}
		}
	}
	return changes
}
