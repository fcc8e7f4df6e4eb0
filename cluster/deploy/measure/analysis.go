package measure

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/analysis"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// measurement identifies one metric of one rollout step.
type measurement struct {
	service string // service key
	target  string // hash of the new spec
	stage   int
	metric  int
}

// startAnalyses starts the measurements that are due and returns when the next one is.
func (c *controller) startAnalyses(ctx context.Context, g *errgroup.Group, view *state.View) (wake time.Time) {
	for _, key := range slices.Sorted(maps.Keys(c.steps)) {
		svc, _ := view.Services.Get(key)
		spec, _ := view.Specs.Get(svc.Value.Target)
		due, next := rollout.Due(svc.Value, &spec.Value.Service, c.Now().Log)
		wake = plan.Earlier(plan.Earlier(wake, next), c.startReview(ctx, g, view, key))
		for _, i := range due {
			m := measurement{key, svc.Value.Target, svc.Value.Stage, i}
			if c.busy[m] {
				continue
			}
			c.busy[m] = true
			g.Go(func() error {
				found, detail := c.evaluateMetric(ctx, view, m)
				err := c.recordFinding(ctx, m, svc.Value.Started, found, detail)
				if err != nil && ctx.Err() == nil {
					c.cfg.Logger.Warn("failed to record a measurement", "service", key, "err", err)
					err = nil
				}
				c.results.Post(ctx, func() { delete(c.busy, m) })
				return err
			})
		}
	}
	return wake
}

// recordFinding commits a result unless the rollout has moved on.
func (c *controller) recordFinding(
	ctx context.Context, m measurement, started time.Time, found rollout.Finding, detail string,
) error {
	return c.Do(ctx, func() error {
		view := c.View()
		e, _ := view.Services.Get(m.service)
		spec, ok := view.Specs.Get(m.target)
		next := e.Value
		isSameStep := next.Target == m.target && next.Stage == m.stage && next.Started.Equal(started)
		if ok && isSameStep && rollout.Canary(next, &spec.Value.Service) {
			rollout.Measured(&next, &spec.Value.Service, m.metric, found, detail, c.Now().Log)
			_, err := c.Propose(ctx, state.Command{Items: []state.Item{{state.Put(m.service, e.Version, next)}}})
			return err
		}
		return nil
	})
}

// evaluateMetric measures the new tasks, and the stable tasks too if the metric is relative.
func (c *controller) evaluateMetric(ctx context.Context, view *state.View, m measurement) (rollout.Finding, string) {
	svc, _ := view.Services.Get(m.service)
	spec, _ := view.Specs.Get(m.target)
	metric := &rollout.Steps(&spec.Value.Service)[m.stage].Analysis[m.metric]
	ctx, cancel := context.WithTimeout(ctx, metric.Timeout.Std())
	defer cancel()
	if metric.Traffic != "" {
		return c.evaluateTraffic(ctx, view, m)
	}
	value, bad, err := c.meanOfSpec(ctx, view, m, metric, m.target)
	var stable float64
	if err == nil && bad == "" && metric.Relative() {
		if !hasTaskOfSpec(view, m.service, svc.Value.Stable) {
			// Retrying would not help, for example after scaling down to one task.
			return rollout.Inconclusive, "no stable task is left to compare with"
		}
		if stable, bad, err = c.meanOfSpec(ctx, view, m, metric, svc.Value.Stable); bad != "" {
			// This is not a failure of the new version.
			err = fmt.Errorf("stable version: %s", bad)
		}
	}
	switch {
	case err != nil:
		return rollout.Unmeasured, truncate(err.Error())
	case bad != "":
		return rollout.Failed, truncate(bad)
	}
	found, detail := analysis.Judge(metric, value, stable)
	return found, truncate(detail)
}

// hasTaskOfSpec reports whether a service has a task of a spec that is not being stopped.
func hasTaskOfSpec(view *state.View, service, spec string) bool {
	for _, t := range view.TasksOf(service) {
		if t.Value.Spec == spec && t.Value.Desired != state.DesiredStop {
			return true
		}
	}
	return false
}

// truncate limits the size of a message that is stored in the Raft log.
func truncate(message string) string { return clip.Marked(message, 300) }

// meanOfSpec returns the mean over the ready tasks of a spec. bad describes a task whose probe
// failed.
func (c *controller) meanOfSpec(
	ctx context.Context, view *state.View, m measurement, metric *manifest.Metric, spec string,
) (value float64, bad string, err error) {
	var tasks, addresses []string
	for id, t := range view.TasksOf(m.service) {
		r, _ := view.Reports.Get(id)
		if t.Value.Spec == spec && t.Value.Desired == state.DesiredRun && r.Value.Ready() {
			tasks = append(tasks, id)
			addresses = slices.AppendSeq(addresses, maps.Values(t.Value.Addrs))
		}
	}
	if len(tasks) == 0 {
		return 0, "", errors.New("no task is ready")
	}
	if metric.Prometheus != "" {
		value, err = c.queryPrometheus(ctx, metric.Prometheus, analysis.Tasks(metric.Query, addresses), metric.Auth)
		return value, "", err
	}
	answers := make([]api.Measurement, len(tasks))
	g, ctx := errgroup.WithContext(ctx)
	for i, task := range tasks {
		g.Go(func() (err error) {
			answers[i], err = c.Measure(ctx, api.MeasureRequest{
				Task:   task,
				Target: m.target,
				Step:   m.stage,
				Metric: m.metric,
			})
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return 0, "", err
	}
	for i, answer := range answers {
		if answer.Bad != "" {
			return 0, tasks[i] + ": " + answer.Bad, nil
		}
		value += answer.Value / float64(len(answers))
	}
	return value, "", nil
}
