package sites

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file observes what happens on a site's networks. A failure counts only once that has ended.

// activity is that of some stacks.
type activity struct {
	opened     time.Time // the start of the oldest open deployment, or zero
	changed    time.Time // the last start or end of a deployment's rollouts
	deadline   time.Time // the last progress deadline of a new task
	isBusy     bool      // tasks are being replaced, are starting, or an operation has interrupted them
	hasRestart bool      // a node has just restarted during a deployment
	hasOutage  bool      // a service has lost its node, or a user has stopped it, during a deployment
}

// observe returns the activity of some stacks. Only the deployments of the active ones count.
func observe(v *state.View, now plan.Now, stacks, active []*state.Stack) (a activity) {
	for _, s := range active {
		a.changed = plan.Later(a.changed, s.Settled)
		if deployment.IsOpen(s) {
			a.opened = plan.Earlier(a.opened, s.Outcome.Started)
			a.changed = plan.Later(a.changed, s.Outcome.Started)
		}
	}
	isRecent := func(at time.Time) bool { return a.isDuring(at) && now.Log.Before(at.Add(restartTime)) }
	for _, node := range v.Nodes.All() {
		a.hasRestart = a.hasRestart || isRecent(node.At)
	}
	a.isBusy = a.hasRestart || isRecent(now.Led)
	for _, s := range stacks {
		for key, e := range v.Services.Below(s.Name + "/") {
			a.addService(v, now.Log, s, key, &e)
		}
	}
	return a
}

func (a *activity) isDuring(at time.Time) bool { return !a.opened.IsZero() && at.After(a.opened) }

func (a *activity) addService(v *state.View, now time.Time, s *state.Stack, key string, e *state.Entry[state.Service]) {
	svc := &e.Value
	spec := v.ServiceSpec(svc.Target)
	if spec.Schedule != nil {
		return
	}
	if svc.Hold == state.HoldStopped {
		if deployment.IsStopped(v, s.Name, spec.Name) {
			hold, _ := state.Holds.Get(v, state.HoldName(s.Name, "user"))
			a.hasOutage = a.hasOutage || a.isDuring(hold.At)
			return
		}
		isBrief := now.Before(e.At.Add(normalStart))
		a.isBusy = a.isBusy || a.isDuring(e.At) || isBrief && deployment.IsInterrupted(v, s, svc)
		return
	}
	isWaiting := rollout.Waits(svc) || svc.Halted != nil || rollout.Canary(*svc, spec) && svc.Step == state.StepMonitoring
	isPresent, isLost := false, false
	isLeftAsItIs := change.DepartureOf(s, v.AppliedRelease(s), spec.Name).WillBeRemoved() // nothing may end its rollout
	for id, t := range v.TasksOf(key) {
		r, _ := v.Reports.Get(id)
		if nodes.IsAbsent(v, t.Value.Node) {
			node, _ := v.Nodes.Get(t.Value.Node)
			isLost = isLost || a.isDuring(node.At)
			continue
		}
		isPresent = true
		a.isBusy = a.isBusy || !a.opened.IsZero() && nodes.IsUnheard(v, t.Value.Node) // it soon returns, or is lost
		isLeftAsItIs = isLeftAsItIs && (!t.Value.Done.IsZero() || r.Value.HasEnded())
		if t.Value.Desired != state.DesiredRun {
			isWaiting = isWaiting || converge.Gated(r.Value.Reason)
			continue
		}
		awaitsCheck := (r.Value.Ready() || IsDueForTrial(svc, &r.Value)) && slices.Contains(svc.Withheld, t.Value.Gen)
		isWaiting = isWaiting || awaitsCheck || converge.Gated(r.Value.Reason)
		if isNew := deployment.IsOpen(s) && !t.Value.Made.Before(s.Outcome.Started); isNew && !spec.Job() {
			a.deadline = plan.Later(a.deadline, t.Value.Made.Add(spec.Update.Deadline.Std()))
			a.isBusy = a.isBusy || now.Before(t.Value.Made.Add(openingTime(svc.Baseline, spec, &r.Value)))
		}
	}
	a.hasOutage = a.hasOutage || isLost && !isPresent && !spec.Job()
	isReplacing := deployment.IsRollingOut(svc.Step) && (svc.Step != state.StepMonitoring || spec.Job())
	a.isBusy = a.isBusy || isReplacing && isPresent && !isWaiting && !svc.Removing && !isLeftAsItIs
}

// openingTime returns how long a task may take to open the ports that it still lacks. One that listens where its
// predecessors did not has started.
func openingTime(before *state.Baseline, spec *manifest.Service, r *state.Report) time.Duration {
	if r.Sockets == nil || r.Failures > 0 {
		return 0
	}
	was := cmp.Or(before, &state.Baseline{}).Open
	wasOpen := func(port string) bool { return slices.Contains(was, port) }
	hasMoved := slices.ContainsFunc(r.Sockets.Loopback, wasOpen) ||
		slices.ContainsFunc(r.Sockets.Open, func(port string) bool { return !wasOpen(port) })
	listensNowhere := len(r.Sockets.Open)+len(r.Sockets.Loopback) == 0
	isExposed := len(r.Exposed) > 0 && before == nil // a ready predecessor shows more than an image that workers share
	isServer := isExposed || len(was)+len(labeledHosts(spec)) > 0
	switch {
	case hasMoved:
		return 0
	case listensNowhere && isServer:
		return spec.Update.Deadline.Std()
	case len(r.Sockets.Open) < len(was), listensNowhere && before == nil:
		return normalStart
	}
	return 0
}
