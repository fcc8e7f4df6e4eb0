package adoption

import (
	"context"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func viewOf(t *testing.T, changes ...state.Change) *state.View {
	s := statetest.New()
	if _, err := s.Try(time.Time{}, []state.Item{changes}); err != nil {
		t.Fatal(err)
	}
	return s.View()
}

func TestExportsNeedTheLocalSocket(t *testing.T) {
	_, valuesErr := handlers{}.writeValues(context.Background(), api.Reader{}, api.ValuesExport{Stack: "shop"})
	_, imageErr := handlers{}.exportImage(context.Background(), api.Reader{}, api.ImageExport{Stack: "shop"})
	if denied := api.KindOf(api.Deniedf("", "")); api.KindOf(valuesErr) != denied || api.KindOf(imageErr) != denied {
		t.Errorf("got %v and %v", valuesErr, imageErr)
	}
}

func TestDataOnAnotherNodeCannotLeave(t *testing.T) {
	vol := state.Volume{Node: "other", Kind: manifest.MountAnonymous, Name: "cache", Stack: "shop"}
	v := viewOf(t, state.Set(state.VolumeKey(vol.Node, vol.Kind, vol.Name), vol))
	for _, node := range []string{"here", "other"} { // on its own node, the directory is missing
		out := api.Departure{Layout: api.Layout{Node: node, DataRoot: t.TempDir()}}
		if err := describeDepartingData(v, &manifest.Stack{Name: "shop"}, &out); api.KindOf(err) != api.Conflict {
			t.Errorf("on node %s: %v", node, err)
		}
	}
}
