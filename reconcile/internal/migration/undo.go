package migration

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/answers"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides when a failed update returns to its checkpoints by itself. The task's node has the last word,
// because only it can tell whether a client has reached the task.

// CauseMigrated marks a failure whose next step can take the data back too.
const CauseMigrated state.CauseCode = "migrated"

// NeededUndo returns the request that a failed service has yet to make, or nil.
func NeededUndo(v *state.View, key string, svc *state.Service) *state.Undo {
	hasOneFailure := deployment.HasFailed(svc) && len(svc.Failed) == 1
	if !hasOneFailure || !svc.Migrated || svc.Hold == state.HoldStopped || !deployment.CanRollBack(v, svc) {
		return nil
	}
	if v.ServiceSpec(svc.Target).Update.FailureAction != "" || state.UndoOf(v, key, svc).Task != "" {
		return nil
	}
	if SoleMigrator(v, key, svc.Stable) != svc.Failed[0] {
		return nil
	}
	why := svc.Reason
	if why.ID == rollout.ReasonMigrating {
		why = findErrorPage(v, &v.Tasks.Ref(svc.Failed[0]).Value)
	}
	if why.ID == "" {
		return nil
	}
	return &state.Undo{Task: svc.Failed[0], Why: why}
}

// SoleMigrator returns the task that has run a new image on a service's data since an old spec, if it is the only one and
// its node watches it. Otherwise it returns "".
func SoleMigrator(v *state.View, key, oldHash string) string {
	started := slices.DeleteFunc(deployment.TasksOf(v, key), func(t rollout.Task) bool { return t.Spec == oldHash || !hasStarted(&t) })
	if len(started) != 1 || !hasExclusiveCheckpoint(v, &started[0].Task) {
		return ""
	}
	return started[0].ID
}

// IsUndoing reports whether a service is about to roll back with its data.
func IsUndoing(v *state.View, key string, svc *state.Service) bool {
	undo := state.UndoOf(v, key, svc)
	return undo.Task != "" && undo.Refusal == "" || NeededUndo(v, key, svc) != nil
}

// hasExclusiveCheckpoint reports whether a task's own checkpoints are all that its old version needs. They are not if
// an earlier task of the deployment, such as a job, may have migrated its database or its files.
func hasExclusiveCheckpoint(v *state.View, t *state.Task) bool {
	copies := state.CopiesOf(v, t.Stack)
	own := slices.IndexFunc(copies, func(c state.Copy) bool {
		return c.Task == t.ID && c.Volume.Node == t.Node && c.IsExclusive && c.IsUsable()
	})
	return own >= 0 && !slices.ContainsFunc(copies, func(c state.Copy) bool {
		return c.ID == copies[own].ID && c.Task != t.ID && c.Images[t.Service] != ""
	})
}

// findErrorPage returns the failure of a task that has finished starting, and answers with an error. A program that is
// still migrating gives no answer, or one of 502, 503 and 504.
func findErrorPage(v *state.View, t *state.Task) state.Reason {
	for _, e := range state.Sites.Below(v, t.Stack+"/") {
		site := &e.Value
		hasFailed := site.IsTrial && site.Task == t.ID && site.Proxy == "" && !site.Confirmed.IsZero()
		if hasFailed && slices.Contains([]state.SiteAnswer{"404", "500", state.AnswerLoop}, site.Answer) {
			return answers.Describe(site, t.Stack)
		}
	}
	return state.Reason{}
}

// HasCheckpoint reports whether `rollback --with-data` can undo a service's update since the stack was last deployed.
// An empty service stands for any.
func HasCheckpoint(v *state.View, stack, service string) bool {
	history := lookup.Stack(v, stack).History
	deployed := slices.IndexFunc(history, func(o state.Outcome) bool { return o.WorkingRelease() != "" })
	return deployed >= 0 && slices.ContainsFunc(state.CopiesOf(v, stack), func(c state.Copy) bool {
		isUnused := c.Kind == state.CopyCheckpoint && c.IsUsable() && !c.IsInterim && !c.IsRestored
		return isUnused && c.Created.After(history[deployed].Started) && (service == "" || c.Images[service] != "")
	})
}

// canRestoreData reports whether a checkpoint or a beforeUpdate snapshot has the data from before a service's update.
func canRestoreData(v *state.View, key string) bool {
	stack, service, _ := strings.Cut(key, "/")
	svc, _ := v.Services.Get(key)
	policy := v.ServiceSpec(svc.Value.Target).Backup
	hasSnapshot := policy != nil && policy.BeforeUpdate && volumes.HasSnapshot(v, key)
	return hasSnapshot || HasCheckpoint(v, stack, service) || CheckpointLeftBy(v, stack, v.ServiceSpec(svc.Value.Target)) != nil
}

// OfferData returns the end of a message about old code that meets newer data, if a checkpoint can help.
func OfferData(v *state.View, stack, service string) string {
	if !HasCheckpoint(v, stack, service) {
		return ""
	}
	return " (`gitopsctl rollback " + stack + " --with-data` restores the data from before)"
}

// CheckpointLeftBy returns the checkpoint with which a service left the images of a spec, unless it was restored, or
// nil. Those images would thus start on data that newer ones have used.
func CheckpointLeftBy(v *state.View, stack string, spec *manifest.Service) *state.Copy {
	var images []string
	for i := range spec.Containers {
		images = append(images, spec.Containers[i].Image)
	}
	all := slices.DeleteFunc(state.CopiesOf(v, stack), func(c state.Copy) bool {
		return c.Kind != state.CopyCheckpoint || c.IsInterim || c.Images[spec.Name] != strings.Join(images, " ")
	})
	wasRestored := func(c state.Copy) bool { return c.ID == all[0].ID && c.IsRestored }
	at := slices.IndexFunc(all, func(c state.Copy) bool { return c.ID == all[0].ID && c.IsUsable() })
	if at < 0 || spec.Job() || slices.ContainsFunc(all, wasRestored) {
		return nil
	}
	return &all[at]
}

// RestorableSince returns when the checkpoint was taken with which a service left one of some specs, or zero if there
// is none that has all its databases.
func RestorableSince(v *state.View, stack string, specs ...*manifest.Service) time.Time {
	isForeign := func(key string) bool { return lookup.StackName(key) != stack }
	for _, spec := range specs {
		c := CheckpointLeftBy(v, stack, spec)
		if c == nil || slices.ContainsFunc(DatabasesOf(v, stack, spec), isForeign) {
			continue
		}
		if !slices.ContainsFunc(state.CopiesOf(v, stack), func(o state.Copy) bool { return o.ID == c.ID && o.IsEssentialGap() }) {
			return c.Taken
		}
	}
	return time.Time{}
}

// ExplainUndone returns the end of the message about an undone spec that may be unable to read the data.
func ExplainUndone(v *state.View, stack string, spec *manifest.Service) string {
	switch {
	case CheckpointLeftBy(v, stack, spec) != nil:
		return "; this older image met newer data (`gitopsctl rollback " + stack + " --with-data` restores its own)"
	case spec.Backup != nil && len(spec.Backup.Dump) > 0:
		return " (a major upgrade by dump needs `x-gitops: {rollout: {checkpoint: false}}`)"
	}
	return ""
}

// WarnOfOtherWriters returns the end of the message about a task's undo, if that has restored host paths. The node stalls
// for each other writer that it sees, but it does not see all of them on every system.
func WarnOfOtherWriters(v *state.View, stack string, undo state.Undo) string {
	var paths []string
	for _, c := range state.CopiesOf(v, stack) {
		wasRestored := c.Task == undo.Task && c.Skipped == "" && (!c.IsIndirect || undo.WithDatabases)
		if wasRestored && c.Volume.Kind == manifest.MountBind {
			paths = append(paths, c.Volume.Name)
		}
	}
	if len(paths) == 0 {
		return ""
	}
	return ", together with anything that another program wrote to " + state.ListSome(paths) + " during the update"
}

// findGap returns data that had no checkpoint when a failed task of a paused service started, or nil.
func findGap(v *state.View, key string, svc *state.Service) *state.Copy {
	for _, c := range state.CopiesOf(v, lookup.StackName(key)) {
		if c.IsGap() && slices.Contains(svc.Failed, c.Task) {
			return &c
		}
	}
	return nil
}
