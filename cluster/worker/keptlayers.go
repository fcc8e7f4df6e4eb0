package worker

import (
	"context"
	"os"
	"path/filepath"
	"sync"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets a container take over the writable layer of its predecessor in the slot, so that a restart keeps its
// files. Each layer has a record on disk, which is written before the layer and removed after it.

// sweepLayers checks the slots that have no task here, or more layers than containers.
func (w *Worker) sweepLayers(ctx context.Context, group *sync.WaitGroup, view *state.View) {
	containers := map[string]int{} // by the directory of a slot
	for _, c := range w.containers {
		t, _ := view.Tasks.Get(c.Task)
		if spec := view.Specs.Ref(t.Value.Spec); spec != nil && spec.Value.Service.ContainerFiles == manifest.KeepFiles {
			containers[w.host.LayerDir(&t.Value)]++
		}
	}
	group.Go(func() {
		slots, _ := os.ReadDir(w.host.LayerRoot()) // it is missing until a layer is kept
		for _, slot := range slots {
			dir := filepath.Join(w.host.LayerRoot(), slot.Name())
			if layers, err := os.ReadDir(dir); err == nil && len(layers) != containers[dir] {
				w.host.RemoveUnneededLayers(ctx, dir, "")
			}
		}
	})
}
