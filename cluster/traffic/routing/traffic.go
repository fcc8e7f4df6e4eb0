package routing

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/deploy/analysis"
	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const gatherTimeout = 5 * time.Second

// nodeSamples holds counters by node ID.
type nodeSamples map[string]api.NodeTraffic

// sum adds up the growth of one counter since before, which may be nil.
func (now nodeSamples) sum(counter string, before nodeSamples) (total ingress.Sample) {
	for id, node := range now {
		total.AddSince(ingress.Sample(node.Versions[counter]), ingress.Sample(before[id].Versions[counter]))
	}
	return total
}

func (r *router) localTraffic(ctx context.Context, q api.StackQuery) (api.NodeTraffic, error) {
	out := api.NodeTraffic{Index: r.applied.Load(), Versions: map[string]api.TrafficSample{}}
	out.Probing = r.offered.Load() != r.probed.Load() // after the index, whose ports were offered before it was stored
	stats, err := r.proxy.Stats(ctx)
	for counter, sample := range stats.Versions {
		if q.Stack == "" || strings.HasPrefix(counter, q.Stack+"/") {
			out.Versions[counter] = api.TrafficSample(sample)
		}
	}
	for service, idle := range stats.Idle {
		if out.IdleSeconds == nil {
			out.IdleSeconds = map[string]float64{}
		}
		out.IdleSeconds[service] = idle.Seconds()
	}
	return out, err
}

// gather reads the counters of all live nodes but restricted workers.
func (r *router) gather(ctx context.Context, v *state.View, stack string) (nodes nodeSamples, errs []error) {
	ctx, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	var ids []string
	for id, e := range v.Nodes.All() {
		if r.isGathered(id, &e.Value) {
			ids = append(ids, id)
		}
	}
	ask := func(id string) (api.NodeTraffic, error) {
		return peer.Call(ctx, r.Peers.Node(id), api.IngressNode.Call, api.StackQuery{Stack: stack}, r.localTraffic)
	}
	nodes = nodeSamples{}
	for _, a := range peer.Each(v, ids, ask) {
		if a.Err != nil {
			errs = append(errs, fmt.Errorf("read the traffic of node %s: %w", a.Name, a.Err))
		} else {
			nodes[a.ID] = a.Value
		}
	}
	return nodes, errs
}

// windowKey identifies one metric of one rollout step.
type windowKey struct {
	service, counter string
	metric           int
}

// evaluate measures the requests since the metric's last sufficient sample. A new leader starts
// with all requests of the step.
func (r *router) evaluate(ctx context.Context, v *state.View, service string, metric int) (rollout.Finding, string) {
	stack, _, _ := strings.Cut(service, "/")
	now, errs := r.gather(ctx, v, stack)
	if len(errs) > 0 {
		return rollout.Unmeasured, errs[0].Error()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dropEndedWindows(v)
	s := endpoints.Find(v, endpoints.Observer{}, service)
	m := &rollout.Steps(s.Manifest)[s.Stage].Analysis[metric]
	stableKey, canaryKey := counterKeys(service, s.Service)
	key := windowKey{service, canaryKey, metric}
	canary, stable := now.sum(canaryKey, r.windows[key]), now.sum(stableKey, r.windows[key])
	for _, s := range []*ingress.Sample{&canary, &stable} {
		s.Requests, s.Errors = s.Requests+s.Unanswered, s.Errors+s.Unanswered
	}
	const tooFew = "still collecting: the %s version answered %d of the required %d requests"
	switch least := uint64(m.MinRequests); {
	case canary.Requests < least:
		return keepCollecting(m, &canary, &stable, fmt.Sprintf(tooFew, "new", canary.Requests, least))
	case stable.Requests < least && m.Relative():
		return keepCollecting(m, &canary, &stable, fmt.Sprintf(tooFew, "stable", stable.Requests, least))
	}
	r.windows[key] = now
	found, detail := analysis.Judge(m, valueOf(&canary, m.Traffic), valueOf(&stable, m.Traffic))
	return found, fmt.Sprintf("%s over %d requests", detail, canary.Requests)
}

func (r *router) dropEndedWindows(v *state.View) {
	maps.DeleteFunc(r.windows, func(key windowKey, _ nodeSamples) bool {
		e, _ := v.Services.Get(key.service)
		_, current := counterKeys(key.service, &e.Value)
		return key.counter != current
	})
}

// sample returns a metric of a service's review, over the requests since its last sufficient sample.
func (r *router) sample(ctx context.Context, v *state.View, service string, metric int) (float64, error) {
	stack, _, _ := strings.Cut(service, "/")
	now, errs := r.gather(ctx, v, stack)
	if len(errs) > 0 {
		return 0, errs[0]
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dropEndedWindows(v)
	s := endpoints.Find(v, endpoints.Observer{}, service)
	m := rollout.ReviewMetrics(s.Manifest)[metric]
	stableKey, canaryKey := counterKeys(service, s.Service)
	key := windowKey{service, canaryKey, metric}
	total := now.sum(stableKey, r.windows[key])
	total.Requests += total.Unanswered
	total.Errors += total.Unanswered
	if least := uint64(max(m.MinRequests, 1)); total.Requests < least {
		return 0, fmt.Errorf("the service answered %d of the required %d requests", total.Requests, least)
	}
	r.windows[key] = now
	return valueOf(&total, m.Traffic), nil
}

// keepCollecting returns the finding for a sample that is too small to decide the rollout, with its failures.
func keepCollecting(m *manifest.Metric, canary, stable *ingress.Sample, detail string) (rollout.Finding, string) {
	if canary.Errors == 0 {
		return rollout.Collecting, detail
	}
	detail += fmt.Sprintf("; the new version failed %d of %d, the stable one %d of %d",
		canary.Errors, canary.Requests, stable.Errors, stable.Requests)
	rate := valueOf(canary, manifest.TrafficSuccessRate)
	stableRate := 1.0
	if stable.Requests > 0 {
		stableRate = valueOf(stable, manifest.TrafficSuccessRate)
	}
	isFailing := rate < stableRate
	if m.Traffic == manifest.TrafficSuccessRate {
		found, _ := analysis.Judge(m, rate, stableRate)
		isFailing = found != rollout.Succeeded
	}
	if isFailing {
		return rollout.CollectingFailures, detail
	}
	return rollout.Collecting, detail
}

func valueOf(s *ingress.Sample, traffic string) float64 {
	if traffic == manifest.TrafficSuccessRate {
		return float64(s.Requests-min(s.Errors, s.Requests)) / float64(max(s.Requests, 1))
	}
	percent, _ := strconv.ParseFloat(strings.TrimPrefix(traffic, "p"), 64) // validated when rendered
	return s.Percentile(percent)
}

func (r *router) listTraffic(ctx context.Context, reader api.Reader, q api.StackQuery) ([]api.ServiceTraffic, error) {
	stacks, err := reader.Stacks(q.Stack)
	if err != nil {
		return nil, err
	}
	v, out := r.View(), []api.ServiceTraffic{}
	gather := sync.OnceValues(func() (nodeSamples, []error) { return r.gather(ctx, v, q.Stack) })
	for _, key := range new(routes.Index).Services(v) {
		stack, name, _ := strings.Cut(key, "/")
		if !slices.Contains(stacks, stack) {
			continue
		}
		nodes, errs := gather()
		s := endpoints.Find(v, endpoints.Observer{}, key)
		stable, canary := counterKeys(key, s.Service)
		_, _, weight := splitVersions(&s, endpoints.Ready(s.Tasks))
		out = append(out, api.ServiceTraffic{
			Stack:       stack,
			Service:     name,
			Weight:      weight,
			Canary:      summarize(nodes.sum(canary, nil)),
			Stable:      summarize(nodes.sum(stable, nil)),
			Unreachable: len(errs),
		})
	}
	return out, nil
}

func summarize(s ingress.Sample) api.VersionTraffic {
	return api.VersionTraffic{
		Requests: s.Requests, Errors: s.Errors, Seconds: s.Seconds,
		P50: s.Percentile(50), P95: s.Percentile(95), P99: s.Percentile(99),
	}
}
