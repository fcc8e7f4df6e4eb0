package migration

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the `rollback --with-data` that undoes an update. It asks the command's own planner, so that no
// message names another copy.

// DataRollback is what `rollback --with-data` would do.
type DataRollback struct {
	Revision string    // the command's argument, or ""
	Release  string    // to which it returns
	Time     time.Time // later writes are set aside
	Lacks    []string  // why it needs --partial
	Others   string    // see [OtherWriters]
}

// RollbackPlanner plans the command for a revision, which may be empty. It returns false if the command would refuse.
type RollbackPlanner func(v *state.View, stack, revision string) (DataRollback, bool)

// FindDataRollback returns the rollback to the data with which a service left its old spec, or after a downgrade its
// current one. It prefers the given revision, which may be empty.
func FindDataRollback(
	v *state.View, stack, revision string, old, current *manifest.Service, planRollback RollbackPlanner,
) (DataRollback, bool) {
	wanted := old
	c := CheckpointLeftBy(v, stack, old)
	if own := CheckpointLeftBy(v, stack, current); c == nil && own != nil {
		wanted = current
		c = own
	}
	if c == nil && !isInSnapshot(v, stack, old) {
		return DataRollback{}, false
	}
	revisions := []string{revision}
	if c != nil {
		if o, isKnown := DeployedBefore(v, c); isKnown {
			before := state.Applied{Revision: o.Revision, Release: o.Release}
			revisions = append(revisions, deployment.RevisionName(lookup.Stack(v, stack), before))
		}
	}
	for _, name := range revisions {
		plan, isPossible := planRollback(v, stack, name)
		spec := v.FindSpec(lookup.ReleaseByHash(v, plan.Release).Services[old.Name])
		if isPossible && (spec == nil || imagesOf(spec) == imagesOf(wanted)) { // a deployment leaves out a stopped service
			plan.Revision = name
			return plan, true
		}
	}
	return DataRollback{}, false
}

// isInSnapshot reports whether the data of a service, or of its databases, was backed up before an update.
func isInSnapshot(v *state.View, stack string, spec *manifest.Service) bool {
	users := append(MigratableDatabases(v, stack, spec), state.ServiceKey(stack, spec.Name))
	return slices.ContainsFunc(users, func(key string) bool { return hasSnapshot(v, key) })
}

func hasSnapshot(v *state.View, key string) bool {
	policy := v.ServiceSpec(lookup.Service(v, key).Target).Backup
	return policy != nil && policy.BeforeUpdate && volumes.HasSnapshot(v, key)
}
