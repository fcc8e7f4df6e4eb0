// Package usage measures the load of each machine, and keeps 24 hours of it for the machine and its services.
//
// Each node keeps its own history in memory. It is not replicated, and written to disk only when the agent stops.
package usage

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	queryTimeout = 5 * time.Second
	// cpuWindow is the period over which the current CPU use is measured.
	cpuWindow = 500 * time.Millisecond
)

type node struct {
	feature.Host
	dataDir string
	history history
}

// New returns the feature. The disk use is that of the file system of dataDir.
func New(host feature.Host, dataDir string) feature.Feature {
	n := &node{Host: host, dataDir: dataDir}
	return feature.Feature{
		Controllers: []control.Controller{control.OnNode("usage-history", n.run)},
		Routes:      []api.Route{api.GetNodeUsage.Handle(n.serveNodes), api.GetUsageHistory.Handle(n.serveHistory)},
	}
}

// run takes a sample at the start of each minute, so that the points of all nodes line up.
func (n *node) run(ctx context.Context, _ control.State) error {
	file := filepath.Join(n.dataDir, "usage-history")
	if err := n.history.load(file); err != nil && !os.IsNotExist(err) {
		n.Logger.Warn("failed to read the usage history", "file", file, "err", err)
	}
	periodic.Work{Name: "usage-history", Interval: time.Minute}.Do(ctx, func(*state.View) {
		n.history.record(time.Now(), n.read(ctx))
	})
	if err := n.history.save(file); err != nil {
		n.Logger.Warn("failed to save the usage history", "err", err)
	}
	return nil
}

// read omits what it cannot measure completely, which leaves a gap.
func (n *node) read(ctx context.Context) (readings []reading) {
	if m, err := readMachine(); err == nil {
		readings = append(readings, reading{series: machineSeries, cpu: m.busy, memory: m.memory})
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute/2)
	defer cancel()
	samples, err := n.Worker.Totals(ctx)
	if err != nil {
		n.Logger.Debug("failed to sample containers for the usage history", "err", err)
		return readings
	}
	v := n.View()
	for _, s := range samples {
		if task, ok := v.Tasks.Get(s.Task); ok {
			readings = append(readings, reading{
				series:  state.ServiceKey(task.Value.Stack, task.Value.Service),
				counter: s.Task + "/" + s.Name, started: s.StartedAt, cpu: s.CPU, memory: s.WorkingSet,
				cpuLimit: float32(s.Limits.CPU) / 1e9, memoryLimit: float32(s.Limits.Memory),
			})
		}
	}
	return readings
}

func (n *node) serveNodes(ctx context.Context, r api.Reader, q api.DiskQuery) ([]api.NodeUsage, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	v := n.View()
	nodes, err := selectNodes(r, v, q.Node)
	if err != nil {
		return nil, err
	}
	local := func() ([]api.NodeUsage, error) {
		use, err := measureMachine(ctx, n.dataDir)
		return []api.NodeUsage{use}, err
	}
	out := []api.NodeUsage{}
	for _, a := range peer.Ask(ctx, n.Peers, v, nodes, api.GetNodeUsage, api.DiskQuery{}, local) {
		use := append(a.Value, api.NodeUsage{Error: "the node sent no measurement"})[0]
		if a.Err != nil {
			use = api.NodeUsage{Error: a.Err.Error()}
		}
		use.Node = a.Name
		out = append(out, use)
	}
	return out, nil
}

// selectNodes returns the ID of the named node, or those of all nodes.
func selectNodes(r api.Reader, v *state.View, ref string) ([]string, error) {
	if ref == "" {
		return v.Nodes.Keys(), nil
	}
	info, err := r.Node(ref)
	return []string{info.ID}, err
}

func (n *node) serveHistory(ctx context.Context, r api.Reader, q api.HistoryQuery) ([]api.UsageHistory, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	v, series := n.View(), machineSeries
	switch isService := q.Stack != "" && q.Service != "" && !strings.Contains(q.Stack, "/"); {
	case isService && q.Node == "":
		if _, err := r.Stacks(q.Stack); err != nil {
			return nil, err
		}
		series = state.ServiceKey(q.Stack, q.Service)
	case q.Node == "" || q.Stack != "" || q.Service != "":
		return nil, api.Invalidf("the history needs either a stack and a service, or a node")
	}
	nodes, err := selectNodes(r, v, q.Node) // a service's tasks may have run on any node
	if err != nil {
		return nil, err
	}
	hasTask := map[string]bool{}
	for _, t := range v.TasksOf(state.ServiceKey(q.Stack, q.Service)) {
		hasTask[t.Value.Node] = true
	}
	local := func() ([]api.UsageHistory, error) {
		return []api.UsageHistory{{Points: n.history.points(series, time.Now())}}, nil
	}
	out := []api.UsageHistory{}
	for _, a := range peer.Ask(ctx, n.Peers, v, nodes, api.GetUsageHistory, q, local) {
		h := api.UsageHistory{Node: a.Name, Points: []api.UsagePoint{}}
		if a.Err != nil {
			h.Error = a.Err.Error()
		} else if len(a.Value) > 0 {
			h.Points = append(h.Points, a.Value[0].Points...)
		}
		if len(h.Points) > 0 || hasTask[a.ID] || series == machineSeries {
			out = append(out, h)
		}
	}
	return out, nil
}
