package taskrun

import (
	"context"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Layer is what a container has written outside its mounts.
type Layer struct {
	Container, Dir   string
	Created, Started time.Time // zero if unknown
}

// LayersOf returns the kept layers of a stack's services, also of stopped ones. Jobs are left out.
func (h *Host) LayersOf(ctx context.Context, stack string) (layers []Layer) {
	locator, ok := h.cfg.Runtime.(runtime.LayerKeeper)
	slots, _ := os.ReadDir(h.LayerRoot()) // it is missing until the first task
	for _, slot := range slots {
		if !ok || !strings.HasPrefix(slot.Name(), url.PathEscape(stack+"/")) {
			continue
		}
		records := readLayers(filepath.Join(h.LayerRoot(), slot.Name()))
		for _, name := range state.Keys(records) {
			record := records[name]
			dir, _ := locator.LayerDir(ctx, name) // some snapshotters have none
			parent, err := os.Stat(filepath.Dir(dir))
			if dir == "" || err != nil || record.Spec.Job() {
				continue
			}
			container, _ := h.cfg.Runtime.Get(ctx, record.ID)
			layers = append(layers, Layer{Container: record.Container, Dir: dir, Created: parent.ModTime(), Started: container.StartedAt})
		}
	}
	return layers
}
