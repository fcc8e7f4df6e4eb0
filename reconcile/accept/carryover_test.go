package accept_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCarryOver(t *testing.T) {
	data := manifest.Mount{Kind: manifest.MountData, Source: "d", Target: "/d"}
	content := manifest.Mount{Kind: manifest.MountContent, Source: "d", Target: "/d", ReadOnly: true, Digest: "1"}
	seed := func(digest string) manifest.Mount {
		return manifest.Mount{Kind: manifest.MountContent, Source: "s", Target: "/s", Seed: true, Digest: digest}
	}
	web := func(image string, m manifest.Mount, sensitive ...string) manifest.Service {
		c := manifest.Container{Name: "web", Image: image, Mounts: []manifest.Mount{m}}
		return manifest.Service{Name: "web", Containers: []manifest.Container{c}, Sensitive: sensitive}
	}
	for _, c := range []struct {
		name                     string
		deployed, rendered, want manifest.Service
		notice                   string
	}{
		{"an upgrade keeps the mount", web("a", content), web("a", data, "x"), web("a", content), "mount-kept"},
		{"a replacement updates it", web("a", content), web("b", data, "x"), web("b", data, "x"), ""},
		{"data stays data", web("a", data), web("a", data), web("a", data), ""},
		{"marks stay", web("a", data, "x"), web("a", data, "x"), web("a", data, "x"), ""},
		{"a changed seed", web("a", seed("1")), web("a", seed("2")), web("a", seed("2")), "seed-changed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			store := statetest.New()
			if _, err := store.Try(time.Unix(1, 0), []state.Item{{
				state.Set("s", state.Spec{Service: c.deployed}),
				state.Set("r", state.Release{
					Stack: manifest.Stack{Name: "shop"}, Services: map[string]string{"web": "s"},
				}),
				state.Set("shop", state.Stack{Name: "shop", Wanted: state.Wanted{Release: "r"}}),
			}}); err != nil {
				t.Fatal(err)
			}
			b := &manifest.Bundle{Stacks: []manifest.Stack{{Name: "shop", Services: []manifest.Service{c.rendered}}}}
			if c.rendered.Main().Mounts[0] == data {
				b.FormerMounts = map[string][]manifest.FormerMount{"shop": {{Container: "web", Mount: content}}}
			}
			before := manifest.Hash(b)
			got, notices := accept.CarryOver(store.View(), b), ""
			for _, p := range got.Problems {
				notices += p.Rule
			}
			if manifest.Hash(got.Stacks[0].Services[0]) != manifest.Hash(c.want) || notices != c.notice {
				t.Errorf("got %s", manifest.Canonical(got))
			}
			if c.notice != "" && manifest.EffectOf(&c.deployed, &c.want) == manifest.Replace {
				t.Error("the tasks are replaced")
			}
			again := accept.CarryOver(store.View(), got)
			if manifest.Hash(b) != before || manifest.Hash(again) != manifest.Hash(got) {
				t.Error("CarryOver modifies its input or is not idempotent")
			}
		})
	}
}

func TestCarryOverKeepsAFormerVariable(t *testing.T) {
	web := func(image, open string) manifest.Service {
		return manifest.Service{Name: "web", Containers: []manifest.Container{
			{Name: "web", Image: image, Env: map[string]string{"OPEN": open}},
		}}
	}
	store := statetest.New()
	if _, err := store.Try(time.Unix(1, 0), []state.Item{{
		state.Set("s", state.Spec{Service: web("a", "False")}),
		state.Set("r", state.Release{Stack: manifest.Stack{Name: "shop"}, Services: map[string]string{"web": "s"}}),
		state.Set("shop", state.Stack{Name: "shop", Wanted: state.Wanted{Release: "r"}}),
	}}); err != nil {
		t.Fatal(err)
	}
	for image, want := range map[string]string{"a": "False value-kept", "b": "false"} {
		b := accept.CarryOver(store.View(), &manifest.Bundle{
			Stacks:       []manifest.Stack{{Name: "shop", Services: []manifest.Service{web(image, "false")}}},
			FormerMounts: map[string][]manifest.FormerMount{"shop": {{Container: "web", Env: "OPEN=False"}}},
		})
		got := b.Stacks[0].Services[0].Main().Env["OPEN"]
		for _, p := range b.Problems {
			got += " " + p.Rule
		}
		if got != want {
			t.Errorf("image %s: got %s, want %s", image, got, want)
		}
	}
}
