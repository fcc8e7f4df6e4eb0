package reconcile

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file applies autoscaling. The leader keeps measurements in memory. Only a new replica count,
// and the start or end of a measurement problem, are written to the log.

// Reasons that Scale gives.
const (
	ReasonAutoscale  = "autoscale.changed"
	ReasonUnmeasured = "autoscale.unmeasured"
)

// Scale plans a service's replica count from one sample per metric, and returns the memory for the
// next call.
func Scale(
	v *state.View, key string, samples []autoscale.Sample, memory autoscale.Memory, now Now,
) (Plan, autoscale.Memory) {
	e, _ := v.Services.Get(key)
	spec, _ := v.Specs.Get(e.Value.Target)
	policy := spec.Value.Service.Autoscale
	// the spec changed during the measurement
	if policy == nil || len(policy.Metrics) != len(samples) || e.Value.Removing || e.Value.IsAsleep() {
		return Plan{}, autoscale.Memory{}
	}
	scale := state.Scale{}
	if e.Value.Scale != nil {
		scale = *e.Value.Scale
	}
	scale.Count = e.Value.Replicas(&spec.Value.Service)
	out := autoscale.Next(autoscale.Input{
		Policy:  activePolicy(policy, now),
		Count:   scale.Count,
		Changes: scale.Changes,
		Memory:  memory,
		Samples: samples,
		Now:     now.Log,
	})
	told := out.Trouble + "; scaling down is suspended"
	newTrouble := scale.Trouble == nil || (out.Lasting && scale.Trouble.Message != told)
	begins := out.Trouble != "" && newTrouble
	ends := out.Memory.Failures == 0 && scale.Trouble != nil
	if out.Count == scale.Count && !begins && !ends {
		return Plan{}, out.Memory
	}
	stack, name, _ := strings.Cut(key, "/")
	var p Plan
	tell := func(id, format string, args ...any) state.Reason {
		why := plan.Reasonf(id, format, args...)
		p.Steps = append(p.Steps, Step{
			Action:   ActScale,
			Cause:    CauseHeal,
			Stack:    stack,
			Service:  name,
			Revision: e.Value.Revision,
			Reason:   why,
		})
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
		scale.Changes = slices.DeleteFunc(slices.Clone(scale.Changes), func(c state.ScaleChange) bool {
			return !c.At.After(since)
		})
		scale.Changes = append(scale.Changes, state.ScaleChange{At: now.Log, By: out.Count - scale.Count})
		scale.Count = out.Count
	}
	next := e.Value
	// the rollout's clock starts with the first task
	if next.Replicas(&spec.Value.Service) == 0 && next.Step == state.StepUpdating {
		next.Started = now.Log
	}
	next.Scale = &scale
	p.Items = []state.Item{{state.Put(key, e.Version, next)}}
	return p, out.Memory
}

// activePolicy returns the policy with the bounds that its schedule sets now.
func activePolicy(policy *manifest.Autoscale, now Now) *manifest.Autoscale {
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

// isScaledBackUp reports whether a slot is needed again while its scaled-down tasks are still
// draining. The new task does not wait for them.
func (s *serviceRun) isScaledBackUp(target *manifest.Service, slot int) bool {
	cannotOverlap := target.Single() || target.NetworkMode == "host" || s.exclusion != rollout.ExcludeNone
	if (target.Autoscale == nil && target.Sleep == nil) || cannotOverlap {
		return false
	}
	for id, t := range s.v.TasksIn(state.SlotKey(s.key, slot)) {
		if r, _ := s.v.Reports.Get(id); r.Value.Phase == state.PhaseGone {
			continue
		}
		notScaledAway := t.Value.Desired != state.DesiredStop || t.Value.StopWhy.ID != rollout.ReasonScale
		if spec, ok := s.spec(t.Value.Spec); !ok || spec.Single() || notScaledAway {
			return false
		}
	}
	return true
}
