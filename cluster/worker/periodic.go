package worker

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file has the loop's periodic work.

// maxLinkCheckInterval is how often links are checked although no event has announced a change.
const maxLinkCheckInterval = 10 * time.Minute

// repeat runs f in the loop at an interval, until ctx ends.
func (w *Worker) repeat(ctx context.Context, name string, interval time.Duration, f func(*state.View)) {
	periodic.Work{Name: name, Interval: interval, Delay: interval}.Do(ctx, func(*state.View) {
		done := make(chan struct{})
		w.post(ctx, func() {
			defer close(done)
			f(w.readView())
		})
		select {
		case <-done:
		case <-ctx.Done():
		}
	})
}

// checkDrift finds what other programs have changed.
func (w *Worker) checkDrift(ctx context.Context, group *sync.WaitGroup, view *state.View) {
	w.checkEdits(ctx, group, view)
	w.checkNetwork(ctx)
	if w.links.takeDue() || hasLAN(view, w.cfg.Node, w.networks) {
		w.checkBridges(ctx)
		w.checkLinks(ctx, view)
	}
}

func (w *Worker) cleanUp(ctx context.Context, group *sync.WaitGroup, view *state.View) {
	w.dirty = true // exits have events, and a listing wakes every shim
	w.removeOldLogs(view)
	w.removeStaleContent()
	w.forgetAbandoned(view)
	w.sweepLayers(ctx, group, view)
	w.countRefusedForks(ctx, group)
}

// linkWatcher is an optional interface of a [Network].
type linkWatcher interface {
	WatchLinks(ctx context.Context, changed func()) error
}

var _ linkWatcher = (*network.Manager)(nil)

// linkEvents says whether the links of the node and its tasks need a check.
type linkEvents struct {
	isWatched  atomic.Bool
	hasChanged atomic.Bool
	checked    time.Time // owned by the loop
}

func (e *linkEvents) takeDue() bool {
	isDue := e.hasChanged.Swap(false) || !e.isWatched.Load() || time.Since(e.checked) >= maxLinkCheckInterval
	if isDue {
		e.checked = time.Now()
	}
	return isDue
}

func (w *Worker) watchLinks(ctx context.Context) {
	watcher, ok := w.cfg.Network.(linkWatcher)
	if !ok {
		return
	}
	defer w.links.isWatched.Store(false)
	err := watcher.WatchLinks(ctx, func() {
		w.links.hasChanged.Store(true)
		w.links.isWatched.Store(true)
	})
	if err != nil {
		w.log.Warn("failed to watch links; falling back to periodic checks", "err", err)
	}
}

// hasLAN reports whether a node has a macvlan network. The node has no end of its links, and may miss their events.
func hasLAN(view *state.View, node string, networks map[string]network.Network) bool {
	for id := range networks {
		if _, isLAN := reach.LANOf(view, id, node); isLAN {
			return true
		}
	}
	return false
}
