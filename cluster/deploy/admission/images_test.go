package admission

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// fakeImages has the imported image here:1, and records registry lookups.
type fakeImages struct {
	runtime.Images
	mu      sync.Mutex
	lookups []string
}

func (f *fakeImages) Local(_ context.Context, ref, _ string) (runtime.Image, error) {
	if ref != "here:1" {
		return runtime.Image{}, runtime.ErrNotFound
	}
	return runtime.Image{Imported: true, Config: runtime.ImageConfig{User: "1"}}, nil
}

func (f *fakeImages) Describe(_ context.Context, ref, _ string) (runtime.Image, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lookups = append(f.lookups, ref)
	return runtime.Image{}, runtime.ErrNotFound
}

type emptyState struct{ control.State }

func (emptyState) View() *state.View { return state.New().View() }

// An image that is never to be pulled is not asked for, and neither is one whose user the file names.
func TestImagesThatAreNotLookedUp(t *testing.T) {
	far := &fakeImages{}
	engine, err := policy.New(t.Context(), policy.Options{Source: policy.Source{Scope: policy.Scope{Sets: map[string]policy.Level{policy.Restricted: policy.Enforce}}}})
	if err != nil {
		t.Fatal(err)
	}
	n := NewReviewer(emptyState{}, Config{Images: far, Now: time.Now})
	svc := manifest.Service{Name: "web", Containers: []manifest.Container{
		{Name: "a", Image: "never:1", PullPolicy: "never"}, {Name: "b", Image: "user:1", User: "7"}, {Name: "c", Image: "here:1"}, {Name: "d", Image: "far:1"},
	}}
	in := &revision{loaded: &Loaded{Bundle: &manifest.Bundle{Stacks: []manifest.Stack{{Name: "shop", Services: []manifest.Service{svc}}}}}}
	if err := n.lookUpImages(t.Context(), engine, in, nil); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(far.lookups, " "); got != "far:1" {
		t.Errorf("asked for %q", got)
	}
}
