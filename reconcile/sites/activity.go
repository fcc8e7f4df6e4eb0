package sites

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file observes what happens on a site's networks. A failure counts only once that has ended.

// activity is that of some stacks.
type activity struct {
	opened         time.Time // the start of the oldest open deployment, or zero
	changed        time.Time // the last start or end of a deployment's rollouts
	deadline       time.Time // the last progress deadline of a new task
	isBusy         bool      // tasks are being replaced, are starting, or an operation has interrupted them
	hasNodeChanged bool      // one of their nodes has just left, returned or restarted during a deployment
	isInterrupted  bool      // an operation, such as a backup, has stopped a service
	hasOutage      bool      // a service has lost its node, or a user has stopped it, during a deployment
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
	for _, s := range stacks {
		for key, e := range v.Services.Below(s.Name + "/") {
			switch {
			case v.ServiceSpec(e.Value.Target).Schedule != nil:
			case e.Value.Hold == state.HoldStopped:
				a.addHold(v, now.Log, s, &e)
			default:
				a.addNodes(v, now.Log, key)
				a.addNewTasks(v, now.Log, s, key)
				a.isBusy = a.isBusy || isReplacingTasks(v, s, key)
			}
		}
	}
	a.isBusy = a.isBusy || a.hasNodeChanged || a.isRecent(now.Led, now.Log)
	return a
}

func (a *activity) isDuring(at time.Time) bool { return !a.opened.IsZero() && at.After(a.opened) }

func (a *activity) isRecent(at, now time.Time) bool {
	return a.isDuring(at) && now.Before(at.Add(restartTime))
}

// addHold adds a service that a user or an operation has stopped.
func (a *activity) addHold(v *state.View, now time.Time, s *state.Stack, e *state.Entry[state.Service]) {
	if deployment.IsStopped(v, s.Name, v.ServiceSpec(e.Value.Target).Name) {
		hold, _ := state.Holds.Get(v, state.HoldName(s.Name, "user"))
		a.hasOutage = a.hasOutage || a.isDuring(hold.At)
		return
	}
	isInterrupted := deployment.IsInterrupted(v, s, &e.Value)
	a.isInterrupted = a.isInterrupted || isInterrupted && now.Before(e.At.Add(longestPause))
	a.isBusy = a.isBusy || a.isDuring(e.At) || isInterrupted && now.Before(e.At.Add(deployment.NormalStart))
}

// addNodes adds what has happened to the nodes of a service.
func (a *activity) addNodes(v *state.View, now time.Time, key string) {
	var isPresent, isLost bool
	for _, t := range v.TasksOf(key) {
		node, _ := v.Nodes.Get(t.Value.Node)
		a.hasNodeChanged = a.hasNodeChanged || a.isRecent(node.At, now)
		if nodes.IsAbsent(v, t.Value.Node) {
			isLost = isLost || a.isDuring(node.At)
			continue
		}
		isPresent = true
		a.isBusy = a.isBusy || !a.opened.IsZero() && nodes.IsUnheard(v, t.Value.Node) // it soon returns, or is lost
	}
	a.hasOutage = a.hasOutage || isLost && !isPresent && !v.ServiceSpec(lookup.Service(v, key).Target).Job()
}

// addNewTasks adds the tasks that an open deployment has given a service.
func (a *activity) addNewTasks(v *state.View, now time.Time, s *state.Stack, key string) {
	svc := lookup.Service(v, key)
	spec := v.ServiceSpec(svc.Target)
	if !deployment.IsOpen(s) || spec.Job() {
		return
	}
	for id, e := range v.TasksOf(key) {
		if t := &e.Value; t.Desired == state.DesiredRun && !t.Made.Before(s.Outcome.Started) && !nodes.IsAbsent(v, t.Node) {
			a.deadline = plan.Later(a.deadline, t.Made.Add(spec.Update.Deadline.Std()))
			a.isBusy = a.isBusy || now.Before(t.Made.Add(openingTime(svc.Baseline, spec, lookup.Report(v, id))))
		}
	}
}

// isReplacingTasks reports whether the rollout of a service proceeds by itself.
func isReplacingTasks(v *state.View, s *state.Stack, key string) bool {
	svc := lookup.Service(v, key)
	spec := v.ServiceSpec(svc.Target)
	isOnlyMonitored := svc.Step == state.StepMonitoring && !spec.Job()
	if !deployment.IsRollingOut(svc.Step) || isOnlyMonitored || svc.Removing || rollout.Waits(svc) || svc.Halted != nil {
		return false
	}
	tasks := slices.DeleteFunc(deployment.TasksOf(v, key), func(t rollout.Task) bool { return nodes.IsAbsent(v, t.Node) })
	isWaiting := func(t rollout.Task) bool {
		isWithheld := t.Desired == state.DesiredRun && slices.Contains(svc.Withheld, t.Gen)
		return isWithheld && (t.Report.Ready() || IsDueForTrial(svc, &t.Report)) || converge.Gated(t.Report.Reason)
	}
	isLeaving := change.DepartureOf(s, v.AppliedRelease(s), spec.Name).WillBeRemoved() // nothing may end its rollout
	mayChange := func(t rollout.Task) bool { return !isLeaving || t.Done.IsZero() && !t.Report.HasEnded() }
	return slices.ContainsFunc(tasks, mayChange) && !slices.ContainsFunc(tasks, isWaiting)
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
	isServer := isExposed || len(was)+len(discovery.LabeledHostNames(spec)) > 0
	switch {
	case hasMoved:
		return 0
	case listensNowhere && isServer:
		return spec.Update.Deadline.Std()
	case len(r.Sockets.Open) < len(was), listensNowhere && before == nil:
		return deployment.NormalStart
	}
	return 0
}
