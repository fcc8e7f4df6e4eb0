package migration

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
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
	if why.ID == catalog.RolloutMigrating {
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
	if len(started) != 1 || !IsWatched(v, &started[0].Task) && len(SoleDatabases(v, &started[0].Task)) == 0 {
		return ""
	}
	return started[0].ID
}

// IsUndoing reports whether a service is about to roll back with its data.
func IsUndoing(v *state.View, key string, svc *state.Service) bool {
	undo := state.UndoOf(v, key, svc)
	return undo.Task != "" && undo.Refusal == "" || NeededUndo(v, key, svc) != nil
}

// IsWatched reports whether a task's own checkpoints are all that its old version needs, unless its node objects. They
// are not if an earlier task of the deployment, such as a job, may have migrated its database or its files.
func IsWatched(v *state.View, t *state.Task) bool {
	copies := state.CopiesOfTask(v, t.Stack, t.ID)
	own := slices.IndexFunc(copies, func(c state.Copy) bool {
		return c.Volume.Node == t.Node && c.IsExclusive && (c.IsUsable() || c.IsGap())
	})
	return own >= 0 && !slices.ContainsFunc(state.CopiesOf(v, t.Stack), func(c state.Copy) bool {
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

// CheckpointLeftBy returns the checkpoint with which a service left the images of a spec, unless it was restored, or
// nil. Those images would thus start on data that newer ones have used.
func CheckpointLeftBy(v *state.View, stack string, spec *manifest.Service) *state.Copy {
	if resolvesAgain(v, stack, spec) {
		return nil
	}
	all := slices.DeleteFunc(state.CopiesOf(v, stack), func(c state.Copy) bool {
		return c.Kind != state.CopyCheckpoint || c.IsInterim || c.Images[spec.Name] != imagesOf(spec)
	})
	wasRestored := func(c state.Copy) bool { return c.ID == all[0].ID && c.IsRestored }
	at := slices.IndexFunc(all, func(c state.Copy) bool { return c.ID == all[0].ID && c.IsUsable() })
	if at < 0 || spec.Job() || slices.ContainsFunc(all, wasRestored) {
		return nil
	}
	return &all[at]
}

// resolvesAgain reports whether a spec with pull_policy: always follows a refreshed one. Its tag then does not stand for
// the image that the refresh has replaced.
func resolvesAgain(v *state.View, stack string, spec *manifest.Service) bool {
	svc := lookup.Service(v, state.ServiceKey(stack, spec.Name))
	isUpdate := svc.Stable != svc.Target && !lookup.Stack(v, stack).IsRollback() && v.ServiceSpec(svc.Stable).IsRefreshed()
	return isUpdate && images.FollowsTag(spec.Main())
}

// ExplainUndone returns the end of the message about an undone spec that may be unable to read the data.
func ExplainUndone(v *state.View, stack string, spec *manifest.Service) string {
	stable := v.ServiceSpec(lookup.Service(v, state.ServiceKey(stack, spec.Name)).Stable)
	switch c, upgrade := CheckpointLeftBy(v, stack, spec), ExplainMajorUpgrade(stable, spec); {
	case upgrade != "":
		return "; " + upgrade
	case c != nil && !hasLeftOlderImage(v, c):
		return "; this older image met newer data (to restore its own, see `gitopsctl rollback --help`)"
	case spec.Backup != nil && len(spec.Backup.Dump) > 0:
		return " (a major upgrade by dump needs `x-gitops: {rollout: {checkpoint: false}}`)"
	}
	return ""
}

// hasLeftOlderImage reports whether the current deployment is no downgrade for the service of an earlier checkpoint.
func hasLeftOlderImage(v *state.View, earlier *state.Copy) bool {
	return slices.ContainsFunc(currentCheckpoint(v, earlier.Stack), func(c state.Copy) bool {
		return !c.IsInterim && c.Volume == earlier.Volume
	})
}

// currentCheckpoint returns the parts of the checkpoint of a stack's current deployment.
func currentCheckpoint(v *state.View, stack string) []state.Copy {
	started := lookup.Stack(v, stack).Outcome.Started
	return slices.DeleteFunc(state.CopiesOf(v, stack), func(c state.Copy) bool {
		return c.Kind != state.CopyCheckpoint || !c.Created.Equal(started)
	})
}

// IsCodeOnly reports whether an undo has found nothing to restore.
func IsCodeOnly(v *state.View, stack string, undo state.Undo) bool {
	isOwn := func(c state.Copy) bool { return !c.IsIndirect && c.Skipped == "" }
	return !undo.WithDatabases && !slices.ContainsFunc(state.CopiesOfTask(v, stack, undo.Task), isOwn)
}

// DescribeSetAside returns the end of the message about an undo: the files of host paths that it has set aside, some of
// which may be those of a writer that the node could not see, and what it has not restored.
func DescribeSetAside(v *state.View, stack string, undo state.Undo) string {
	copies := state.CopiesOfTask(v, stack, undo.Task)
	at := slices.IndexFunc(copies, func(c state.Copy) bool { return !c.IsIndirect })
	if at < 0 {
		return ""
	}
	coverage := describeCoverage(v, stack, copies[at].Service, undo)
	if undo.HostFiles == 0 {
		return coverage
	}
	return fmt.Sprintf(", with %s (`gitopsctl volume copies --files %s` on %s lists them, and "+
		"`gitopsctl volume recover %[2]s` brings the whole copy back)",
		state.Count(undo.HostFiles, "host file"), undo.SetAside, v.NodeName(copies[at].Volume.Node)) + coverage
}

// NoteSkipped returns that note for the current deployment of a stack, or the zero value.
func NoteSkipped(v *state.View, stack string) state.Reason {
	var gaps []string
	for _, c := range currentCheckpoint(v, stack) {
		if c.IsGap() {
			gaps = append(gaps, c.Volume.Name+" (it "+c.Skipped+")")
		}
	}
	if len(gaps) == 0 {
		return state.Reason{}
	}
	return state.Reason{ID: catalog.CheckpointSkipped, Message: "there is no checkpoint of " + state.ListSome(gaps)}
}

// MentionSkipped returns the same note as the end of a message, or "".
func MentionSkipped(v *state.View, stack string) string {
	return strings.TrimSuffix("; "+NoteSkipped(v, stack).Message, "; ")
}
