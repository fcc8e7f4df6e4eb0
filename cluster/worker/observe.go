package worker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// watchRuntime forwards the runtime's events to the loop, and reconnects when the connection breaks.
func (w *Worker) watchRuntime(ctx context.Context) {
	var warned time.Time
	for ctx.Err() == nil {
		w.post(ctx, func() { w.dirty = true })
		err := w.cfg.Runtime.Watch(ctx, func(e runtime.Event) {
			w.post(ctx, func() {
				if e.Kind == runtime.EventOOM {
					w.noteMemoryEvent(e.ID)
				}
				w.markChanged(e.ID)
			})
		})
		if ctx.Err() != nil {
			return
		}
		if time.Since(warned) >= time.Minute {
			w.log.Warn("lost the connection to the container runtime; reconnecting", "err", err)
			warned = time.Now()
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

// markChanged has containers observed before the next decision. An empty ID means all.
func (w *Worker) markChanged(ids ...string) {
	for _, id := range ids {
		w.touched[id] = true
		w.dirty = w.dirty || id == ""
	}
}

// observe updates the list of containers. Apart from the periodic full listing, its cost depends on what changed.
func (w *Worker) observe(ctx context.Context) error {
	if !w.dirty && len(w.touched) == 0 {
		return nil
	}
	began := time.Now()
	if w.dirty || 8*len(w.touched) > len(w.containersByID) {
		all, err := w.cfg.Runtime.List(ctx)
		if err != nil {
			return err
		}
		clear(w.containersByID)
		for _, c := range all {
			w.containersByID[c.ID] = w.pauses.conceal(c, began)
		}
	} else {
		for id := range w.touched {
			c, err := w.cfg.Runtime.Get(ctx, id)
			switch {
			case errors.Is(err, runtime.ErrNotFound):
				delete(w.containersByID, id)
			case err != nil:
				return err
			default:
				w.containersByID[id] = w.pauses.conceal(c, began)
			}
		}
	}
	w.dirty = false
	clear(w.touched)
	//inplace:ok only the loop reads the list, and keeps it for one pass
	w.containers = w.containers[:0]
	specs := map[string]string{}
	for _, c := range w.containersByID {
		if w.ownsContainer(c) {
			w.containers = append(w.containers, w.withKillCause(c))
			specs[c.Labels[taskrun.LabelTask]] = c.Labels[taskrun.LabelSpec]
		}
	}
	slices.SortFunc(w.containers, compareContainers)
	w.observedSpecs.Store(&specs)
	w.publishRunning()
	return nil
}

func (w *Worker) ownsContainer(c runtime.Container) bool { return w.cfg.owns(c) }

// assignments returns this node's tasks with their specs. It may be called from any goroutine.
func (w *Worker) assignments(view *state.View) []converge.Assignment {
	count := 0
	for _, t := range view.Tasks.All() {
		if t.Value.Node == w.cfg.Node {
			count++
		}
	}
	out := make([]converge.Assignment, 0, count) // each is several kilobytes
	for id, t := range view.Tasks.All() {
		if t.Value.Node != w.cfg.Node {
			continue
		}
		spec, ok := view.Specs.Get(t.Value.Spec)
		if !ok {
			continue
		}
		out = append(out, converge.Assignment{Task: t.Value, Spec: spec.Value.Service})
		a := &out[len(out)-1]
		a.Joined = joinedRequests(view, a)
		a.IsWorker = converge.IsWorker(view, &a.Task)
		a.AwaitsClients = state.AwaitsClients(view, &a.Task)
		if r, ok := view.Reports.Get(id); ok {
			a.Last = r.Value
		}
		if st, ok := view.Stacks.Get(t.Value.Stack); ok && st.Value.Applied != nil {
			rel, _ := view.Releases.Get(st.Value.Applied.Release)
			a.Report = rel.Value.Stack.Drift == manifest.DriftReport
			a.Ignore = rel.Value.Stack.IgnoreDrift
			a.SparesUnhealthy = st.Value.SparesUnhealthy
		}
	}
	return out
}

// ExplainKills sets the function that returns the program for which a runtime rule has killed a container, or "". Call it
// before Run.
func (w *Worker) ExplainKills(killedFor func(runtime.Container) string) { w.cfg.killedFor = killedFor }

func (w *Worker) withKillCause(c runtime.Container) converge.Container {
	observed := taskrun.ToObserved(c)
	if w.cfg.killedFor != nil && observed.Phase == converge.Exited {
		observed.KilledFor = w.cfg.killedFor(c)
	}
	return observed
}

func compareContainers(a, b converge.Container) int {
	return cmp.Or(cmp.Compare(a.Task, b.Task), cmp.Compare(a.Attempt, b.Attempt), cmp.Compare(a.Name, b.Name))
}
