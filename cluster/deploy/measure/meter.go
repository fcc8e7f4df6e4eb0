// Package measure collects the metrics for rollout analysis, autoscaling and sizing advice.
//
// The leader decides what is due. A task is probed by its own node, the only one that is sure to
// reach it; Prometheus is queried by the leader. Analysis results go into the replicated state,
// where the scheduler acts on them. Autoscaling samples and usage history stay in memory.
package measure

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/deploy/analysis"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Config holds the dependencies of a [Meter].
type Config struct {
	ID     string
	Peers  peer.Set
	Worker *worker.Worker
	// OpenSecret unseals a secret on this node.
	OpenSecret func(state.Secret) ([]byte, error)
	// Exec runs a command in a task and returns its exit code.
	Exec   func(context.Context, api.ExecRequest, api.ExecStreams) (int, error)
	Logger *slog.Logger
}

// Meter measures tasks. It is safe for concurrent use.
type Meter struct {
	control.State
	cfg   Config
	usage usage

	traffic       TrafficEvaluator
	sampleTraffic TrafficSampler
}

// New returns the meter of a node.
func New(s control.State, cfg Config) *Meter { return &Meter{State: s, cfg: cfg} }

// Measure probes one task on its node. The request only names a metric; its definition comes from
// the local replica, so a peer cannot make this node run arbitrary probes.
func (mt *Meter) Measure(ctx context.Context, req api.MeasureRequest) (api.Measurement, error) {
	node := mt.cfg.Peers.NodeOf(ctx, mt.View(), req.Task).Long() // the metric has a timeout
	return peer.Call(ctx, node, peer.Method((*api.Client).Measure), req, mt.measureLocally)
}

func (mt *Meter) measureLocally(ctx context.Context, req api.MeasureRequest) (api.Measurement, error) {
	if req.Scales != "" {
		return mt.measureLoad(ctx, req)
	}
	view := mt.View()
	task, ok := view.Tasks.Get(req.Task)
	of, known := view.Specs.Get(req.Target)
	own, _ := view.Specs.Get(task.Value.Spec)
	svc, _ := view.Services.Get(task.Value.Key())
	steps := rollout.Steps(&of.Value.Service)
	isCurrent := ok && known && svc.Value.Target == req.Target
	if !isCurrent || !hasIndex(steps, req.Step) || !hasIndex(steps[req.Step].Analysis, req.Metric) {
		return api.Measurement{}, api.Conflictf("task %s has no such analysis metric in this node's state", req.Task)
	}
	m := &steps[req.Step].Analysis[req.Metric]
	ctx, cancel := context.WithTimeout(ctx, m.Timeout.Std())
	defer cancel()
	if len(m.Exec) > 0 {
		code, err := mt.cfg.Exec(ctx, api.ExecRequest{Task: req.Task, Command: m.Exec},
			api.ExecStreams{Stdout: io.Discard, Stderr: io.Discard})
		switch {
		case ctx.Err() != nil:
			return api.Measurement{Bad: fmt.Sprintf("%s timed out after %s", m.Exec[0], m.Timeout)}, nil
		case api.KindOf(err) == api.Invalid: // for example, the program does not exist
			return api.Measurement{Bad: err.Error()}, nil
		}
		return api.Measurement{Value: float64(code)}, err
	}
	value, err := analysis.Ask(ctx, m, addressOf(task.Value, &own.Value.Service))
	if err != nil {
		return api.Measurement{Bad: err.Error()}, nil
	}
	return api.Measurement{Value: value}, nil
}

// measureLoad probes a local task for an autoscaling metric.
func (mt *Meter) measureLoad(ctx context.Context, req api.MeasureRequest) (api.Measurement, error) {
	view := mt.View()
	svc, _ := view.Services.Get(req.Scales)
	spec, _ := view.Specs.Get(svc.Value.Target)
	task, _ := view.Tasks.Get(req.Task)
	own, known := view.Specs.Get(task.Value.Spec)
	policy := spec.Value.Service.Autoscale
	unknown := api.Conflictf("service %s has no such autoscaling metric for task %s in this node's state", req.Scales,
		req.Task)
	if !known || policy == nil || !hasIndex(policy.Metrics, req.Metric) {
		return api.Measurement{}, unknown
	}
	m := &policy.Metrics[req.Metric]
	if m.Resource == manifest.ResourceRequests && task.Value.Key() == req.Scales {
		got, err := mt.cfg.Worker.Requests(ctx, req.Task)
		if err != nil {
			return api.Measurement{Bad: err.Error()}, nil
		}
		if got.Hidden > got.Plain {
			return api.Measurement{
				Bad: "cannot count requests because most traffic is encrypted or HTTP/2; use a query metric instead",
			}, nil
		}
		return api.Measurement{Value: float64(got.Plain)}, nil
	}
	if m.Resource != "" && task.Value.Key() == req.Scales {
		r, _ := view.Reports.Get(req.Task)
		stats, err := mt.cfg.Worker.Usage(ctx, req.Task, &own.Value.Service, r.Value.Attempt)
		if err != nil {
			return api.Measurement{Bad: err.Error()}, nil
		}
		var sum float64
		for _, s := range stats {
			if m.Resource == manifest.ResourceCPU {
				sum += s.CPUTotal.Seconds()
			} else {
				sum += float64(s.Memory)
			}
		}
		return api.Measurement{Value: sum}, nil
	}
	to, err := url.Parse(m.HTTP)
	stack, _, _ := strings.Cut(req.Scales, "/")
	if err != nil || m.HTTP == "" || task.Value.Key() != state.ServiceKey(stack, m.Service()) {
		return api.Measurement{}, unknown
	}
	to.Host = net.JoinHostPort(addressOf(task.Value, &own.Value.Service),
		cmp.Or(to.Port(), map[string]string{"http": "80", "https": "443"}[to.Scheme]))
	value, err := analysis.Number(ctx, to.String(), m.JSON)
	if err != nil {
		return api.Measurement{Bad: err.Error()}, nil
	}
	return api.Measurement{Value: value}, nil
}

// addressOf returns the address at which a task is reachable from its own node.
func addressOf(t state.Task, spec *manifest.Service) string {
	for _, at := range spec.Networks {
		if addr := t.Addrs[at.Network]; addr != "" {
			return addr
		}
	}
	return "127.0.0.1" // host networking
}

func hasIndex[T any](list []T, i int) bool { return i >= 0 && i < len(list) }
