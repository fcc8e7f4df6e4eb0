package workflow

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says in a plan what can be undone if a new image fails.

// Prefixes of a volume's key under which a node reports why it would not restore a checkpoint unattended.
const (
	ObstacleOfOwnData  = "own:"
	ObstacleOfDatabase = "database:"
)

// bump is a service that gets a new image.
type bump struct {
	stack        string
	declarations *manifest.Stack // of the revision
	spec         *manifest.Service
	targets      []checkpoint.Target
	joined       []string // the only containers that are replaced
}

func (b *bump) key() string { return state.ServiceKey(b.stack, b.spec.Name) }

// name is the key of the service that the user has changed.
func (b *bump) name() string {
	return state.ServiceKey(b.stack, cmp.Or(strings.Join(b.joined, " and "), b.spec.Name))
}

func (b *bump) hasOwnData() bool {
	return slices.ContainsFunc(b.targets, func(t checkpoint.Target) bool { return !t.IsIndirect })
}

// undoForecast has the bumps of a plan, and what their nodes have found.
type undoForecast struct {
	v         *state.View
	bumps     []*bump
	obstacles map[string]string
}

// UndoNotes says whether the new images of a revision can be undone with their data. findObstacles returns, by volume
// key, why a node would take no checkpoint. See also [ObstacleOfOwnData].
func UndoNotes(
	v *state.View, b *manifest.Bundle, steps []plan.Step, findObstacles func([]state.Volume) map[string]string,
) (notes []string) {
	f := undoForecast{v: v, bumps: findBumps(v, b, steps)}
	var volumes []state.Volume
	for _, next := range f.bumps {
		for _, t := range next.targets {
			if t.Skipped == "" {
				volumes = append(volumes, t.Volume)
			}
		}
	}
	f.obstacles = findObstacles(volumes)
	var covered []string
	for _, next := range f.bumps {
		copied, names := f.copiedVolumes(next)
		left := migration.DescribeUnrestored(next.declarations, []*manifest.Service{next.spec}, copied)
		switch note := f.describe(next); {
		case note != "":
			notes = append(notes, note)
		case !next.hasOwnData() && len(migration.OwnDatabases(v, next.stack, next.spec)) == 0:
		case left != "":
			notes = append(notes, next.name()+" can be rolled back automatically, with the data in "+state.ListSome(names)+".")
		default:
			covered = append(covered, next.name())
		}
		if left != "" {
			notes = append(notes, "An undo of "+next.name()+" leaves "+left+".")
		}
	}
	if len(covered) > 0 {
		notes = append(notes, "These can be rolled back automatically, with their data: "+state.ListSome(covered)+".")
	}
	return notes
}

func findBumps(v *state.View, b *manifest.Bundle, steps []plan.Step) (all []*bump) {
	isOfSystem := func(t checkpoint.Target) bool { return t.Skipped == state.SkippedSystemPath }
	for _, step := range steps {
		isListed := func(o *bump) bool { return o.stack == step.Stack && o.spec.Name == step.Service }
		if spec := bumpedSpec(v, b, step); spec != nil && !slices.ContainsFunc(all, isListed) {
			at := slices.IndexFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == step.Stack })
			targets := slices.DeleteFunc(checkpoint.TargetsOfPart(v, step.Stack, spec, step.Joined), isOfSystem)
			all = append(all, &bump{step.Stack, &b.Stacks[at], spec.Only(step.Joined), targets, step.Joined})
		}
	}
	slices.SortFunc(all, func(a, b *bump) int { return cmp.Compare(a.key(), b.key()) })
	return all
}

// bumpedSpec returns the next spec of a step's service if that has other images, or nil.
func bumpedSpec(v *state.View, b *manifest.Bundle, step plan.Step) *manifest.Service {
	at := slices.IndexFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == step.Stack })
	svc, isKnown := v.Services.Get(state.ServiceKey(step.Stack, step.Service))
	if at < 0 || !isKnown || step.Action != plan.ActReplace {
		return nil
	}
	stack, _ := coverage.Applied(v, step.Stack)
	spec := b.Stacks[at].Service(step.Service)
	if spec == nil || coverage.ImagesOf(spec) == coverage.ImagesOf(v.ServiceSpec(svc.Value.Target)) {
		return nil
	}
	if !checkpoint.HasCheckpoints(v, stack, spec) && len(migration.OwnDatabases(v, step.Stack, spec)) == 0 {
		return nil
	}
	return spec
}

// describe returns the note of a bump, or "" if all the data that it has can roll back unattended.
func (f *undoForecast) describe(b *bump) string {
	databases, own := migration.DatabasesOf(f.v, b.stack, b.spec), migration.OwnDatabases(f.v, b.stack, b.spec)
	svc, _ := f.v.Services.Get(b.key())
	if upgrade := migration.ExplainMajorUpgrade(f.v.ServiceSpec(svc.Value.Stable), b.spec); upgrade != "" && b.hasOwnData() {
		return b.name() + " will fail: " + upgrade + "."
	}
	old := migration.CheckpointLeftBy(f.v, b.stack, b.spec)
	isOlder := old != nil && migration.IsOlderImage(f.v, b.stack, b.spec, coverage.ImagesOf(f.v.ServiceSpec(svc.Value.Target)))
	if !b.hasOwnData() && len(own) > 0 && !isOlder {
		return f.describeDatabases(b, own)
	}
	if !b.hasOwnData() && len(databases) > 0 && len(own) == 0 && checkpoint.SharedStorageOf(f.v, b.stack, b.spec) == "" {
		return "" // it has nothing to undo; a shared database never rolls back for one of its clients
	}
	if isOlder {
		note := b.name() + volumes.NoteOlderImage + ", on data that a newer one has used."
		if command := rollbackCommandFor(f.v, old); command != "" {
			note += " To roll the data back too, first run `" + command + "`."
		}
		return note
	}
	if gaps := f.gapsOf(b); len(gaps) > 0 {
		return fmt.Sprintf("If %s fails, not all of its data can be rolled back: %s.", b.name(), state.ListSome(gaps))
	}
	manual := f.manualReasons(b)
	if len(manual) == 0 || !b.hasOwnData() {
		return ""
	}
	if lacks := f.lacksOf(f.bumpsOf(b.stack)...); len(lacks) > 0 { // the command is for the whole stack
		return fmt.Sprintf("If %s fails, its data may need a backup: %s.", b.name(), state.ListSome(append(lacks, manual...)))
	}
	return fmt.Sprintf("If %s fails, its data may need `gitopsctl rollback %s --with-data`: %s.", b.name(), b.stack, state.ListSome(manual))
}

// describeDatabases is describe for an application whose data is all in some databases.
func (f *undoForecast) describeDatabases(b *bump, databases []string) string {
	why := f.gapsOf(b)
	if len(why) == 0 {
		why = f.manualReasons(b)
	}
	if len(why) == 0 {
		return ""
	}
	return fmt.Sprintf("If %s fails after it has used %s, it stays down: %s.",
		b.name(), state.ListSome(databases), state.ListSome(why))
}

func (f *undoForecast) bumpsOf(stack string) []*bump {
	return slices.DeleteFunc(slices.Clone(f.bumps), func(b *bump) bool { return b.stack != stack })
}

// partsOf returns the checkpoint that a bump would get.
func (f *undoForecast) partsOf(b *bump) (parts []state.Copy) {
	for _, t := range b.targets {
		t.Skipped = cmp.Or(t.Skipped, f.obstacles[volumes.Key(t.Volume)])
		parts = append(parts, t.Copy)
	}
	return parts
}

// copiedVolumes returns the volumes that the checkpoint of a bump would have, and their names.
func (f *undoForecast) copiedVolumes(b *bump) (volumes []state.Volume, names []string) {
	for _, c := range f.partsOf(b) {
		if c.Skipped == "" {
			volumes = append(volumes, c.Volume)
			names = append(names, c.Volume.Name)
		}
	}
	return volumes, names
}

// lacksOf returns why the checkpoint of some bumps of one stack would be incomplete.
func (f *undoForecast) lacksOf(bumps ...*bump) []string {
	var specs []*manifest.Service
	var parts []state.Copy
	for _, b := range bumps {
		specs = append(specs, b.spec)
		parts = append(parts, f.partsOf(b)...)
	}
	return migration.Lacks(f.v, bumps[0].stack, specs, parts)
}

// gapsOf describes all data of a bump that would get no checkpoint, whether a restore needs it or not.
func (f *undoForecast) gapsOf(b *bump) []string {
	gaps := f.lacksOf(b)
	for _, c := range f.partsOf(b) {
		if gap := c.Volume.Name + " " + c.Skipped; c.Skipped != "" && !c.IsIndirect && !slices.Contains(gaps, gap) {
			gaps = append(gaps, gap)
		}
	}
	if target := checkpoint.SharedStorageOf(f.v, b.stack, b.spec); target != "" {
		gaps = append(gaps, target+" is on shared storage")
	}
	return gaps
}

// manualReasons describes what keeps the data of a failed update from rolling back unattended, as far as a plan can tell.
func (f *undoForecast) manualReasons(b *bump) (why []string) {
	for _, t := range b.targets {
		if t.IsIndirect {
			why = append(why, f.obstacles[ObstacleOfDatabase+volumes.Key(t.Volume)])
			continue
		}
		for _, key := range t.Sharers {
			why = append(why, key+" can also write to "+t.Volume.Name)
		}
		why = append(why, f.obstacles[ObstacleOfOwnData+volumes.Key(t.Volume)])
	}
	for _, key := range migration.DatabasesOf(f.v, b.stack, b.spec) {
		why = append(why, f.whyNotUnit(b, key))
	}
	if b.spec.SkipsCheckpoints {
		why = append(why, "it has checkpoint: false")
	}
	if b.spec.NetworkMode == "host" {
		why = append(why, "its clients on the host network cannot be observed")
	}
	if b.spec.Update.FailureAction != "" {
		why = append(why, "it has a failure_action")
	}
	if b.spec.Job() {
		why = append(why, "it is a job")
	}
	return slices.Compact(slices.DeleteFunc(why, func(text string) bool { return text == "" }))
}

// whyNotUnit returns why a database would not roll back together with a bump, or "".
func (f *undoForecast) whyNotUnit(b *bump, database string) string {
	isBumped := func(key string) bool {
		return slices.ContainsFunc(f.bumps, func(o *bump) bool { return o.key() == key })
	}
	if obstacle := whyNotMember(f.v, database, SoleTaskOf(f.v, b.key()).Node, b.targets); obstacle != "" {
		return "its database " + database + " " + obstacle
	}
	if isBumped(database) {
		return "its database " + database + " is updated too"
	}
	for _, m := range coverage.MembersOf(f.v, b.stack) {
		runs := !m.Spec.Job() || isBumped(m.Key())
		if m.Key() != b.key() && runs && slices.Contains(migration.DatabasesOf(f.v, b.stack, m.Spec), database) {
			return m.Key() + " also uses " + database
		}
	}
	return ""
}

// describeLeftByRollback names what the newer images of a stack can write, and a rollback does not restore, or returns "".
func describeLeftByRollback(v *state.View, op *volumes.Operation) string {
	old, _ := v.Releases.Get(op.Rollback.Release)
	var newer []*manifest.Service
	for key, e := range v.Services.Below(op.Stack + "/") {
		spec := v.ServiceSpec(e.Value.Target)
		if coverage.ImagesOf(spec) != coverage.ImagesOf(v.ServiceSpec(old.Value.Services[key[len(op.Stack)+1:]])) {
			newer = append(newer, spec)
		}
	}
	_, rel := coverage.Applied(v, op.Stack)
	if left := migration.DescribeUnrestored(&rel.Stack, newer, op.Volumes()); left != "" {
		return "the rollback leaves " + left
	}
	return ""
}
