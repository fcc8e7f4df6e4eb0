package converge

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file bounds the waits of a deployed version. Its dependencies order its start, and do not prevent it.

// Gates evaluates [Gate] for the tasks of a node, and remembers how long it has waited. Its zero value is ready for use.
type Gates struct {
	// since has the time from which each condition has been unmet. It is the node's own, because log time stands still
	// without a leader.
	since map[condition]time.Time
}

// condition is what a task needs of another service.
type condition struct {
	stack string
	manifest.Dependency
}

// Set sets the gate of each task, and returns when to call it again, or zero. report is as for [Gate].
func (g *Gates) Set(v *state.View, assigned []Assignment, report reportFunc, now time.Time) (wake time.Time) {
	p := gatePass{v: v, report: report, now: now, before: g.since, since: map[condition]time.Time{}}
	for i := range assigned {
		a := &assigned[i]
		a.Gate = Gate(v, a.Task, &a.Spec, report)
		if a.Gate.ID != "" && a.Gate.ID != catalog.TaskSuperseded && mayStartEarly(v, a) {
			a.Gate = p.gateOfDeployed(a)
		}
	}
	p.keepOutages()
	g.since = p.since
	return p.wake
}

// mayStartEarly reports whether a task has a deployed version, and loses nothing by exiting without its dependencies.
func mayStartEarly(v *state.View, a *Assignment) bool {
	alwaysRestarts := a.Spec.Restart.Condition != manifest.RestartNever && a.Spec.Restart.MaxAttempts == 0
	return a.Desired == state.DesiredRun && alwaysRestarts && !a.Spec.Job() && !IsOneOff(&a.Task) && isDeployed(v, &a.Task)
}

// gatePass is one call of [Gates.Set].
type gatePass struct {
	v             *state.View
	report        reportFunc
	now, wake     time.Time
	before, since map[condition]time.Time
}

// gateOfDeployed returns what a deployed version still waits for. The deadlines of all its dependencies run at once.
func (p *gatePass) gateOfDeployed(a *Assignment) (gate state.Reason) {
	for _, c := range conditionsOf(p.v, a) {
		why := waitsFor(p.v, c.stack, c.Dependency, a.Node, p.report)
		if why.ID == "" || !p.isAwaited(a, c) {
			continue
		}
		if c.stack != a.Stack {
			why = waitsForServiceOf(c.stack, c.Service)
		}
		gate = cmp.Or(gate, why)
	}
	if gate.ID == "" {
		return gate
	}
	for _, c := range conditionsOf(p.v, a) { // dependencies that fail in turns get no new deadlines
		if since, isKnown := p.before[c]; isKnown && !isDataInFlux(p.v, c) {
			p.since[c] = since
		}
	}
	return gate
}

// keepOutages remembers the conditions that are still unmet while no task has them, as during a dependent's backup.
func (p *gatePass) keepOutages() {
	ongoing := maps.Clone(p.before)
	maps.DeleteFunc(ongoing, func(c condition, _ time.Time) bool {
		isHeld := len(lookup.Holds(p.v, c.stack, c.Service)) > 0
		return isHeld || !p.isStarting(c, "") || waitsFor(p.v, c.stack, c.Dependency, "", p.report).ID == ""
	})
	maps.Copy(p.since, ongoing)
}

// conditionsOf lists what a deployed version needs of other services.
func conditionsOf(v *state.View, a *Assignment) (all []condition) {
	for _, dep := range a.Spec.DependsOn {
		if dep.Condition != manifest.Completed {
			all = append(all, condition{a.Stack, dep})
		}
	}
	for _, other := range awaitedStacks(v, a.Stack) {
		for _, dep := range dependenciesOn(lookup.Release(v, lookup.Stack(v, other).Stable)) {
			all = append(all, condition{other, dep})
		}
	}
	return all
}

// isAwaited reports whether a deployed version keeps waiting for a condition that is not met.
func (p *gatePass) isAwaited(a *Assignment, c condition) bool {
	key := state.ServiceKey(c.stack, c.Service)
	spec := p.v.ServiceSpec(lookup.Service(p.v, key).Target)
	switch {
	case sharesNamespace(a, c), mayBeTunnel(a, c, spec), isDataInFlux(p.v, c):
		return true
	case !p.isStarting(c, a.Node):
		return false
	}
	p.since[c] = cmp.Or(p.before[c], p.now)
	deadline := p.since[c].Add(spec.Update.Deadline.Std())
	if !p.now.Before(deadline) {
		return false
	}
	p.wake = plan.Earlier(p.wake, deadline)
	return true
}

func sharesNamespace(a *Assignment, c condition) bool {
	isDependency := func(ref manifest.ContainerRef) bool { return ref.Service == c.Service }
	return c.stack == a.Stack && slices.ContainsFunc(a.Spec.Containers, func(own manifest.Container) bool {
		return slices.ContainsFunc(own.Joins(), isDependency)
	})
}

// mayBeTunnel reports whether a task's traffic could bypass a VPN if it started without a dependency. The order of
// stacks names no service, so there it also takes a way to route the task through that one.
func mayBeTunnel(a *Assignment, c condition, dependency *manifest.Service) bool {
	mayBeRouted := c.stack == a.Stack || dependency.NetworkMode == "host" || addsNetAdmin(&a.Spec)
	return c.Condition == manifest.Healthy && addsNetAdmin(dependency) && mayBeRouted
}

func addsNetAdmin(spec *manifest.Service) bool {
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		return slices.Contains(c.CapAdd, "NET_ADMIN") || slices.Contains(c.CapAdd, "ALL")
	})
}

// isDataInFlux reports whether a dependency is held for a restore, a move or a failover.
func isDataInFlux(v *state.View, c condition) bool {
	return slices.ContainsFunc(lookup.Holds(v, c.stack, c.Service), func(h state.Hold) bool {
		return h.Reason.ID != catalog.ServiceStopped && h.Reason.ID != catalog.TaskOneOff && h.Backup == ""
	})
}

// isStarting reports whether a dependency may come up by itself: it is not stopped, has not failed, and has its node
// and its data.
func (p *gatePass) isStarting(c condition, node string) bool {
	key := state.ServiceKey(c.stack, c.Service)
	isStop := func(h state.Hold) bool { return h.Reason.ID == catalog.ServiceStopped }
	if !p.v.Services.Has(key) || slices.ContainsFunc(lookup.Holds(p.v, c.stack, c.Service), isStop) {
		return false
	}
	svc := lookup.Service(p.v, key)
	hasTask := false
	for id, e := range p.v.TasksOf(key) {
		if e.Value.Desired == state.DesiredStop {
			continue
		}
		hasTask = true
		r := p.report(e.Value)
		n, _ := p.v.Nodes.Get(e.Value.Node)
		isLost := n.Value.Gone != nil && e.Value.Node != node
		hasFailed := r.Phase == state.PhaseFailed || slices.Contains(svc.Failed, id)
		isRefused := r.Reason.Is(catalog.ClassRefusal) || r.Reason.ID == catalog.VolumeDataMissing || r.Reason.ID == catalog.ServiceStopped
		if !isLost && !hasFailed && !isRefused {
			return true
		}
	}
	return !hasTask && !svc.Reason.Is(catalog.ClassUnplaced|catalog.ClassNode)
}
