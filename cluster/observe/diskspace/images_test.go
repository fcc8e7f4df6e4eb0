package diskspace

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

type fakeStore struct {
	runtime.ImageStore
	images  []runtime.StoredImage
	removed []string
}

func (s *fakeStore) StoredImages(context.Context, bool) ([]runtime.StoredImage, error) {
	return s.images, nil
}

func (s *fakeStore) RemoveImage(_ context.Context, digest string) (bool, error) {
	s.removed = append(s.removed, digest)
	return true, nil
}

type fixedState struct {
	control.State
	view *state.View
}

func (s fixedState) View() *state.View { return s.view }

// newNode has a stack that runs v3 and had v2 and v1. Each digest is also its release, spec and name.
func newNode(t *testing.T, history int) (*node, *fakeStore) {
	t.Helper()
	changes := state.Item{state.Set("shop", state.Stack{
		Name: "shop", Applied: &state.Applied{Release: "v3"}, History: []state.Outcome{{Release: "v2"}, {Release: "v1"}},
	})}
	for _, v := range []string{"v1", "v2", "v3"} {
		changes = append(changes, state.Set(v, state.Release{Services: map[string]string{"web": v}}),
			state.Set(v+"/web", state.Image{Digest: v}))
	}
	log := statetest.New()
	entry, err := state.Encode(state.Command{At: time.Now(), Items: []state.Item{changes}})
	if err == nil {
		_, err = log.Apply(1, 1, entry)
	}
	if err != nil {
		t.Fatal(err)
	}
	store := &fakeStore{}
	for digest, age := range map[string]time.Duration{
		"v1": 2 * time.Hour, "v2": 9 * time.Hour, "v3": 99 * time.Hour, "old": 3 * time.Hour, "recent": 10 * time.Minute,
		"new": time.Second, "imported": 99 * time.Hour, "running": 99 * time.Hour,
	} {
		store.images = append(store.images, runtime.StoredImage{
			Digest: digest, Names: []string{digest}, Added: time.Now().Add(-age), Imported: digest == "imported",
			HasContainer: digest == "running", Parts: map[string]int64{"base": 100, digest: 1},
		})
	}
	host := feature.Host{State: fixedState{view: log.View()}, Logger: slog.New(slog.DiscardHandler)}
	return &node{Host: host, Config: Config{Store: store, History: history}}, store
}

func TestCleanup(t *testing.T) {
	for name, c := range map[string]struct {
		history, pressureEndsAfter int
		isSettled                  bool
		want                       string
	}{
		"room":              {20, 0, true, "old"},
		"short history":     {1, 0, true, "old v1"},
		"pressure":          {20, 3, true, "old recent v1"},
		"lasting pressure":  {20, 99, true, "old recent v1 v2"},
		"stale state, room": {0, 0, false, ""},
	} {
		n, store := newNode(t, c.history)
		err := n.clean(t.Context(), c.isSettled, func() bool { return len(store.removed) < c.pressureEndsAfter })
		if got := strings.Join(store.removed, " "); err != nil || got != c.want {
			t.Errorf("%s: removed %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestPruneCountsSharedLayersAsKept(t *testing.T) {
	n, store := newNode(t, 20)
	dry, err := n.prune(t.Context(), api.PruneRequest{History: true, DryRun: true})
	if err != nil || len(dry.Images) != 4 || dry.Size != 4 || store.removed != nil {
		t.Errorf("a dry run gave %+v, %v and removed %q", dry, err, store.removed)
	}
	got, err := n.prune(t.Context(), api.PruneRequest{})
	if err != nil || got.Size != 2 || !slices.Equal(store.removed, []string{"old", "recent"}) {
		t.Errorf("got %+v, %v and removed %q", got, err, store.removed)
	}
}
