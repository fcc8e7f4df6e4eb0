package datasafety

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	largeLayer manifest.Bytes = 100 << 20
	// Measuring reads the metadata of every file, so only a new container is measured at the next tick.
	tickInterval    = 30 * time.Second
	measureInterval = 5 * time.Minute
	measureTimeout  = time.Minute
)

// largeLayers holds the sorted IDs of a node's tasks that have a large writable layer. Sizes are left out, so that a
// growing layer causes no writes to the Raft log.
const (
	largeLayers = state.Records[[]string]("writable-layers")
	recordName  = "large"
)

func init() { state.Declare(largeLayers) }

// layerSource is the part of the worker that layerWatch uses.
type layerSource interface {
	RunningContainers() map[string]string
	LayerSize(ctx context.Context, container string) (manifest.Bytes, error)
}

type measurement struct {
	at   time.Time
	size manifest.Bytes
}

// layerWatch measures the containers of one node.
type layerWatch struct {
	node     string
	worker   layerSource
	log      *slog.Logger
	measured map[string]measurement // by container
}

func (w *layerWatch) run(ctx context.Context, s control.State) error {
	records := largeLayers.OnNode(w.node)
	periodic.Work{Name: "writable-layers", Interval: tickInterval, Delay: tickInterval}.Do(ctx, func(*state.View) {
		tasks, view := w.findLarge(ctx, time.Now()), s.View()
		stored, _ := records.Get(view, recordName)
		if slices.Equal(tasks, stored.Value) || view.Format < state.RecordsFormat {
			return
		}
		change := records.Put(recordName, stored.Version, tasks)
		if len(tasks) == 0 {
			change = records.Delete(recordName, stored.Version)
		}
		if _, err := s.Propose(ctx, state.Command{Actor: "node/" + w.node, Items: []state.Item{{change}}}); err != nil {
			w.log.Debug("failed to report large writable layers; retrying", "err", err)
		}
	})
	return nil
}

// findLarge returns the sorted tasks with a large layer. A container that cannot be measured keeps its last size.
func (w *layerWatch) findLarge(ctx context.Context, now time.Time) (tasks []string) {
	measured := map[string]measurement{}
	for container, task := range w.worker.RunningContainers() {
		m := w.measured[container]
		if now.Sub(m.at) >= measureInterval {
			limited, cancel := context.WithTimeout(ctx, measureTimeout)
			size, err := w.worker.LayerSize(limited, container)
			cancel()
			m.at = now
			if err == nil {
				m.size = size
			} else {
				w.log.Debug("failed to measure a writable layer", "task", task, "err", err)
			}
		}
		measured[container] = m
		if m.size >= largeLayer {
			tasks = append(tasks, task)
		}
	}
	w.measured = measured
	slices.Sort(tasks)
	return slices.Compact(tasks)
}

// layerNotices returns one notice for each service that has a task with a large layer.
func layerNotices(v *state.View) (out []api.Notice) {
	reported := map[string]bool{}
	for node := range v.Nodes.All() {
		tasks, _ := largeLayers.OnNode(node).Get(v, recordName)
		for _, id := range tasks.Value {
			e := v.Tasks.Ref(id)
			if e == nil || e.Value.Node != node || e.Value.Desired == state.DesiredStop || reported[e.Value.Key()] {
				continue
			}
			reported[e.Value.Key()] = true
			message := fmt.Sprintf("%s has written more than %s outside any volume, which an update discards",
				e.Value.Key(), largeLayer)
			out = append(out, api.Notice{
				Stack:   e.Value.Stack,
				Service: e.Value.Service,
				Reason:  state.Reason{ID: catalog.DataOutsideVolume, Message: message},
				Action:  "save it with `gitopsctl cp`, and mount a volume there",
			})
		}
	}
	return out
}
