// Package scaling applies autoscaling, and scaling to zero. The leader keeps measurements in memory. Only a new replica count,
// and the start or end of a measurement problem, are written to the log.
package scaling

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reasons that Scale gives.
const (
	ReasonAutoscale = "autoscale.changed"
)

// Scale plans a service's replica count from one sample per metric, and returns the memory for the
// next call.
func Scale(
	v *state.View, key string, samples []autoscale.Sample, memory autoscale.Memory, now plan.Now,
) (plan.Plan, autoscale.Memory) {
	e, _ := v.Services.Get(key)
	spec, _ := v.Specs.Get(e.Value.Target)
	policy := spec.Value.Service.Autoscale
	// the spec changed during the measurement
	if policy == nil || len(policy.Metrics) != len(samples) || e.Value.Removing || e.Value.IsAsleep() {
		return plan.Plan{}, autoscale.Memory{}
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
		return plan.Plan{}, out.Memory
	}
	stack, name, _ := strings.Cut(key, "/")
	var p plan.Plan
	tell := func(id, format string, args ...any) state.Reason {
		why := plan.Reasonf(id, format, args...)
		p.Steps = append(p.Steps, plan.Step{
			Action:   plan.ActScale,
			Cause:    plan.CauseHeal,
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
		why := tell(catalog.AutoscaleUnmeasured, "%s", told)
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
func activePolicy(policy *manifest.Autoscale, now plan.Now) *manifest.Autoscale {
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
