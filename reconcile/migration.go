package reconcile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file prevents automatic downgrades. A new image may migrate its data when it starts, and the
// previous version may be unable to read the result.

// hasStarted reports whether a container of the task has ever run.
func hasStarted(t *rollout.Task) bool {
	r := &t.Report
	exited := r.Ended.ID != "" || r.Reason.ID == converge.ReasonExit || r.Phase == state.PhaseComplete
	return exited || r.Running() || !t.Done.IsZero() || (r.Phase == state.PhaseWaiting && hasBegun(*r))
}

// mayHaveMigrated reports whether an image other than the stable one has run on the local data of
// a service.
func mayHaveMigrated(v *state.View, key string, svc *state.Service) bool {
	if svc.Migrated || svc.Stable == svc.Target {
		return svc.Migrated
	}
	stable := v.Specs.Ref(svc.Stable)
	if stable == nil {
		return false
	}
	for _, e := range v.TasksOf(key) {
		if e.Value.Spec != svc.Stable && ranNewImageOnData(v, e.Value, svc.Stable, &stable.Value.Service) {
			return true
		}
	}
	return false
}

// ranNewImageOnData reports whether a task has run, on local data, an image that the old spec lacks.
func ranNewImageOnData(v *state.View, t state.Task, oldHash string, old *manifest.Service) bool {
	spec, r := v.Specs.Ref(t.Spec), v.Reports.Ref(t.ID)
	if spec == nil || r == nil || !hasStarted(&rollout.Task{Task: t, Report: r.Value}) {
		return false
	}
	for _, m := range data.Mounts(data.StackOfTask(v, &t), &spec.Value.Service, r.Value.Volumes) {
		image, digest := spec.Value.Service.Container(m.Container).Image, r.Value.Images[m.Container]
		sameImage := func(c manifest.Container) bool {
			if pinned := pinOf(v, t.Stack, oldHash, c.Name); pinned != "" && digest != "" {
				return pinned == digest
			}
			return c.Image == image
		}
		if !m.Remote && !slices.ContainsFunc(old.Containers, sameImage) {
			return true
		}
	}
	return false
}

// mustNotDowngrade reports whether a failed update pauses instead of rolling back by default.
func mustNotDowngrade(v *state.View, key string, svc *state.Service, target *manifest.Service) bool {
	return target.Update.FailureAction == "" && !target.Job() && mayHaveMigrated(v, key, svc)
}

// migratedFromRelease reports whether a new service has run a new image on data that a service of
// the given release wrote to, as happens after a rename.
func (s *stackRun) migratedFromRelease(name string, target *manifest.Service, old *state.Release) bool {
	mounts := data.Mounts(&s.release.Stack, target, nil)
	for _, other := range old.Names() {
		spec, known := s.spec(old.Services[other])
		if !known || s.release.Services[other] != "" {
			continue
		}
		if _, shared := data.SharedMount(mounts, data.Mounts(&old.Stack, spec, nil), true); !shared {
			continue
		}
		for _, e := range s.v.TasksOf(state.ServiceKey(s.name, name)) {
			if ranNewImageOnData(s.v, e.Value, old.Services[other], spec) {
				return true
			}
		}
	}
	return false
}

// explainPause adds the context and the next command to the reason of a paused rollout.
func explainPause(v *state.View, key string, svc *state.Service) state.Reason {
	why, target := svc.Reason, v.Specs.Ref(svc.Target)
	failed := len(svc.Failed) > 0 || why.ID == rollout.ReasonDeadline || why.ID == rollout.ReasonAnalysis
	switch {
	case svc.Step != state.StepPaused || !failed || target == nil:
	case svc.Bad != "":
		cause := ""
		if svc.BadReason.Message != "" {
			cause = " (" + svc.BadReason.Message + ")"
		}
		if svc.BadReason.Cause.Task != "" { // the first failure is the one to look at
			why.Cause = svc.BadReason.Cause
		}
		why.Message = fmt.Sprintf("rollback failed: the update to %s failed first%s, "+
			"then the previous version did (%s); "+
			"run `gitopsctl retry %s` to deploy the update again, or push a fix", svc.BadRevision, cause, why.Message,
			key)
	case svc.Stable != svc.Target && mustNotDowngrade(v, key, svc, &target.Value.Service):
		why.Message += notRolledBack("abort " + key)
	}
	return why
}

// explainSecretRollback names the secrets whose new values caused a rollback within one revision.
func (s *stackRun) explainSecretRollback(svc *state.Service) state.Reason {
	why, bad, stable := svc.Reason, s.index().spec(svc.Bad), s.index().spec(svc.Target)
	newCommit := s.next.Stable == nil || s.next.Stable.Revision != svc.BadRevision
	if bad == nil || stable == nil || newCommit {
		return why
	}
	var names []string
	for i := range bad.Containers {
		old := stable.Container(bad.Containers[i].Name)
		for _, use := range bad.Containers[i].Secrets {
			if old != nil && !slices.Contains(old.Secrets, use) && !slices.Contains(names, use.Secret) {
				names = append(names, use.Secret)
			}
		}
	}
	if len(names) > 0 {
		why.Message = fmt.Sprintf("the new value of secret %s failed; the previous value is in use: %s",
			strings.Join(names, ", "), why.Message)
	}
	return why
}

// explainKeptRename says why a failed, renamed service was not replaced by its predecessor.
func (s *stackRun) explainKeptRename(name string, svc *state.Service) string {
	if svc.Stable != "" || s.next.Stable == nil || len(svc.Failed) == 0 {
		return ""
	}
	target, stable := s.index().spec(svc.Target), s.index().release(s.next.Stable.Release)
	if target == nil || stable == nil || !s.migratedFromRelease(name, target, stable) {
		return ""
	}
	return notRolledBack("rollback " + s.name)
}

func notRolledBack(command string) string {
	return "; not rolled back, because the new image may have migrated local data: " +
		"push a fix, or run `gitopsctl " + command + "` to roll back anyway"
}
