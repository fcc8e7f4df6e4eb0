package checkpoint

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
)

// TargetImages returns the images that the services of a stack have now.
func TargetImages(v *state.View, stack string) map[string]string {
	images := map[string]string{}
	for _, e := range v.Services.Below(stack + "/") {
		spec := v.ServiceSpec(e.Value.Target)
		images[spec.Name] = coverage.ImagesOf(spec)
	}
	return images
}

// copiesFor returns, for each volume, the data that the images of an earlier deployment last wrote. It ignores copies
// from before that deployment, because the data has needed no checkpoint since. A named checkpoint comes first.
func copiesFor(v *state.View, stack *state.Stack, target state.Outcome, named *state.Copy) (found []state.Copy) {
	since := firstStart(stack, target)
	rel, _ := v.Releases.Get(target.Release)
	current := TargetImages(v, stack.Name)
	seen := map[string]bool{}
	all := slices.DeleteFunc(state.CopiesOf(v, stack.Name), func(c state.Copy) bool { return len(c.Images) == 0 }) // as of a container
	proven := slices.DeleteFunc(slices.Clone(all), func(c state.Copy) bool { return c.IsInterim })
	chosen := slices.DeleteFunc(slices.Clone(all), func(c state.Copy) bool { return named == nil || c.ID != named.ID })
	for _, c := range slices.Concat(chosen, proven, all) {
		isMatch := HasImages(v, &rel.Value, c.Images) && c.Created.After(since)
		// What a rollback has replaced helps only to return to the images that it took away.
		isOfRestore := c.Kind != state.CopyCheckpoint && (c.IsInterim || HasImages(v, &rel.Value, current))
		// After a failed update that was undone without its data, the old images have gone on with that data.
		isOlder := named == nil && stack.Pinned == nil && len(proven) > 0 && c.Created.Before(proven[0].Created)
		isOutlived := isOlder && hasSameImages(c.Images, current) && !hasWorkingSuccessor(v, stack, &c)
		if !isMatch || isOfRestore || isOutlived || c.Source != stack.Source || seen[volumes.Key(c.Volume)] {
			continue
		}
		seen[volumes.Key(c.Volume)] = true
		// Another stack may have begun to use a database since a client's update copied it.
		keepsImage := HasImages(v, &rel.Value, map[string]string{c.Service: current[c.Service]})
		if c.IsIndirect && keepsImage && IsSharedDatabase(v, state.ServiceKey(c.Stack, c.Service)) {
			continue
		}
		if c.IsUsable() && !c.IsRestored && v.Volumes.Has(volumes.Key(c.Volume)) {
			found = append(found, c)
		}
	}
	return found
}

// firstStart returns when a deployment first began. A rollback repeats its entry.
func firstStart(stack *state.Stack, target state.Outcome) time.Time {
	since := target.Started
	for _, o := range stack.History {
		if o.Revision == target.Revision && cmp.Or(o.Working, o.Release) == target.Release {
			since = o.Started
		}
	}
	return since
}

// hasWorkingSuccessor reports whether the deployment that took a copy has ended with other images on its data.
func hasWorkingSuccessor(v *state.View, stack *state.Stack, c *state.Copy) bool {
	return slices.ContainsFunc(stack.History, func(o state.Outcome) bool {
		rel, hasWorked := v.Releases.Get(o.WorkingRelease())
		return hasWorked && o.Started.Equal(c.Created) && !HasImages(v, &rel.Value, c.Images)
	})
}

func hasSameImages(some, all map[string]string) bool {
	return !slices.ContainsFunc(state.Keys(some), func(name string) bool { return some[name] != all[name] })
}

// withCopies replaces snapshots by copies, which have the later writes. A snapshot stays if it has more volumes.
func withCopies(v *state.View, snapshots []volumes.Part, copies []state.Copy) []volumes.Part {
	lacksCopy := func(vol state.Volume) bool {
		return !slices.ContainsFunc(copies, func(c state.Copy) bool {
			return c.Volume.Node == vol.Node && volumes.ContainsVolume(c.Volume, vol)
		})
	}
	parts := slices.DeleteFunc(slices.Clone(snapshots), func(p volumes.Part) bool {
		return !slices.ContainsFunc(p.Volumes, lacksCopy)
	})
	for _, c := range copies {
		if !slices.ContainsFunc(parts, func(p volumes.Part) bool { return p.Has(c.Volume) }) {
			parts = append(parts, CopyPart(v, &c))
		}
	}
	return coverage.WithoutDuplicates(parts)
}

// explainNoData says why a stack has no data of an earlier deployment.
func explainNoData(v *state.View, stack string, target state.Outcome) error {
	rel, _ := v.Releases.Get(target.Release)
	for _, c := range state.CopiesOf(v, stack) {
		switch {
		case c.Kind != state.CopyCheckpoint || !HasImages(v, &rel.Value, c.Images):
		case c.IsRestored:
			return refuse.Conflictf("the data of %s was already rolled back to %s; to undo an earlier update, "+
				"name a revision of `gitopsctl history %[1]s`", stack, target.Revision)
		case c.IsGap():
			return refuse.Conflictf("%s has no checkpoint of %s, because %s %s; roll back without --with-data, and restore "+
				"a backup", stack, target.Revision, c.Volume.Name, c.Skipped)
		}
	}
	return refuse.Conflictf("%s has no checkpoint and no beforeUpdate snapshot of %s; see `gitopsctl volume copies %[1]s` "+
		"and `gitopsctl volume snapshots %[1]s`, or roll back without --with-data", stack, target.Revision)
}
