package cluster

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNewerImageOfALocalStart(t *testing.T) {
	specOf := func(image, user string) state.Spec {
		return state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: image, User: user}}}}
	}
	for name, c := range map[string]struct {
		svc             state.Service
		applied, wanted string
		isPinned        bool
		want            string
	}{
		"unchanged":       {state.Service{Target: "old"}, "old", "old", false, ""},
		"only a setting":  {state.Service{Target: "setting"}, "setting", "setting", false, ""},
		"new target":      {state.Service{Target: "new"}, "new", "new", false, "web:2"},
		"awaits its turn": {state.Service{Target: "old"}, "new", "new", false, "web:2"},
		"not applied yet": {state.Service{Target: "old"}, "old", "new", false, "web:2"},
		"rolled back":     {state.Service{Target: "old", Bad: "new"}, "new", "new", false, ""},
		"pinned":          {state.Service{Target: "old"}, "old", "new", true, ""},
	} {
		stack := state.Stack{Applied: &state.Applied{Release: "applied"}}
		stack.Wanted.Release = "wanted"
		if c.isPinned {
			stack.Pinned = &state.Reason{ID: "stack.pinned"}
		}
		log := state.New()
		_, err := log.Try(log.View().At, []state.Item{{
			state.Set("old", specOf("web:1", "")), state.Set("setting", specOf("web:1", "www")), state.Set("new", specOf("web:2", "")),
			state.Set("applied", state.Release{Services: map[string]string{"web": c.applied}}),
			state.Set("wanted", state.Release{Services: map[string]string{"web": c.wanted}}),
			state.Set("shop", stack), state.Set("shop/web", c.svc),
		}})
		if err != nil {
			t.Fatal(err)
		}
		if _, got := findNewerImage(log.View(), &state.Task{Stack: "shop", Service: "web", Spec: "old"}); got != c.want {
			t.Errorf("%s: the newer image is %q, want %q", name, got, c.want)
		}
	}
}
