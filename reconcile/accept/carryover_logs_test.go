package accept_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCarryOverLogDrivers(t *testing.T) {
	web := func(image string, logging manifest.Logging) manifest.Service {
		s := manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: image, Logging: logging}}}
		manifest.Resolve(&s)
		return s
	}
	ignored := manifest.Problem{ // as c55b021 stored it
		Message: "the log driver loki is not here: logs are kept on the node; see gitopsctl logs",
	}
	for name, c := range map[string]struct {
		reported manifest.Problem
		image    string
		ships    bool
	}{
		"an upgrade changes nothing": {ignored, "a", false},
		"nor does the next sync":     {manifest.Problem{Rule: "log-driver-pending"}, "a", false},
		"a change enables it":        {ignored, "b", true},
		"a new driver applies":       {manifest.Problem{}, "a", true},
	} {
		store, wanted := statetest.New(), state.Wanted{Release: "r", Problems: []manifest.Problem{c.reported}}
		if _, err := store.Try(time.Unix(1, 0), []state.Item{{
			state.Set("s", state.Spec{Service: web("a", manifest.Logging{})}),
			state.Set("r", state.Release{Services: map[string]string{"web": "s"}}),
			state.Set("shop", state.Stack{Wanted: wanted}),
		}}); err != nil {
			t.Fatal(err)
		}
		want := web(c.image, manifest.Logging{MaxFile: 2, Sink: &manifest.LogSink{Driver: manifest.LogLoki}})
		b := &manifest.Bundle{Stacks: []manifest.Stack{{Name: "shop", Services: []manifest.Service{want}}}}
		if b = accept.CarryOver(store.View(), b); !c.ships {
			want = web(c.image, manifest.Logging{})
		}
		if got := b.Stacks[0].Services[0]; manifest.Hash(got) != manifest.Hash(want) || c.ships == (len(b.Problems) > 0) {
			t.Errorf("%s: got %+v with %v", name, got.Main().Logging, b.Problems)
		}
	}
}
