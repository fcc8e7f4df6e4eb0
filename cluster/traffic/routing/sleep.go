package routing

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/scaling"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file scales services to zero. The leader reads from all proxies how long a service has been idle. A node whose
// proxy holds requests for a sleeping service lists it in a record, and the leader wakes what the records list.

// minIdleCheck bounds how often the leader queries the proxies.
const minIdleCheck = time.Second

// waitingProxy is a [Proxy] that can hold requests. [ingress.Supervisor] implements it.
type waitingProxy interface {
	Awaited(context.Context) ([]string, error)
}

var _ waitingProxy = (*ingress.Supervisor)(nil)

func sleepPolicy(v *state.View, key string) *manifest.Sleep {
	if e := v.Services.Ref(key); e != nil {
		if spec := v.Specs.Ref(e.Value.Target); spec != nil {
			return spec.Value.Service.Sleep
		}
	}
	return nil
}

// sleepers returns the services that can sleep.
func sleepers(v *state.View, index *routes.Index) []string {
	return slices.DeleteFunc(index.Services(v), func(key string) bool { return sleepPolicy(v, key) == nil })
}

func (r *router) runWakeRequests(ctx context.Context, _ control.State) error {
	proxy, ok := r.proxy.(waitingProxy)
	if !ok {
		return nil
	}
	var index routes.Index
	work := periodic.OnChange("wake-requests", r, "services", "nodes")
	return work.Run(ctx, func(ctx context.Context, v *state.View) (interval time.Duration, err error) {
		var awaited []string
		if len(sleepers(v, &index)) > 0 {
			awaited, err = proxy.Awaited(ctx) // it blocks
			interval = periodic.AtOnce
		}
		wakeErr := r.requestWake(ctx, awaited)
		if err = errors.Join(err, wakeErr); err != nil {
			r.Logger.Debug("failed to pass on the requests for sleeping services", "err", err)
			interval = checkInterval / 4
		}
		return interval, nil
	})
}

// requestWake stores which of the awaited services are asleep.
func (r *router) requestWake(ctx context.Context, awaited []string) error {
	v, records := r.View(), wakeRequests.OnNode(r.ID)
	stored, _ := records.Get(v, singleton)
	awaited = slices.DeleteFunc(slices.Clone(awaited), func(key string) bool {
		e, _ := v.Services.Get(key)
		return !e.Value.IsAsleep() && !slices.Contains(stored.Value, key)
	})
	if slices.Equal(stored.Value, awaited) {
		return nil
	}
	change := records.Set(singleton, awaited)
	if len(awaited) == 0 {
		change = records.Delete(singleton, stored.Version)
	}
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	return commit(ctx, r.State, change)
}

// isAwaited reports whether the proxy of a live node holds requests for a service.
func isAwaited(v *state.View, key string) bool {
	for id, node := range v.Nodes.All() {
		if e, _ := wakeRequests.OnNode(id).Get(v, singleton); slices.Contains(e.Value, key) {
			if node.Value.Gone == nil && !node.Value.Restricted {
				return true
			}
		}
	}
	return false
}

// propose commits a plan in the decision loop.
func propose(ctx context.Context, leader control.Leader, plan func(*state.View) plan.Plan) error {
	return leader.Do(ctx, func() error {
		v := leader.View()
		if p := plan(v); !p.Empty() {
			return leader.ProposePlan(ctx, &p, v)
		}
		return nil
	})
}

func (r *router) runWaker(ctx context.Context, leader control.Leader) error {
	var index routes.Index
	work := periodic.OnChange("wake-ups", leader, "services", "records")
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		for _, key := range index.Services(v) {
			if svc := &v.Services.Ref(key).Value; svc.Asleep == "" || (svc.IsAsleep() && !isAwaited(v, key)) {
				continue
			}
			if err := propose(ctx, leader, func(v *state.View) plan.Plan { return scaling.Wake(v, key) }); err != nil {
				return 0, err
			}
		}
		return 0, nil
	})
}

// sleeper puts idle services to sleep during one term.
type sleeper struct {
	*router
	leader control.Leader
	index  routes.Index
	due    map[string]time.Time // by service, the log time before which it cannot have been idle for long enough
}

func (r *router) runSleeper(ctx context.Context, leader control.Leader) error {
	s := sleeper{router: r, leader: leader}
	work := periodic.Work{Name: "scale-to-zero", Log: leader, WakesOn: periodic.Tables("services")}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (interval time.Duration, _ error) {
		err := s.check(ctx, v)
		if len(sleepers(v, &s.index)) > 0 {
			interval = minIdleCheck
		}
		return interval, err
	})
}

// check puts to sleep the services that have been ready, and unused on every node, for their idle time.
func (s *sleeper) check(ctx context.Context, v *state.View) error {
	now, old := s.Now().Log, s.due
	s.due = map[string]time.Time{}
	var candidates []string
	for _, key := range sleepers(v, &s.index) {
		if !scaling.CanSleep(v, key) {
			continue
		}
		if s.due[key] = old[key]; s.due[key].IsZero() {
			s.due[key] = now.Add(sleepPolicy(v, key).Idle.Std())
		} else if !now.Before(s.due[key]) {
			candidates = append(candidates, key)
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	nodes, errs := s.gather(ctx, v, "")
	helpers := map[string]bool{} // their use is not counted, and does not wake them
	for _, route := range routes.List(v, endpoints.Observer{}, s.index.Services(v)) {
		for _, helper := range route.AllHelpers(endpoints.Observer{}) {
			helpers[helper.Service.Key] = true
		}
	}
	for _, key := range candidates {
		wanted := sleepPolicy(v, key).Idle.Std()
		idle := wanted
		for _, node := range nodes { // a node that does not know the service counts as using it
			idle = min(idle, time.Duration(node.IdleSeconds[key]*float64(time.Second)))
		}
		if len(errs) > 0 || helpers[key] {
			idle = 0
		}
		s.due[key] = now.Add(max(wanted-idle, minIdleCheck))
		if idle < wanted {
			continue
		}
		if err := propose(ctx, s.leader, func(v *state.View) plan.Plan { return scaling.Sleep(v, key) }); err != nil {
			return err
		}
	}
	return nil
}
