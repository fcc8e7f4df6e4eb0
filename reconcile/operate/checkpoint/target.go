package checkpoint

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file chooses the deployment to which a rollback with data returns.

// RollbackTarget returns the deployment that a revision, a release or the ID of a checkpoint names. Without a name, it is
// the one before the last change to a newer image.
func RollbackTarget(v *state.View, stack *state.Stack, name string) (state.Outcome, bool) {
	if c := checkpointNamed(v, stack.Name, name); c != nil {
		return migration.DeployedBefore(v, c)
	}
	if name != "" {
		return operate.RollbackTarget(v, *stack, name)
	}
	change, found := lastUpgrade(v, stack, changesOfData(v, stack))
	undoesRollback := found && change.To.Started.Equal(stack.Outcome.Started)
	isCodeBack := stack.IsRollback() && stack.Pinned.ID != catalog.RolloutRolledback && !undoesRollback
	if found && !isCodeBack {
		return change.From, true
	}
	if stack.IsRollback() {
		name = deployment.RevisionName(stack, *stack.Applied)
	}
	return operate.RollbackTarget(v, *stack, name)
}

func checkpointsOf(v *state.View, stack string) []state.Copy {
	return slices.DeleteFunc(state.CopiesOf(v, stack), func(c state.Copy) bool { return c.Kind != state.CopyCheckpoint })
}

func checkpointNamed(v *state.View, stack, id string) *state.Copy {
	all := checkpointsOf(v, stack)
	if at := slices.IndexFunc(all, func(c state.Copy) bool { return c.ID == id }); at >= 0 {
		return &all[at]
	}
	return nil
}

// changesOfData returns the image changes that may have migrated data. One that failed without a copy has not started.
func changesOfData(v *state.View, stack *state.Stack) []migration.ImageChange {
	mayMigrate := func(spec *manifest.Service) bool {
		return spec.Schedule == nil && !data.IsPlainProxy(spec) && len(TargetsOf(v, stack.Name, spec)) > 0
	}
	all, snapshots := checkpointsOf(v, stack.Name), volumes.SortedOperations(v, volumes.RollbackPoints, stack.Name+"/")
	return slices.DeleteFunc(migration.ImageChanges(v, stack, mayMigrate), func(change migration.ImageChange) bool {
		isOwnCopy := func(c state.Copy) bool { return c.Created.Equal(change.To.Started) }
		isOwnSnapshot := func(e state.Entry[volumes.Operation]) bool { return e.Value.Gate.Started.Equal(change.To.Started) }
		hasWorked := change.To.WorkingRelease() == change.To.Release
		return !hasWorked && !slices.ContainsFunc(all, isOwnCopy) && !slices.ContainsFunc(snapshots, isOwnSnapshot)
	})
}

// lastUpgrade returns the newest change to a newer image. It passes over one from a release that was not seen to work, if
// an earlier one has a copy.
func lastUpgrade(v *state.View, stack *state.Stack, changes []migration.ImageChange) (last migration.ImageChange, found bool) {
	all := checkpointsOf(v, stack.Name)
	for _, change := range changes {
		own := slices.DeleteFunc(slices.Clone(all), func(c state.Copy) bool { return !c.Created.Equal(change.To.Started) })
		isProven := slices.ContainsFunc(own, func(c state.Copy) bool { return !c.IsInterim })
		switch {
		case !change.IsNewer:
		case isProven || !found && len(own) == 0:
			return change, true
		case !found:
			last, found = change, true
		}
	}
	return last, found
}

// checkUnambiguous returns an error if another checkpoint than the chosen one could be meant too, because the history no
// longer shows which image is newer, or because no record says whether the old images worked on it.
func checkUnambiguous(v *state.View, stack *state.Stack, name string, chosen []state.Copy) error {
	if len(chosen) == 0 || checkpointNamed(v, stack.Name, name) != nil {
		return nil
	}
	first, changes := chosen[0], changesOfData(v, stack)
	isUnsure := name == "" && len(stack.History) >= state.KeepHistory && len(changes) > 1 && !changes[0].IsNewer &&
		changes[len(changes)-1].To.Started.Equal(first.Created)
	for _, c := range checkpointsOf(v, stack.Name) {
		isCandidate := c.ID != first.ID && c.Volume == first.Volume && c.IsUsable() && !c.IsRestored
		isOfRevert := isUnsure && c.Created.Equal(changes[0].To.Started)
		newer := &first
		if c.Created.After(first.Created) {
			newer = &c
		}
		isUnrecorded := newer.Kind == state.CopyCheckpoint && newer.Release == "" && hasSameImages(c.Images, first.Images)
		if isCandidate && (isOfRevert || isUnrecorded) {
			return refuse.Conflictf("two checkpoints could be right; choose one, whose later writes are set aside:%s%s",
				describeChoice(v, &first), describeChoice(v, &c))
		}
	}
	return nil
}

func describeChoice(v *state.View, c *state.Copy) string {
	o, _ := migration.DeployedBefore(v, c)
	return fmt.Sprintf(" `gitopsctl rollback %s %s --with-data` returns to %s with the data of %s.",
		c.Stack, c.ID, o.Revision, c.Taken.UTC().Format(time.RFC3339))
}
