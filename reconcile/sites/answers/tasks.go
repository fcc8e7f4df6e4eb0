package answers

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RequireServing corrects the report of a task of a rollout if clients could not use it. It returns when to check again,
// or the zero time.
func RequireServing(t *rollout.Task, svc *state.Service, target *manifest.Service, now time.Time, isDryRun bool) time.Time {
	if port := FindAwaitedPort(&t.Task, &t.Report, svc); port != "" && t.Report.Ready() && !isDryRun {
		t.Report.Health = state.HealthStarting
		t.Report.Reason = plan.Reasonf(catalog.TaskStarting, "does not listen on %s yet", port)
	}
	if svc.Step == state.StepDone {
		return time.Time{}
	}
	c := clock{now: now}
	requireEntrances(t, svc, target)
	if !isDryRun {
		requireListener(t, svc, target, &c)
		requireReloaded(t, svc, target)
	}
	requirePublished(t, svc)
	requireRunning(t, svc, target)
	return c.wake
}

// FindAwaitedPort returns a port that a task must open to finish its move, or "".
func FindAwaitedPort(t *state.Task, r *state.Report, svc *state.Service) string {
	isUnobserved := r.Running() && r.Sockets == nil
	if !t.Done.IsZero() || t.Desired == state.DesiredStop || svc.Step != state.StepDone || isUnobserved {
		return ""
	}
	for _, port := range t.AwaitedPorts {
		if r.Sockets == nil || !slices.Contains(r.Sockets.Open, port) {
			return port
		}
	}
	return ""
}

// Listens reports whether a task has opened the ports and routes that worked before it. Outside a rollout, any open
// port will do, and [CheckPorts] looks at the others.
func Listens(t *state.Task, r *state.Report, svc *state.Service, spec *manifest.Service) bool {
	if slices.Contains(svc.Withheld, t.Gen) || FindAwaitedPort(t, r, svc) != "" {
		return false
	}
	if t.Spec != svc.Target {
		return true
	}
	if svc.Step == state.StepDone {
		hasNoPort := hasSockets(t, r) && len(r.Sockets.Open)+len(r.Sockets.Loopback)+len(r.Sockets.IPv6Only) == 0
		if !hasNoPort || svc.Baseline == nil || mayForward(spec) {
			return true
		}
	}
	corrected := rollout.Task{Task: *t, Report: *r}
	requireEntrances(&corrected, svc, spec)
	return corrected.Report.Health == r.Health
}

func wasListening(svc *state.Service) bool { return svc.Baseline != nil && len(svc.Baseline.Open) > 0 }

// requireListener makes a new task count as starting while it listens on no port, although its predecessors did. The
// wait ends well before the progress deadline, because a new version may be meant to have no port.
func requireListener(t *rollout.Task, svc *state.Service, target *manifest.Service, c *clock) {
	isNew := t.Done.IsZero() && t.Desired == state.DesiredRun
	isReady := t.Report.Running() && t.Report.Ready()
	isServer := wasListening(svc) && !target.Job() && target.NetworkMode == ""
	if !isNew || !isReady || !isServer {
		return
	}
	wait := deployment.NormalStart
	switch sockets := t.Report.Sockets; {
	case sockets == nil:
	case len(t.Renewing) > 0 && lacksOwnPort(sockets.Open, svc.Baseline.Open):
	case len(sockets.Open) > 0:
		return
	case len(sockets.Loopback) > 0:
		wait = misplacedGrace
	}
	wait = min(wait, target.Update.Deadline.Std()/2)
	if !c.hasPassed(t.Since.Add(wait)) {
		t.Report.Health = state.HealthStarting
		t.Report.Reason = plan.Reasonf(catalog.TaskStarting, "does not listen on a port yet")
	}
}

// lacksOwnPort reports whether only the ports of its neighbors are open since a joined service was replaced.
func lacksOwnPort(open, before []string) bool {
	isNew := func(port string) bool { return !slices.Contains(before, port) }
	return len(open) < len(before) && !slices.ContainsFunc(open, isNew)
}

// requireEntrances makes a task of an unfinished rollout count as not ready while an entrance that worked before is
// closed. If that is clearly a mistake, it also sets when the task fails.
func requireEntrances(t *rollout.Task, svc *state.Service, target *manifest.Service) {
	if svc.Baseline == nil || !hasSockets(&t.Task, &t.Report) {
		return
	}
	all, sockets := converge.Entrances(target, &t.Report), t.Report.Sockets
	if isSandboxed := hasOtherRuntime(target) && len(sockets.Open) == 0; isSandboxed {
		return
	}
	for _, e := range all {
		was := svc.Baseline.Entrances[e.Name]
		isWorking := func(o converge.Entrance) bool { return o.Name == e.Name && slices.Contains(sockets.Open, o.Port) }
		if was == "" || slices.ContainsFunc(all, isWorking) {
			continue
		}
		t.Report.Health = state.HealthStarting
		own := *sockets
		if len(t.Renewing) > 0 { // the others are those of its neighbors
			own.Open = slices.DeleteFunc(slices.Clone(own.Open), func(port string) bool { return slices.Contains(svc.Baseline.Open, port) })
		}
		t.Report.Reason = describeClosed(e, &own)
		isMoved := slices.ContainsFunc(unusedPorts(all, sockets), func(port string) bool {
			return !slices.Contains(svc.Baseline.Open, port)
		})
		switch isRemapped := slices.Contains(sockets.Open, was); {
		case t.Report.Spec != svc.Target: // its node has not looked for the new port yet
		case isRemapped && t.Made.Before(svc.Started) && !reloads(target):
			t.FailAt = t.Since.Add(remapGrace)
		case isRemapped, isMoved, hasWrongAddress(sockets, e.Port):
			t.FailAt = t.Since.Add(misplacedGrace)
		}
		if !t.FailAt.IsZero() {
			return
		}
	}
}

// requireRunning makes a task of an unfinished rollout count as failed if it has exited with code 0, although its
// predecessors listened on a port. A command that forks into the background does that.
func requireRunning(t *rollout.Task, svc *state.Service, target *manifest.Service) {
	isServer := wasListening(svc) && !target.Job() && !target.IgnoresAnswers
	hasExited := t.Desired == state.DesiredRun && t.Report.Phase == state.PhaseComplete
	if isServer && hasExited {
		t.Report.Phase = state.PhaseFailed
		t.Report.Reason = plan.Reasonf(catalog.TaskStopped, "exited with code 0, although the "+
			"previous version was a server; keep the program in the foreground, or set `deploy.mode: replicated-job`")
	}
}

// requirePublished fails a task of an unfinished rollout that lacks a host port. A rollback is exempt, because the
// service that took the port can only give it back afterwards.
func requirePublished(t *rollout.Task, svc *state.Service) {
	if svc.Bad == "" && t.Desired == state.DesiredRun && isUnpublished(svc, &t.Report) {
		t.Report.Health = state.HealthStarting
		t.Report.Reason = t.Report.Unpublished
		t.FailAt = t.Since.Add(remapGrace)
	}
}

// requireReloaded makes a task count as starting until it has its new files. It fails if the program rejects them,
// because its next start would.
func requireReloaded(t *rollout.Task, svc *state.Service, target *manifest.Service) {
	switch {
	case !t.Current || !t.Report.Running() || t.Report.Spec == "" || !reloads(target):
	case t.Report.Spec != svc.Target:
		t.Report.Health = state.HealthStarting
	case t.Report.Reason.ID == catalog.TaskReload && svc.Bad == "":
		t.Report.Health = state.HealthStarting
		t.FailAt = svc.Started.Add(misplacedGrace) // its node tries again, since a new name may not have resolved yet
	}
}

// reloads reports whether a running task may move its sockets, because it gets new files.
func reloads(spec *manifest.Service) bool {
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool { return c.ReloadSignal != "" })
}

// isUnpublished reports whether a ready task of the service's target lacks one of its host ports.
func isUnpublished(svc *state.Service, r *state.Report) bool {
	return r.Unpublished.ID != "" && r.Spec == svc.Target && r.Ready()
}

// HasPassed reports whether a withheld task of a service may get traffic. If no other task serves, one working site is
// enough: a proxy must not lose all its sites for one that fails.
func HasPassed(g *sites.Groups, t *state.Task, trials []state.Site) bool {
	return !slices.ContainsFunc(trials, isUnpassed) || g.HasWorkingTrial(t.ID) && !isServing(g.View, t.Key(), nil)
}

func isUnpassed(trial state.Site) bool {
	return trial.Asked.IsZero() || trial.Grade == state.SiteFailing && !trial.IsUnrelated
}

// RequireAnswers makes a withheld task count as starting. It fails once the failure of a trial is confirmed. That
// can take longer than its deadline if a neighbor is still changing, and costs nothing while another task serves.
func RequireAnswers(v *state.View, t *rollout.Task, svc *state.Service, trials []state.Site) {
	if !sites.IsDueForTrial(svc, &t.Report) {
		return
	}
	isFailing := func(trial state.Site) bool { return trial.Grade == state.SiteFailing }
	if t.Report.Ready() && slices.ContainsFunc(trials, isFailing) && isServing(v, t.Key(), nil) {
		t.Extension = AnswerWatch
	}
	if t.Report.Ready() {
		t.Report.Health = state.HealthStarting
		t.Report.Reason = plan.Reasonf(catalog.TaskStarting, "has not answered a request yet")
	}
	for _, trial := range trials {
		if isFailing(trial) && t.FailAt.IsZero() {
			t.Report.Reason = Describe(&trial, t.Stack)
			t.FailAt = trial.Confirmed
		}
	}
}
