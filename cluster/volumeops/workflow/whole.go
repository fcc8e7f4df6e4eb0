package workflow

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
	for _, c := range all {
		if c.Kind != state.CopyCheckpoint {
			continue
		}
		service, _, _ := strings.Cut(c.Task, ".")
		key := series{Key(c.Volume), service}
		isKept := !seen[key]
		seen[key] = true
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
	stack, _ := applied(v, c.Stack)
	isOpen := stack.Applied != nil && (stack.Outcome.Kind == "" || stack.Outcome.Kind == state.Stalled)
	if isOpen && c.Created.Equal(stack.Outcome.Started) {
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
			if needed := reconcile.CheckpointLeftBy(v, c.Stack, v.ServiceSpec(hash)); needed != nil && needed.ID == c.ID {
				return false
			}
		}
	}
	return true
}

// LackingParts describes the databases and the deleted parts that a checkpoint does not have.
func LackingParts(v *state.View, id string) (lacks []string) {
	for _, c := range state.CopiesOf(v, "") {
		if c.ID == id && c.IsEssentialGap() {
			lacks = append(lacks, c.Volume.Name+" "+c.Skipped)
		}
	}
	return lacks
}

// findLacks describes the data that newer images have used and that a rollback does not restore: databases, and what had
// a checkpoint that is gone. Other data that got no checkpoint, such as a media library, does not count.
func findLacks(v *state.View, op *Operation, target state.Outcome) (lacks []string) {
	old, _ := v.Releases.Get(target.Release)
	stack, _ := applied(v, op.Stack)
	records := slices.DeleteFunc(state.CopiesOf(v, op.Stack), func(c state.Copy) bool {
		return c.Kind != state.CopyCheckpoint || !hasImages(v, &old.Value, c.Images)
	})
	var databases []string
	for _, m := range membersOf(v, op.Stack) {
		databases = append(databases, reconcile.DatabasesOf(v, op.Stack, m.spec)...)
	}
	for _, name := range old.Value.Names() {
		spec := v.ServiceSpec(old.Value.Services[name])
		if current := op.Images[name]; current == "" || current == imagesOf(spec) {
			continue
		}
		for _, key := range reconcile.DatabasesOf(v, op.Stack, spec) {
			if !strings.HasPrefix(key, op.Stack+"/") {
				lacks = append(lacks, "the database "+key+" is in another stack")
			}
		}
		for _, t := range targetsOf(v, op.Stack, spec) {
			if slices.ContainsFunc(op.Parts, func(p Part) bool { return p.has(t.Volume) }) {
				continue
			}
			record := state.Copy{Skipped: t.Skipped}
			if at := slices.IndexFunc(records, func(c state.Copy) bool { return Key(c.Volume) == Key(t.Volume) }); at >= 0 {
				record = records[at]
			}
			isDatabase := slices.Contains(databases, state.ServiceKey(op.Stack, t.Service))
			hadCheckpoint := record.Skipped == state.SkippedEvicted || record.Skipped == "" && hasCheckpoints(v, stack, spec)
			if !record.IsRestored && record.Skipped != state.SkippedSystemPath && (isDatabase || hadCheckpoint) {
				lacks = append(lacks, t.Volume.Name+" "+cmp.Or(record.Skipped, "has no checkpoint of that revision"))
			}
		}
	}
	slices.Sort(lacks)
	return slices.Compact(lacks)
}
