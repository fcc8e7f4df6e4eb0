package measure

import (
	"context"
	"errors"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/deploy/analysis"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file takes the measurements of a [state.Review].

// startReview starts the next measurement of a service's review if one is due, and otherwise returns when.
func (c *controller) startReview(ctx context.Context, g *errgroup.Group, view *state.View, key string) (wake time.Time) {
	svc := view.Services.Ref(key).Value
	m := measurement{service: key, target: svc.Target, stage: -1}
	if svc.Review == nil || c.busy[m] {
		return wake
	}
	target := view.ServiceSpec(svc.Target)
	due, wake := rollout.ReviewDue(svc.Review, target, c.Now().Log)
	if len(due) == 0 && svc.Review.Stable != nil {
		return wake
	}
	c.busy[m] = true
	g.Go(func() error {
		var update func(state.Review) *state.Review
		if svc.Review.Stable == nil {
			update = c.measureFormer(ctx, view, key)
		} else {
			found, detail := c.evaluateReview(ctx, view, key, due[0])
			update = func(r state.Review) *state.Review {
				return rollout.Reviewed(r, target, due[0], found, truncate(detail), c.Now().Log)
			}
		}
		if err := c.recordReview(ctx, m, update); err != nil && ctx.Err() == nil {
			c.cfg.Logger.Warn("failed to record a measurement", "service", key, "err", err)
		}
		c.results.Post(ctx, func() { delete(c.busy, m) })
		return nil
	})
	return time.Time{}
}

// measureFormer measures the tasks that still have the former values, for the metrics that compare with them.
func (c *controller) measureFormer(ctx context.Context, view *state.View, key string) func(state.Review) *state.Review {
	svc := view.Services.Ref(key).Value
	metrics := rollout.ReviewMetrics(view.ServiceSpec(svc.Target))
	stable := make([]string, len(metrics))
	for i := range metrics {
		if !metrics[i].Relative() {
			continue
		}
		if value, bad, err := c.sampleReview(ctx, view, key, i, svc.Review.Former); err == nil && bad == "" {
			stable[i] = strconv.FormatFloat(value, 'g', -1, 64)
		}
	}
	return func(r state.Review) *state.Review {
		r.Stable = stable
		return &r
	}
}

func (c *controller) evaluateReview(ctx context.Context, view *state.View, key string, index int) (rollout.Finding, string) {
	svc := view.Services.Ref(key).Value
	metric := rollout.ReviewMetrics(view.ServiceSpec(svc.Target))[index]
	value, bad, err := c.sampleReview(ctx, view, key, index, svc.Target)
	stable, stableErr := strconv.ParseFloat(svc.Review.Stable[index], 64)
	switch {
	case err != nil:
		return rollout.Unmeasured, err.Error()
	case bad != "":
		return rollout.Failed, bad
	case metric.Relative() && stableErr != nil:
		return rollout.Unmeasured, "the former value has no measurement to compare with"
	}
	return analysis.Judge(&metric, value, stable)
}

// sampleReview is meanOfSpec for a metric of a review.
func (c *controller) sampleReview(
	ctx context.Context, view *state.View, key string, index int, spec string,
) (value float64, bad string, err error) {
	m := measurement{service: key, target: view.Services.Ref(key).Value.Target, metric: index}
	steps := rollout.Steps(view.ServiceSpec(m.target))
	for m.metric >= len(steps[m.stage].Analysis) {
		m.metric -= len(steps[m.stage].Analysis)
		m.stage++
	}
	metric := &steps[m.stage].Analysis[m.metric]
	ctx, cancel := context.WithTimeout(ctx, metric.Timeout.Std())
	defer cancel()
	switch {
	case metric.Traffic == "":
		return c.meanOfSpec(ctx, view, m, metric, spec)
	case c.sampleTraffic == nil:
		return 0, "", errors.New("this node has no ingress")
	}
	value, err = c.sampleTraffic(ctx, view, key, index)
	return value, "", err
}

// recordReview commits a result unless the service has changed.
func (c *controller) recordReview(ctx context.Context, m measurement, update func(state.Review) *state.Review) error {
	return c.Do(ctx, func() error {
		e, _ := c.View().Services.Get(m.service)
		if e.Value.Target != m.target || e.Value.Review == nil {
			return nil
		}
		e.Value.Review = update(*e.Value.Review)
		_, err := c.Propose(ctx, state.Command{Items: []state.Item{{state.Put(m.service, e.Version, e.Value)}}})
		return err
	})
}
