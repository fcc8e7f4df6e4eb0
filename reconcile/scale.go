package reconcile

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds how the number of a service's tasks follows what is measured of it. Who leads measures, and remembers what it found. Into the log goes only a new number, and
// that something can't be measured, or can again: of a service whose load does not change, nothing.

// Reasons that Scale gives.
const (
	ReasonAutoscale  = "autoscale.changed"
	ReasonUnmeasured = "autoscale.unmeasured"
)

// Scale says what follows for a service from samples of its metrics, in their order, and what to remember for the next ones.
func Scale(v *state.View, key string, samples []autoscale.Sample, memory autoscale.Memory, now Now) (Plan, autoscale.Memory) {
	e, _ := v.Services.Get(key)
	spec, _ := v.Specs.Get(e.Value.Target)
	policy := spec.Value.Service.Autoscale
	if policy == nil || len(policy.Metrics) != len(samples) || e.Value.Removing { // it changed while it was measured
		return Plan{}, autoscale.Memory{}
	}
	scale := state.Scale{}
	if e.Value.Scale != nil {
		scale = *e.Value.Scale
	}
	scale.Count = e.Value.Replicas(&spec.Value.Service)
	out := autoscale.Next(autoscale.Input{Policy: inForce(policy, now), Count: scale.Count, Changes: scale.Changes, Memory: memory, Samples: samples, Now: now.Log})
	told := out.Trouble + "; scaling down is suspended"
	begins := out.Trouble != "" && (scale.Trouble == nil || out.Lasting && scale.Trouble.Message != told)
	ends := out.Memory.Failures == 0 && scale.Trouble != nil
	if out.Count == scale.Count && !begins && !ends {
		return Plan{}, out.Memory
	}
	stack, name, _ := strings.Cut(key, "/")
	var plan Plan
	tell := func(id, format string, args ...any) state.Reason {
		why := state.Reason{ID: id, Message: fmt.Sprintf(format, args...)}
		plan.Steps = append(plan.Steps, Step{Action: ActScale, Cause: CauseHeal, Stack: stack, Service: name, Revision: e.Value.Revision, Reason: why})
		return why
	}
	switch {
	case ends:
		scale.Trouble = nil
	case begins:
		why := tell(ReasonUnmeasured, "%s", told)
		scale.Trouble = &why
	}
	if out.Count != scale.Count {
		scale.Reason = tell(ReasonAutoscale, "%s: %d → %d", out.Why, scale.Count, out.Count)
		since := now.Log.Add(-max(policy.Up.Period, policy.Down.Period).Std())
		scale.Changes = slices.DeleteFunc(slices.Clone(scale.Changes), func(c state.ScaleChange) bool { return !c.At.After(since) })
		scale.Changes = append(scale.Changes, state.ScaleChange{At: now.Log, By: out.Count - scale.Count})
		scale.Count = out.Count
	}
	next := e.Value
	if next.Replicas(&spec.Value.Service) == 0 && next.Step == state.StepUpdating { // there was nothing to try its new version on: the time for that begins
		next.Started = now.Log
	}
	next.Scale = &scale
	plan.Items = []state.Item{{state.Put(key, e.Version, next)}}
	return plan, out.Memory
}

// inForce is a policy with the bounds that its schedule gives it now.
func inForce(policy *manifest.Autoscale, now Now) *manifest.Autoscale {
	out, latest := *policy, time.Time{}
	if now.Calendar == nil {
		return policy
	}
	for _, t := range policy.Schedule {
		if at := now.Calendar.Last(t.Cron, t.TimeZone, now.Wall); !at.IsZero() && !at.Before(latest) {
			out.Min, out.Max, latest = t.Min, t.Max, at
		}
	}
	return &out
}

// wantedAgain says whether a slot was scaled away, and its service has more to do before the tasks there have ended their work: a new one does not wait for them.
func (s *stackRun) wantedAgain(target *manifest.Service, slot int) bool {
	cannotOverlap := target.Single() || target.NetworkMode == "host" || s.exclusion != rollout.ExcludeNone
	if target.Autoscale == nil || cannotOverlap {
		return false
	}
	for id, t := range s.v.TasksIn(state.SlotKey(s.key, slot)) {
		if r, _ := s.v.Reports.Get(id); r.Value.Phase == state.PhaseGone {
			continue
		}
		if spec, ok := s.spec(t.Value.Spec); !ok || spec.Single() || t.Value.Desired != state.DesiredStop || t.Value.StopWhy.ID != rollout.ReasonScale {
			return false
		}
	}
	return true
}

// scaleFrom is what a service that is to have another spec begins with: the tasks that it has, where nothing that was measured changed their number before.
func scaleFrom(svc state.Service, was, next *manifest.Service) *state.Scale {
	if svc.Scale != nil || next.Autoscale == nil || everywhere(was) || was.Autoscale != nil && was.Replicas == next.Replicas {
		return svc.Scale
	}
	return &state.Scale{Count: was.Replicas}
}
