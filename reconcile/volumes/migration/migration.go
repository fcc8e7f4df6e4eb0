// Package migration protects migrations. A new version may migrate data when it starts. Stopping it may damage the data,
// and the previous version may be unable to read the result.
package migration

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// hasStarted reports whether a container of the task has ever run.
func hasStarted(t *rollout.Task) bool {
	r := &t.Report
	if t.IsRenewalPending(r) {
		return false
	}
	exited := r.Ended.ID != "" || r.Reason.ID == catalog.TaskExited || r.Phase == state.PhaseComplete
	return exited || r.Running() || !t.Done.IsZero() || (r.Phase == state.PhaseWaiting && converge.HasBegun(*r))
}

// MayHaveMigrated reports whether an image other than the stable one has run on the files of
// a service, or on its database.
func MayHaveMigrated(v *state.View, key string, svc *state.Service) bool {
	if svc.Migrated || svc.Stable == svc.Target {
		return svc.Migrated
	}
	if !v.Specs.Has(svc.Stable) {
		return false
	}
	for _, e := range v.TasksOf(key) {
		if e.Value.Spec != svc.Stable && ranNewImageOnData(v, e.Value, oldVersion{e.Value.Stack, svc.Stable}) {
			return true
		}
	}
	return false
}

// MayHaveChangedMounts reports whether a new image of another service in the stack, such as a job, has run on data that a
// spec mounts, even read-only.
func MayHaveChangedMounts(v *state.View, stack *state.Stack, declarations *manifest.Stack, spec *manifest.Service) bool {
	var mounted []data.Mount
	for _, c := range spec.Containers {
		for _, m := range c.Mounts {
			m.ReadOnly = false
			if own, isData := data.MountOf(declarations, c.Name, m); isData {
				mounted = append(mounted, own)
			}
		}
	}
	for id, e := range v.Tasks.Below(stack.Name + "/") {
		t := rollout.Task{Task: e.Value, Report: *lookup.Report(v, id)}
		if len(mounted) == 0 || t.Service == spec.Name || !hasStarted(&t) {
			continue
		}
		isEarlierRun := t.Report.HasFinished() && t.Made.Before(stableSince(stack))
		written := data.Stored(v, data.StackOfTask(v, &t.Task), v.ServiceSpec(t.Spec), t.Report.Volumes)
		isShared := change.WouldShareData(written, mounted, true)
		if isShared && !isEarlierRun && hasAnyNewImage(v, t.Task, change.StableSpec(v, stack, t.Service)) {
			return true
		}
	}
	return false
}

// stableSince returns when the last deployment that worked began, or zero.
func stableSince(stack *state.Stack) time.Time {
	for _, o := range stack.History {
		if o.Kind == state.Deployed {
			return o.Started
		}
	}
	return time.Time{}
}

// oldVersion is a spec that has run in a stack.
type oldVersion struct{ stack, hash string }

// ranNewImageOnData reports whether a task has run an image that the old spec lacks, on its files or on a database of
// both.
func ranNewImageOnData(v *state.View, t state.Task, old oldVersion) bool {
	return ranNewImageOnFiles(v, t, old) || ranNewImageOnDatabase(v, t, old)
}

func mayHaveRun(v *state.View, t state.Task) bool {
	mayRunUnseen := t.IsAuthorized && (nodes.IsAbsent(v, t.Node) || nodes.IsUnheard(v, t.Node))
	return v.Specs.Has(t.Spec) && v.Reports.Has(t.ID) && (mayRunUnseen || HasStarted(v, t))
}

func ranNewImageOnFiles(v *state.View, t state.Task, old oldVersion) bool {
	return mayHaveRun(v, t) && hasNewImageOnFiles(v, t, old)
}

func ranNewImageOnDatabase(v *state.View, t state.Task, old oldVersion) bool {
	return mayHaveRun(v, t) && hasNewImageOnDatabase(v, t, old)
}

func hasNewImageOnFiles(v *state.View, t state.Task, old oldVersion) bool {
	spec := v.ServiceSpec(t.Spec)
	isNew := func(m data.Mount) bool { return hasNewImage(v, t, spec.Container(m.Container), old) }
	return !data.IsPlainProxy(spec) && slices.ContainsFunc(ownFiles(v, &t, spec), isNew)
}

func hasNewImageOnDatabase(v *state.View, t state.Task, old oldVersion) bool {
	spec := v.ServiceSpec(t.Spec)
	wasUsed := func(key string) bool { return slices.Contains(DatabasesOf(v, old.stack, v.ServiceSpec(old.hash)), key) }
	isNew := func(c manifest.Container) bool {
		mayMigrate := c.Name == spec.Main().Name || c.PreStart
		return mayMigrate && hasNewImage(v, t, &c, old)
	}
	hasDatabase := lookup.Report(v, t.ID).HasUsedDatabase || slices.ContainsFunc(OwnDatabases(v, t.Stack, spec), wasUsed)
	return hasDatabase && slices.ContainsFunc(spec.Containers, isNew)
}

// ownFiles returns the mounts of a task whose data a new image may migrate.
func ownFiles(v *state.View, t *state.Task, spec *manifest.Service) []data.Mount {
	mounts := data.Stored(v, data.StackOfTask(v, t), spec, lookup.Report(v, t.ID).Volumes)
	if isSingleWriter := !mayOverlap(spec) && !spec.ShareData; isSingleWriter {
		return mounts
	}
	return slices.DeleteFunc(mounts, func(m data.Mount) bool { return !m.Kind.Has(manifest.GuardMigration) })
}

// hasNewImage reports whether a container of a task has an image that the old spec lacks.
func hasNewImage(v *state.View, t state.Task, c *manifest.Container, old oldVersion) bool {
	digest := lookup.Report(v, t.ID).Images[c.Name]
	return !slices.ContainsFunc(v.ServiceSpec(old.hash).Containers, func(was manifest.Container) bool {
		if pinned := images.PinOf(v, old.stack, old.hash, was.Name); pinned != "" && digest != "" {
			return pinned == digest
		}
		return images.IsSameImage(v, old.stack, &was, c)
	})
}

// dataAtRisk describes the data that a task may migrate, or returns "". The task must have another image or command
// than the stable version. The data is its own or that of a service that it may use.
func dataAtRisk(v *state.View, t state.Task, stable string) string {
	spec := v.FindSpec(t.Spec)
	if spec == nil || t.Spec == stable || data.IsPlainProxy(spec) {
		return ""
	}
	spec = t.UpdatedPart(spec)
	old := v.ServiceSpec(stable)
	hasNewCommand := func(c manifest.Container) bool {
		was := old.Container(c.Name)
		return was == nil || !reflect.DeepEqual(was.Command, c.Command) || !reflect.DeepEqual(was.Entrypoint, c.Entrypoint)
	}
	if !slices.ContainsFunc(spec.Containers, hasNewCommand) && !hasAnyNewImage(v, t, stable) {
		return ""
	}
	if writesData(v, t, spec) {
		return "its data"
	}
	var servers []string
	for key := range v.Services.Below(t.Stack + "/") {
		for _, other := range v.TasksOf(key) {
			e := v.Specs.Ref(other.Value.Spec)
			if e != nil && mayUse(spec, &e.Value.Service) && writesData(v, other.Value, &e.Value.Service) {
				servers = append(servers, other.Value.Service)
				break
			}
		}
	}
	if len(servers) == 0 {
		return ""
	}
	return "the data of " + state.ListSome(servers)
}

// mayUse reports whether a service may be a client of another one of its stack. A service that declares no
// dependencies may use any that it can reach, except for its own dependents.
func mayUse(client, server *manifest.Service) bool {
	switch {
	case server.Job() || server.Name == client.Name:
		return false
	case len(client.DependsOn) > 0:
		return lookup.DependsOn(client.DependsOn, server.Name)
	}
	canReach := client.NetworkMode == "host" || change.SharesNetwork(client, server)
	return canReach && !lookup.DependsOn(server.DependsOn, client.Name)
}

// writesData reports whether a task can write to persistent data, including a VOLUME of its image.
func writesData(v *state.View, t state.Task, spec *manifest.Service) bool {
	return len(data.Stored(v, data.StackOfTask(v, &t), spec, lookup.Report(v, t.ID).Volumes)) > 0
}

// MayMigrate reports whether a task that has never been ready may be migrating data. Its node must not stop it for
// failing a health check.
func MayMigrate(v *state.View, t state.Task) bool {
	svc := v.Services.Ref(t.Key())
	return t.Done.IsZero() && svc != nil && dataAtRisk(v, t, svc.Value.Stable) != ""
}

// MigratingData describes the data that an update may be migrating right now, or returns "". A task counts from its
// start until it is ready, has crashed, or answers with an error page while the old version serves.
func MigratingData(v *state.View, svc *state.Service, slots []rollout.Slot) string {
	if svc.Stable == "" || svc.Stable == svc.Target {
		return ""
	}
	for _, slot := range slots {
		for i := range slot.Tasks {
			t, r := &slot.Tasks[i], &slot.Tasks[i].Report
			runs := r.Running() || r.Phase == state.PhaseWaiting && converge.HasBegun(*r)
			isStarting := runs && t.Done.IsZero() && !r.Ready() && !rollout.HasCrashed(r)
			if t.Spec != svc.Target || t.Desired != state.DesiredRun || !isStarting {
				continue
			}
			if converge.IsRunningStep(v.ServiceSpec(t.Spec), r) { // even with the deployed image, and on data elsewhere
				return cmp.Or(dataAtRisk(v, t.Task, svc.Stable), "data in pre_start")
			}
			// The deployed image has got past its start if it listens, although in the wrong place.
			if !t.FailAt.IsZero() && !hasAnyNewImage(v, t.Task, svc.Stable) {
				continue
			}
			if what := dataAtRisk(v, t.Task, svc.Stable); what != "" && !isBrokenBesideStable(v, svc, &t.Task) {
				return what
			}
		}
	}
	return ""
}

// MayBringNewImage reports whether a task that has not started may run an image that the stable spec lacks.
func MayBringNewImage(v *state.View, t state.Task, stable string) bool {
	return hasAnyNewImage(v, t, stable) || images.FollowsTag(v.ServiceSpec(t.Spec).Main())
}

func hasAnyNewImage(v *state.View, t state.Task, stable string) bool {
	return slices.ContainsFunc(v.ServiceSpec(t.Spec).Containers, func(c manifest.Container) bool {
		return hasNewImage(v, t, &c, oldVersion{t.Stack, stable})
	})
}

// WarnOfChangedData returns the end of a rollback's message if the failed version has run with access to data.
func WarnOfChangedData(v *state.View, key string, svc *state.Service) string {
	for _, t := range deployment.TasksOf(v, key) {
		if t.Spec == svc.Target && hasStarted(&t) {
			if what := dataAtRisk(v, t.Task, svc.Stable); what != "" {
				return "; the new version ran and may have changed " + what + MentionSkipped(v, t.Stack)
			}
		}
	}
	return ""
}

// MustNotDowngrade reports whether a failed update pauses instead of rolling back by default.
func MustNotDowngrade(v *state.View, key string, svc *state.Service, target *manifest.Service) bool {
	if target.Update.FailureAction != "" || target.Job() {
		return false
	}
	return svc.Reason.ID == catalog.RolloutMigrating || MayHaveMigrated(v, key, svc) ||
		MigratingData(v, svc, []rollout.Slot{{Tasks: deployment.TasksOf(v, key)}}) != ""
}

// MayNeedRestore reports whether an old spec of a service must not start on its data as it is. Unlike [MustNotDowngrade],
// it also counts the spec of a finished rollout, and tasks that may start at any moment.
func MayNeedRestore(v *state.View, key string, svc *state.Service, oldHash string) bool {
	old := oldVersion{lookup.StackName(key), oldHash}
	isAtRisk := func(t state.Task) bool {
		return t.Spec != oldHash && (hasNewImageOnFiles(v, t, old) || hasNewImageOnDatabase(v, t, old))
	}
	for _, e := range v.TasksOf(key) {
		t := e.Value
		if mayRun := t.Desired == state.DesiredRun || t.IsAuthorized || mayHaveRun(v, t); mayRun && isAtRisk(t) {
			return true
		}
	}
	target := v.ServiceSpec(svc.Target)
	finished := state.Task{Stack: old.stack, Service: target.Name, Spec: svc.Stable}
	return svc.Stable != "" && isAtRisk(finished) || MustNotDowngrade(v, key, svc, target)
}

// UsedOutsideDatabase is why a task with [state.Report.HasUsedDatabase] is not rolled back.
const UsedOutsideDatabase = "it has used a database that has no checkpoint"

// ExplainPause adds the context to the reason of a paused rollout. The way back depends on what clients get at the time
// of reading, so package verdict chooses it.
func ExplainPause(v *state.View, key string, svc *state.Service) state.Reason {
	why, target := svc.Reason, v.Specs.Ref(svc.Target)
	undo := state.UndoOf(v, key, svc)
	if deployment.HasFailed(svc) {
		skipped := MentionSkipped(v, lookup.StackName(key))
		if upgrade := ExplainMajorUpgrade(v.ServiceSpec(svc.Stable), v.ServiceSpec(svc.Target)); upgrade != "" {
			skipped += "; " + upgrade
		}
		why = why.Restate("%s%s", why.Message, skipped)
		undo.Why = undo.Why.Restate("%s%s", undo.Why.Message, skipped)
	}
	failed := len(svc.Failed) > 0 || why.ID == catalog.RolloutDeadline || why.ID == catalog.RolloutAnalysis
	switch {
	case svc.Step != state.StepPaused || !failed || target == nil:
	case IsUndoing(v, key, svc):
		why = cmp.Or(NeededUndo(v, key, svc), &undo).Why
		why = why.Restate("%s; its data returns to the checkpoint if no client has reached it", why.Message)
	case undo.Refusal != "":
		why = notRolledBack(undo.Why)
		why.Message += ", and " + undo.Refusal
	case why.ID == catalog.RolloutMigrating:
		why = why.Advise("wait, or push a fix")
	case svc.Bad != "":
		cause := ""
		if svc.BadReason.Message != "" {
			cause = " (" + svc.BadReason.Message + ")"
		}
		if svc.BadReason.Cause.Task != "" { // the first failure is the one to look at
			why.Cause = svc.BadReason.Cause
		}
		why.Next = "" // the steps in parentheses no longer apply
		why = why.Restate("rollback failed: the update to %s failed first%s, then the previous version did (%s)",
			svc.BadRevision, cause, why.Message).
			Advise("run `gitopsctl retry %s` to deploy the update again, or push a fix", key)
	case svc.Stable != svc.Target && MustNotDowngrade(v, key, svc, &target.Value.Service):
		why = notRolledBack(why)
		if slices.ContainsFunc(deployment.TasksOf(v, key), func(t rollout.Task) bool { return t.Report.HasUsedDatabase }) {
			why.Message += ", and " + UsedOutsideDatabase
		}
		if policy := target.Value.Service.Backup; policy != nil && len(policy.Dump) > 0 && volumes.HasSnapshot(v, key) {
			why = why.Advise("if it cannot read the old files, as after a major upgrade, "+
				"%s, without the writes since", adviseLoadingDump(v, key))
		}
	}
	return why
}

// adviseLoadingDump names the last dump of a service, because a later snapshot may have the files instead.
func adviseLoadingDump(v *state.View, key string) string {
	history, _ := volumes.BackupHistories.Get(v, key)
	for _, replica := range state.Keys(history.Value.Dumps) {
		return fmt.Sprintf("`gitopsctl volume restore %s %.8s` loads the last dump", key, history.Value.Results[replica].Snapshot)
	}
	return "restore the last dump in `gitopsctl volume snapshots " + key + "`"
}

// NotRolledBack adds why a failure was not rolled back, and the command that does it anyway.
func NotRolledBack(why state.Reason, command string) state.Reason {
	return notRolledBack(why).Advise("push a fix, or run `gitopsctl %s` to roll back anyway", command)
}

func notRolledBack(why state.Reason) state.Reason {
	why.Cause.Code = cmp.Or(why.Cause.Code, CauseMigrated)
	why.Message += "; not rolled back, because the new image may have migrated its data"
	return why
}

// MigratedSince describes the data that a service's new image may have migrated since an old spec, or returns "".
func MigratedSince(v *state.View, key, oldHash string) string {
	for _, t := range v.TasksOf(key) {
		if ranNewImageOnFiles(v, t.Value, oldVersion{t.Value.Stack, oldHash}) {
			return "local data"
		}
		if what := dataAtRisk(v, t.Value, oldHash); what != "" && hasAnyNewImage(v, t.Value, oldHash) {
			return what
		}
		if ranNewImageOnDatabase(v, t.Value, oldVersion{t.Value.Stack, oldHash}) { // in another stack
			return "its database"
		}
	}
	return ""
}

// HasMigratedPredecessor reports whether a service has run a new image on the data of a removed one, as happens after
// a rename.
func HasMigratedPredecessor(d change.Deployment, next *manifest.Service) bool {
	for _, e := range d.View.TasksOf(state.ServiceKey(d.Stack.Name, next.Name)) {
		onFiles := func(old change.Predecessor) bool {
			return ranNewImageOnFiles(d.View, e.Value, oldVersion{old.Stack, old.Hash})
		}
		onDatabase := func(old data.User) bool {
			was := oldVersion{old.Stack, d.Stable.Services[old.Spec.Name]}
			return data.RepositoryOf(old.Spec) == data.RepositoryOf(next) && ranNewImageOnDatabase(d.View, e.Value, was)
		}
		if slices.ContainsFunc(d.DataPredecessors(next), onFiles) || slices.ContainsFunc(d.Removed(), onDatabase) {
			return true
		}
	}
	return false
}
