package measure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/analysis"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/service/scaling"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// scaleTimeout limits one round of samples, unless the service's interval is shorter.
const scaleTimeout = 10 * time.Second

// scaling is the sampling state of a service. The loop owns due and busy; the single running
// sampler owns the rest.
type scalingState struct {
	due    time.Time // log time; zero means immediately
	busy   bool
	memory autoscale.Memory
	used   []map[string]counter // by metric and task
}

type counter struct {
	total float64 // cumulative CPU seconds or requests
	at    time.Time
}

// startScaling samples the services that are due and returns when the next one is.
func (c *controller) startScaling(ctx context.Context, g *errgroup.Group, view *state.View) (wake time.Time) {
	now := c.Now().Log
	for _, key := range slices.Sorted(maps.Keys(c.scaled)) {
		s := c.scaled[key]
		svc, _ := view.Services.Get(key)
		spec, _ := view.Specs.Get(svc.Value.Target)
		policy := spec.Value.Service.Autoscale
		if policy == nil || svc.Value.Removing {
			delete(c.scaled, key)
			continue
		}
		if s.busy {
			continue
		}
		if now.Before(s.due) {
			wake = plan.Earlier(wake, s.due)
			continue
		}
		s.busy, s.due = true, now.Add(policy.Interval.Std())
		g.Go(func() error {
			samples := c.sampleMetrics(ctx, view, key, s)
			err := c.Do(ctx, func() error {
				view := c.View()
				plan, memory := scaling.Scale(view, key, samples, s.memory, c.Now())
				s.memory = memory
				if plan.Empty() {
					return nil
				}
				return c.ProposePlan(ctx, &plan, view)
			})
			if err != nil && ctx.Err() == nil {
				c.cfg.Logger.Warn("failed to scale service", "service", key, "err", err)
				err = nil
			}
			c.results.Post(ctx, func() { s.busy = false })
			return err
		})
	}
	return wake
}

// sampleMetrics samples all metrics of a service.
func (c *controller) sampleMetrics(ctx context.Context, view *state.View, key string, s *scalingState) []autoscale.Sample {
	svc, _ := view.Services.Get(key)
	spec, _ := view.Specs.Get(svc.Value.Target)
	policy := spec.Value.Service.Autoscale
	ctx, cancel := context.WithTimeout(ctx, min(policy.Interval.Std(), scaleTimeout))
	defer cancel()
	out := make([]autoscale.Sample, len(policy.Metrics))
	if len(s.used) != len(out) {
		s.used = make([]map[string]counter, len(out))
	}
	var g errgroup.Group
	for i := range policy.Metrics {
		g.Go(func() error {
			var err error
			if policy.Metrics[i].OfTasks(spec.Value.Service.Name) {
				out[i], err = c.sampleTasks(ctx, view, key, i, &s.used[i])
			} else {
				out[i].Sum, err = c.sampleService(ctx, view, key, i)
			}
			if err != nil {
				out[i].Trouble = truncate(err.Error())
			}
			return nil
		})
	}
	_ = g.Wait()
	return out
}

// servingTasks returns the tasks that handle a service's load. It includes tasks that are unready
// from overload, and excludes the idle side of a blue-green rollout.
func servingTasks(view *state.View, key string) []string {
	var out []string
	svc, _ := view.Services.Get(key)
	for id, t := range view.TasksOf(key) {
		e, _ := view.Reports.Get(id)
		n, _ := view.Nodes.Get(t.Value.Node)
		busy := e.Value.Running() && e.Value.Health == state.HealthUnready && !t.Value.Done.IsZero()
		isUp := (e.Value.Ready() || busy) && n.Value.Gone == nil
		if t.Value.Desired == state.DesiredRun && isUp && !slices.Contains(svc.Value.Aside, t.Value.Spec) {
			out = append(out, id)
		}
	}
	return out
}

// sampleService samples a metric that describes the service as a whole.
func (c *controller) sampleService(ctx context.Context, view *state.View, key string, metric int) (float64, error) {
	svc, _ := view.Services.Get(key)
	spec, _ := view.Specs.Get(svc.Value.Target)
	m := &spec.Value.Service.Autoscale.Metrics[metric]
	if m.Query != "" {
		return c.queryPrometheus(ctx, m.Prometheus, m.Query, m.Auth)
	}
	stack, _, _ := strings.Cut(key, "/")
	other := state.ServiceKey(stack, m.Service())
	if _, ours := view.Services.Get(other); !ours {
		return analysis.Number(ctx, m.HTTP, m.JSON)
	}
	tasks := servingTasks(view, other)
	if len(tasks) == 0 {
		return 0, fmt.Errorf("no task of %s is ready", m.Service())
	}
	answer, err := c.Measure(ctx, api.MeasureRequest{Task: tasks[0], Scales: key, Metric: metric})
	if err == nil && answer.Bad != "" {
		err = fmt.Errorf("%s: %s", tasks[0], answer.Bad)
	}
	return answer.Value, err
}

// sampleTasks samples each serving task. CPU and requests are counters, so their rate needs the
// previous readings, which it updates.
func (c *controller) sampleTasks(
	ctx context.Context, view *state.View, key string, metric int, previous *map[string]counter,
) (autoscale.Sample, error) {
	svc, _ := view.Services.Get(key)
	spec, _ := view.Specs.Get(svc.Value.Target)
	m := &spec.Value.Service.Autoscale.Metrics[metric]
	tasks := servingTasks(view, key)
	answers, at, errs := make([]api.Measurement, len(tasks)), make([]time.Time, len(tasks)), make([]error, len(tasks))
	var g errgroup.Group
	for i, task := range tasks {
		g.Go(func() error {
			answers[i], errs[i] = c.Measure(ctx, api.MeasureRequest{Task: task, Scales: key, Metric: metric})
			if errs[i] == nil && answers[i].Bad != "" {
				errs[i] = fmt.Errorf("%s: %s", task, answers[i].Bad)
			}
			at[i] = time.Now()
			return nil
		})
	}
	_ = g.Wait()
	var out autoscale.Sample
	known, now := 0, map[string]counter{}
	for i, task := range tasks {
		value := answers[i].Value
		if errs[i] != nil {
			continue
		}
		if m.Resource.Summed() {
			now[task] = counter{value, at[i]}
			before, seen := (*previous)[task]
			if !seen || value < before.total { // first sample, or the containers restarted
				continue
			}
			value = (value - before.total) / at[i].Sub(before.at).Seconds()
		}
		if m.Percent() {
			t, _ := view.Tasks.Get(task)
			own, _ := view.Specs.Get(t.Value.Spec)
			granted, lacks := own.Value.Service.Granted(m.Resource)
			if lacks != "" {
				continue
			}
			value *= 100 / granted
		}
		out.Sum += value
		known++
	}
	*previous = now
	if known == 0 {
		return out, cmp.Or(errors.Join(errs...), errors.New("no task has reported a value yet"))
	}
	if m.Average {
		out.Sum /= float64(known)
	}
	out.Missing = max(0, svc.Value.Replicas(&spec.Value.Service)-known)
	return out, nil
}
