package checkpoint

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file treats the copies of one deployment as one checkpoint, which is kept, deleted and restored as a whole.

// SupersededCheckpoints returns the IDs of the checkpoints that are no longer kept, among copies that are newest first.
// A checkpoint stays while one of its parts is the newest of its volume and service, or among the last ones of versions
// that worked. A revert or a failed version thus displaces none of those.
func SupersededCheckpoints(all []state.Copy) map[string]bool {
	type series struct{ volume, service string }
	seen := map[series]bool{}
	proven := map[series]int{}
	superseded := map[string]bool{}
	hasLargeCopy := map[string]bool{}
	for _, c := range all {
		hasLargeCopy[volumes.Key(c.Volume)] = hasLargeCopy[volumes.Key(c.Volume)] || c.Bytes > WholeCopyBytes
	}
	for _, c := range all {
		if c.Kind != state.CopyCheckpoint {
			continue
		}
		service, _, _ := strings.Cut(c.Task, ".")
		key := series{volumes.Key(c.Volume), service}
		isKept := !seen[key]
		seen[key] = true
		if isKept && c.IsInterim && hasLargeCopy[key.volume] { // it takes the place of the older of the two
			proven[key]++
		}
		if c.IsUsable() && !c.IsInterim {
			proven[key]++
			isKept = isKept || proven[key] <= keptCheckpoints
		}
		wasSuperseded, isKnown := superseded[c.ID]
		superseded[c.ID] = !isKept && (wasSuperseded || !isKnown)
	}
	for _, c := range all {
		if c.Skipped == state.SkippedEvicted {
			superseded[c.ID] = true
		}
	}
	return superseded
}

// IsSpareCheckpoint reports whether a copy is part of a checkpoint that no open or stalled deployment needs.
func IsSpareCheckpoint(v *state.View, c *state.Copy) bool {
	if c.Kind != state.CopyCheckpoint {
		return false
	}
	stack, _ := coverage.Applied(v, c.Stack)
	isOpen := stack.Applied != nil && (stack.Outcome.Kind == "" || stack.Outcome.Kind == state.Stalled)
	if isOpen && (c.Created.Equal(stack.Outcome.Started) || precedesFailedUpdates(v, stack, c)) {
		return false
	}
	for _, e := range v.Services.Below(c.Stack + "/") {
		if e.Value.Step == state.StepDone {
			continue
		}
		// A revert needs the data of its target, and a failed update that of the last version that worked.
		hashes := []string{e.Value.Target}
		if e.Value.Stable != e.Value.Target {
			hashes = append(hashes, e.Value.Stable)
		}
		for _, hash := range hashes {
			if needed := migration.CheckpointLeftBy(v, c.Stack, v.ServiceSpec(hash)); needed != nil && needed.ID == c.ID {
				return false
			}
		}
	}
	return true
}

// precedesFailedUpdates reports whether a checkpoint is the newest of a version that worked, and no deployment has
// succeeded since.
func precedesFailedUpdates(v *state.View, stack *state.Stack, c *state.Copy) bool {
	isLaterCheckpoint := func(o state.Copy) bool {
		return o.Kind == state.CopyCheckpoint && !o.IsInterim && o.Created.After(c.Created)
	}
	isLaterSuccess := func(o state.Outcome) bool { return o.Kind == state.Deployed && !o.Started.Before(c.Created) }
	return !c.IsInterim && !c.IsRestored && !slices.ContainsFunc(state.CopiesOf(v, c.Stack), isLaterCheckpoint) &&
		!slices.ContainsFunc(stack.History, isLaterSuccess)
}

// LackingParts describes the data that a checkpoint does not have.
func LackingParts(v *state.View, id string) (lacks []string) {
	parts := slices.DeleteFunc(state.CopiesOf(v, ""), func(c state.Copy) bool { return c.ID != id })
	if len(parts) == 0 {
		return nil
	}
	return migration.Lacks(v, parts[0].Stack, nil, parts)
}

// findLacks describes the data that newer images have used, and without which a rollback is incomplete.
func findLacks(v *state.View, op *volumes.Operation, target state.Outcome) []string {
	old, _ := v.Releases.Get(target.Release)
	records := slices.DeleteFunc(state.CopiesOf(v, op.Stack), func(c state.Copy) bool {
		return c.Kind != state.CopyCheckpoint || !HasImages(v, &old.Value, c.Images)
	})
	isRestored := func(vol state.Volume) bool {
		return slices.ContainsFunc(op.Parts, func(p volumes.Part) bool { return p.Has(vol) })
	}
	var updated []*manifest.Service
	var parts []state.Copy
	for _, p := range op.Parts {
		parts = append(parts, state.Copy{Service: p.Service})
		for _, c := range records {
			if c.ID == p.Copy && (c.Skipped == "" || !isRestored(c.Volume)) {
				parts = append(parts, c)
			}
		}
	}
	for _, name := range old.Value.Names() {
		spec := v.ServiceSpec(old.Value.Services[name])
		if current := op.Images[name]; current == "" || current == coverage.ImagesOf(spec) || data.IsPlainProxy(spec) {
			continue
		}
		updated = append(updated, spec)
		for _, t := range TargetsOfPart(v, op.Stack, spec, JoinedWithOtherImages(spec, op.Images[name])) {
			if !isRestored(t.Volume) {
				parts = append(parts, unrestoredPart(t, records))
			}
		}
	}
	return migration.Lacks(v, op.Stack, updated, parts)
}

// JoinedWithOtherImages returns the containers of a spec that differ from some images, unless the main one is among them.
func JoinedWithOtherImages(spec *manifest.Service, images string) (names []string) {
	current := strings.Fields(images)
	if spec.IsPod() || len(current) != len(spec.Containers) || current[0] != spec.Main().Reference() {
		return nil
	}
	for i, image := range current {
		if c := &spec.Containers[i]; c.Reference() != image {
			if !converge.RestartsAlone(spec, c.Name) {
				return nil
			}
			names = append(names, c.Name)
		}
	}
	return names
}

// unrestoredPart says why a rollback leaves a volume as it is.
func unrestoredPart(t Target, records []state.Copy) state.Copy {
	part := t.Copy
	at := slices.IndexFunc(records, func(c state.Copy) bool { return volumes.Key(c.Volume) == volumes.Key(t.Volume) })
	if at >= 0 {
		part.Skipped = records[at].Skipped
	}
	if part.Skipped != "" || at >= 0 && records[at].IsRestored {
		return part
	}
	if wasUnwritten := at < 0 && t.Volume.Kind.IsWorkCopy() && !part.IsIndirect; !wasUnwritten {
		part.Skipped = "has no checkpoint of that revision"
	}
	return part
}

// RestoreWarnings says what the restore of a copy costs, apart from the newer writes of its own stack.
func RestoreWarnings(v *state.View, c *state.Copy) (warnings []string) {
	key := state.ServiceKey(c.Stack, c.Service)
	if others := migration.OtherWriters(v, key); others != "" && c.Kind != state.CopyContainer {
		warnings = append(warnings, "this stops "+key+" and also sets aside the writes of "+others)
	}
	if c.HasList && c.Kind == state.CopyCheckpoint {
		warnings = append(warnings, "the new files in "+c.Volume.Name+" stay, because its checkpoint only lists most of its files")
	}
	if c.HasUnloggedTables {
		warnings = append(warnings, "the unlogged tables of "+key+" will be empty, because it was copied while it ran")
	}
	return warnings
}

// warningsOf returns the [RestoreWarnings] of all parts of a restore.
func warningsOf(v *state.View, op *volumes.Operation) (warnings []string) {
	all := state.CopiesOf(v, op.Stack)
	for _, p := range op.Parts {
		source := state.Copy{Stack: op.Stack, Service: p.Service} // a snapshot
		if at := slices.IndexFunc(all, func(c state.Copy) bool { return c.ID == p.Copy && p.Has(c.Volume) }); at >= 0 {
			source = all[at]
		}
		warnings = append(warnings, RestoreWarnings(v, &source)...)
	}
	slices.Sort(warnings)
	return slices.Compact(warnings)
}
