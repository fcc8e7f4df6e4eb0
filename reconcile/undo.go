package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/answers"
	"github.com/gitopsd/gitopsd/reconcile/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/migration"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file returns a failed service to its stable spec after its data has gone back to a checkpoint.

// CauseMigrated marks a failure whose next step can take the data back too.
const CauseMigrated = migration.CauseMigrated

// DataRollback is what `rollback --with-data` would do.
type DataRollback = migration.DataRollback

// DeclareRollbackPlanner registers the planner of that command, from which a status takes its advice. Call it from init.
func DeclareRollbackPlanner(plan func(v *state.View, stack, revision string) (DataRollback, bool)) {
	migration.DeclareRollbackPlanner(plan)
}

// DatabasesOf returns the keys of the databases that a service of a stack uses, including those of other stacks.
func DatabasesOf(v *state.View, stack string, client *manifest.Service) []string {
	return migration.DatabasesOf(v, stack, client)
}

// OtherWriters describes the programs outside its stack that may have written to a database, or returns "".
func OtherWriters(v *state.View, database string) string { return migration.OtherWriters(v, database) }

// ForeignClients returns the keys of the services of other stacks that use a service as their database.
func ForeignClients(v *state.View, database string) []string {
	return migration.ForeignClients(v, database)
}

// IsDatabase reports whether a service listens on the port of a database, or has the image of one.
func IsDatabase(v *state.View, key string, spec *manifest.Service) bool {
	return migration.IsDatabase(v, key, spec)
}

// IsPlainProxy reports whether a service is a proxy that rolls back without its data.
func IsPlainProxy(spec *manifest.Service) bool { return migration.IsPlainProxy(spec) }

// CheckpointLacks describes what keeps some parts from undoing the updates of some services of a stack.
func CheckpointLacks(v *state.View, stack string, updated []*manifest.Service, parts []state.Copy) []string {
	return migration.Lacks(v, stack, updated, parts)
}

// DeployedBefore returns the deployment whose images last wrote the data of a checkpoint.
func DeployedBefore(v *state.View, c *state.Copy) (state.Outcome, bool) {
	return migration.DeployedBefore(v, c)
}

// ReasonCheckpointSkipped is the note of a deployment that has started a new image on data without a checkpoint.
const ReasonCheckpointSkipped = migration.ReasonSkipped

// HasStarted reports whether a container of a task has ever run.
func HasStarted(v *state.View, t state.Task) bool { return migration.HasStarted(v, t) }

// CheckpointLeftBy returns the unrestored checkpoint with which a service left the images of a spec, or nil.
func CheckpointLeftBy(v *state.View, stack string, spec *manifest.Service) *state.Copy {
	return migration.CheckpointLeftBy(v, stack, spec)
}

// requestUndos asks for the checkpoints of failed services. It is in the plan that pauses them, so that their new tasks
// get no traffic in between.
func (s *stackRun) requestUndos() {
	for _, name := range s.names {
		svc := s.plannedService(name)
		if !deployment.HasFailed(svc) {
			continue
		}
		key := state.ServiceKey(s.name, name)
		if undo := migration.NeededUndo(s.v, key, svc); undo != nil {
			old, _ := state.Undos.Get(s.v, key)
			s.plan.Items = append(s.plan.Items, state.Item{state.Undos.Put(key, old.Version, *undo)})
		}
	}
}

// requestUndoForSite asks for the checkpoint of the one service whose data keeps a deployment that has broken a site from
// going back, and reports whether it did. Its node agrees if, for example, that data has not changed.
func (s *stackRun) requestUndoForSite(routes *answers.Result) bool {
	stable := s.rollbackRelease()
	mayGoBack := routes.MustUndo && stable != nil && s.next.Pinned == nil && deployment.IsOpen(&s.next)
	if !mayGoBack || s.v.Format < state.MachinesFormat {
		return false
	}
	for _, name := range s.names {
		key, svc := state.ServiceKey(s.name, name), s.plannedService(name)
		task := migration.SoleMigrator(s.v, key, stable.Services[name])
		isCandidate := task != "" && svc.Step == state.StepDone && s.v.ServiceSpec(svc.Target).Update.FailureAction == ""
		if !isCandidate || state.UndoOf(s.v, key, svc).Task != "" || s.obstacleApartFrom(s.changeSince(stable), name) != "" {
			continue
		}
		old, _ := state.Undos.Get(s.v, key)
		undo := state.Undo{Task: task, Why: answers.Describe(routes.Site, s.name), Deployment: s.next.Outcome.Started}
		s.plan.Items = append(s.plan.Items, state.Item{state.Undos.Put(key, old.Version, undo)})
		return true
	}
	return false
}

// rollBackAfterUndo rolls the service back if its data has been restored, and reports whether it did.
func (s *serviceRun) rollBackAfterUndo(svc *state.Service) bool {
	undo := state.UndoOf(s.v, s.key, svc)
	if undo.SetAside != "" && !undo.Deployment.IsZero() { // its own rollout has ended
		svc.Stable, svc.StableRevision = change.StableSpec(s.v, &s.next, s.service), s.next.Stable.Revision
	}
	if undo.SetAside == "" || !deployment.CanRollBack(s.v, svc) {
		return false
	}
	svc.Reason = undo.Why.Restate("%s; no client had written to the new version, so its data was restored too, "+
		"and what it wrote is set aside for 7 days as copy %s", undo.Why.Message, undo.SetAside)
	svc.Reason.Message += migration.DescribeSetAside(s.v, s.name, undo) + migration.MentionSkipped(s.v, s.name)
	svc.Reason.Message += migration.ExplainUndone(s.v, s.name, s.v.ServiceSpec(svc.Target))
	s.rollback(svc)
	return true
}
