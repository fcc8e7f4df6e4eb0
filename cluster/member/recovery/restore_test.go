package recovery

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// What is being pruned with its volumes leaves them, too. What is in use stays what it is, also where pruning is off.
func TestVolumesAreSpared(t *testing.T) {
	facts := state.New()
	db := state.Spec{Service: manifest.Service{Name: "db", Containers: []manifest.Container{{Name: "db", Mounts: []manifest.Mount{{Kind: manifest.MountVolume, Source: "used"}}}}}}
	why := &state.Reason{ID: catalog.ReasonPrune}
	removing := state.Volume{
		Name:     "old",
		Kind:     manifest.MountVolume,
		Stack:    "gone",
		Own:      true,
		Orphan:   true,
		Removing: why,
		Stuck:    why,
	}
	item := append(state.Item{state.Set("removing", removing)}, state.Set("s", db),
		state.Set("r", state.Release{Services: map[string]string{"db": "s"}}),
		state.Set("r-off", state.Release{Stack: manifest.Stack{PruneOff: true}}),
		state.Set("shop", state.Stack{Name: "shop", Applied: &state.Applied{Release: "r"}}), state.Set("off", state.Stack{Name: "off", Applied: &state.Applied{Release: "r-off"}}),
		state.Set("old", state.Stack{Name: "old", Applied: &state.Applied{Release: "r"}, Removing: true, WithVolumes: true}))
	want := map[string]bool{"used of shop": false, "dropped of shop": true, "kept of off": false, "data of old": true} // is it an orphan then?
	for key := range want {
		name, stack, _ := strings.Cut(key, " of ")
		item = append(item, state.Set(key, state.Volume{Name: name, Kind: manifest.MountVolume, Stack: stack, Node: "n1", Own: true}))
	}
	if res, err := facts.Try(time.Unix(1, 0).UTC(), []state.Item{item}); err != nil || len(res.Refused) > 0 {
		t.Fatal(err, res.Refused)
	}
	if res, err := facts.Try(time.Unix(1, 0).UTC(), []state.Item{cancelVolumeRemovals(facts.View())}); err != nil ||
		len(res.Refused) > 0 {
		t.Fatal(err, res.Refused)
	}
	if e, _ := facts.View().Volumes.Get("removing"); e.Value.Removing != nil || e.Value.Stuck != nil ||
		!e.Value.Orphan {
		t.Errorf("the removal was not canceled: %+v", e.Value)
	}
	for key, orphan := range want {
		if e, _ := facts.View().Volumes.Get(key); e.Value.Orphan != orphan {
			t.Errorf("%s: %+v", key, e.Value)
		}
	}
	if again := cancelVolumeRemovals(facts.View()); len(again) > 0 {
		t.Errorf("a second time %d change", len(again))
	}
}
