package volumes_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
)

func TestRefusalsDisplaceNoOtherEvents(t *testing.T) {
	w, _ := world.ThreeNodes(t)
	start := time.Unix(1, 0)
	changes := []state.Change{state.Set(state.EventKey(start, 0), state.Event{Kind: "restart", From: "n1"})}
	for i := range state.KeepEvents + 5 {
		key := state.EventKey(start.Add(time.Duration(i+1)), 0)
		changes = append(changes, state.Set(key, state.Event{Kind: state.EventRefused, From: "n1"}))
	}
	w.Put(changes...)
	for _, item := range gc.Collect(w.View()).Items {
		w.Put(item...)
	}
	counts := map[string]int{}
	for _, e := range w.View().Events.All() {
		counts[e.Value.Kind]++
	}
	if counts["restart"] != 1 || counts[state.EventRefused] != state.KeepEvents {
		t.Errorf("kept %v", counts)
	}
}
