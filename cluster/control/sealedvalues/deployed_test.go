package sealedvalues

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyOldStacksIgnoreTheDefaultPlatform(t *testing.T) {
	store := state.New()
	_, err := store.Try(time.Unix(1, 0), []state.Item{{
		state.Set("s", state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web"}}}}),
		state.Set("r", state.Release{Services: map[string]string{"web": "s"}}),
	}})
	if err != nil {
		t.Fatal(err)
	}
	for _, asRendered := range []bool{false, true} {
		ignored := ignoredSettings(store.View(), &state.Stack{Applied: &state.Applied{Release: "r"}, AsRendered: asRendered})
		if slices.Contains(ignored, "DOCKER_DEFAULT_PLATFORM") == asRendered {
			t.Errorf("as rendered: %t, ignored: %v", asRendered, ignored)
		}
	}
}
