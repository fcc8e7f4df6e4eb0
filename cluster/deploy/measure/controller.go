package measure

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// controller schedules measurements during one term. Its loop owns the maps.
type controller struct {
	*Meter
	control.Leader
	seen    uint64                   // index up to which services were scanned
	steps   map[string]bool          // services in an analysis step
	busy    map[measurement]bool     // measurements in progress
	scaled  map[string]*scalingState // autoscaled services
	results periodic.Calls           // callbacks of finished measurements
}

// RunLeader is the controller that takes rollout and autoscaling measurements when they are due.
func (mt *Meter) RunLeader(ctx context.Context, leader control.Leader) error {
	c := controller{
		Meter:   mt,
		Leader:  leader,
		steps:   map[string]bool{},
		busy:    map[measurement]bool{},
		scaled:  map[string]*scalingState{},
		results: make(periodic.Calls),
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return c.loop(ctx, g) })
	return g.Wait()
}

func (c *controller) loop(ctx context.Context, g *errgroup.Group) error {
	work := periodic.OnChange("measurements", c)
	work.Calls = c.results
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		c.scanServices(v)
		wake := plan.Earlier(c.startAnalyses(ctx, g, v), c.startScaling(ctx, g, v))
		return periodic.Left(c.Now().Log, wake), nil
	})
}

// scanServices updates the sets of analyzed and autoscaled services.
func (c *controller) scanServices(view *state.View) {
	changed, whole := view.Since(c.seen, "services")
	if c.seen == 0 || !whole {
		changed = view.Services.Keys()
	}
	c.seen = view.Index
	for _, key := range changed {
		delete(c.steps, key)
		e, _ := view.Services.Get(key)
		spec, ok := view.Specs.Get(e.Value.Target)
		if ok && (e.Value.Review != nil || rollout.Canary(e.Value, &spec.Value.Service) &&
			len(rollout.Steps(&spec.Value.Service)[e.Value.Stage].Analysis) > 0) {
			c.steps[key] = true
		}
		if spec.Value.Service.Autoscale != nil && c.scaled[key] == nil {
			c.scaled[key] = &scalingState{}
		}
	}
}
