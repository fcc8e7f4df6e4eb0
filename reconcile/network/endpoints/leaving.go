package endpoints

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file leaves a stopping task its traffic while no other one serves.

// KeptAtStop returns what a task keeps from the order to stop until its stop signal. last is its report before that order.
func KeptAtStop(v *state.View, t *state.Task, last *state.Report) state.Traffic {
	svc, spec := lookup.Service(v, t.Key()), v.ServiceSpec(t.Spec)
	hasHook := slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool { return len(c.PreStop) > 0 })
	leavesFirst := func(c manifest.Container) bool { return c.Readiness != nil || c.StopDelay > 0 }
	isDeclared := len(spec.Drain.Command) > 0 || hasHook && spec.IsPod() || slices.ContainsFunc(spec.Containers, leavesFirst)
	wasServing := last.Running() && last.Ready() && !t.Done.IsZero() && !slices.Contains(svc.Aside, t.Spec)
	changesData := func(h state.Hold) bool { return h.Reason.ID == catalog.VolumeHeld && h.Backup == "" }
	switch {
	case v.Format < state.ReplacementsFormat, spec.Job(), isDeclared, !wasServing:
		return ""
	case slices.ContainsFunc(lookup.Holds(v, t.Stack, t.Service), changesData), IsIsolated(v, t.Key()):
		return ""
	case hasHook:
		return state.TrafficAll
	}
	return state.TrafficUDP
}

// KeptBy returns the traffic that a task keeps although it was told to stop, if no other one serves.
func (o Observer) KeptBy(v *state.View, t *state.Task) state.Traffic {
	if t.Desired != state.DesiredStop {
		return ""
	}
	report := lookup.Report(v, t.ID)
	if t.Node == o.Node {
		report = new(o.Reports[t.ID])
	} else if n := v.Nodes.Ref(t.Node); n == nil || n.Value.Gone != nil || slices.Contains(o.Avoid, t.Node) {
		return ""
	}
	if report.Phase == state.PhaseStopping {
		return report.Keeps
	}
	return KeptAtStop(v, t, report)
}

// IsServed reports whether one of the tasks is ready, and past its start.
func IsServed(tasks []Task) bool {
	return slices.ContainsFunc(tasks, func(t Task) bool { return t.fitness == ready && (!t.listensNowhere || !t.Done.IsZero()) })
}

// Keeping returns the stopping tasks that keep the traffic of a protocol, because none of the others serves.
func Keeping(tasks []Task, protocol string) []Task {
	keeps := func(t Task) bool {
		return t.keeps == state.TrafficAll || t.keeps == state.TrafficUDP && protocol == "udp"
	}
	if !slices.ContainsFunc(tasks, keeps) || IsServed(tasks) {
		return nil
	}
	return Filter(tasks, keeps)
}

// Serving returns the tasks that take TCP connections: the ready ones, or those that keep them while they stop.
func Serving(tasks []Task) []Task {
	if keeping := Keeping(tasks, "tcp"); len(keeping) > 0 {
		return keeping
	}
	return Ready(tasks)
}
