package measure

import (
	"context"

	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// TrafficEvaluator evaluates a traffic metric of a service's current canary step, given by its index.
type TrafficEvaluator func(ctx context.Context, v *state.View, service string, metric int) (rollout.Finding, string)

// TrafficSampler returns the value of a traffic metric of a service's review, given by its index.
type TrafficSampler func(ctx context.Context, v *state.View, service string, metric int) (float64, error)

// UseTraffic sets the evaluator of traffic metrics. Call it before the node runs.
func (mt *Meter) UseTraffic(evaluate TrafficEvaluator) { mt.traffic = evaluate }

// UseTrafficSamples sets the source of traffic metrics for reviews. Call it before the node runs.
func (mt *Meter) UseTrafficSamples(sample TrafficSampler) { mt.sampleTraffic = sample }

func (mt *Meter) evaluateTraffic(ctx context.Context, v *state.View, m measurement) (rollout.Finding, string) {
	if mt.traffic == nil {
		return rollout.Unmeasured, "this node has no ingress"
	}
	found, detail := mt.traffic(ctx, v, m.service, m.metric)
	return found, truncate(detail)
}
