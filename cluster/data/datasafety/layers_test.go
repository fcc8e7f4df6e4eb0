package datasafety

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

type fakeLayers struct {
	sizes map[string]manifest.Bytes
	err   error
}

func (f *fakeLayers) RunningContainers() map[string]string {
	tasks := map[string]string{}
	for container := range f.sizes {
		tasks[container] = "shop/" + container
	}
	return tasks
}

func (f *fakeLayers) LayerSize(_ context.Context, container string) (manifest.Bytes, error) {
	return f.sizes[container], f.err
}

func TestLayersAreMeasuredRarely(t *testing.T) {
	layers := &fakeLayers{sizes: map[string]manifest.Bytes{"db": largeLayer, "web": largeLayer - 1}}
	w, now := &layerWatch{worker: layers, log: slog.New(slog.DiscardHandler)}, time.Now()
	expect := func(when string, after time.Duration, want ...string) {
		t.Helper()
		now = now.Add(after)
		if got := w.findLarge(t.Context(), now); !slices.Equal(got, want) {
			t.Errorf("%s: large layers are %v, want %v", when, got, want)
		}
	}
	expect("at first", 0, "shop/db")
	layers.sizes["web"], layers.sizes["new"] = largeLayer, largeLayer
	expect("at the next tick", tickInterval, "shop/db", "shop/new")
	expect("after the interval", measureInterval, "shop/db", "shop/new", "shop/web")
	layers.sizes["db"], layers.err = 0, errors.New("containerd is down")
	expect("without a measurement", measureInterval, "shop/db", "shop/new", "shop/web")
	delete(layers.sizes, "new")
	layers.err = nil
	expect("after a cleanup", measureInterval, "shop/web")
}
