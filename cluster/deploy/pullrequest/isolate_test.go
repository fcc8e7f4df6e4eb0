package pullrequest

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNoticesNameThePreviewsSecrets(t *testing.T) {
	line := manifest.Pos{File: "compose.yaml", Line: 3}
	notice := func(stack, rule string) manifest.Problem {
		return manifest.Problem{Rule: rule, Stack: stack, File: line.File, Line: line.Line, Message: "any wording"}
	}
	for _, rule := range []string{"secret-elsewhere", "config-external"} {
		b := &manifest.Bundle{
			Stacks: []manifest.Stack{{
				Name: "shop",
				Secrets: []manifest.Secret{
					{Name: "shop/a", Key: "a", External: true},
					{Name: "shop/b", Key: "b", External: true},
					{Name: "shop/committed", Key: "committed"},
					{Name: "unreported", Key: "unreported", External: true},
				},
				Origins: map[string]manifest.Pos{"secrets.a": line, "secrets.b": line, "secrets.committed": line},
			}},
			Problems: []manifest.Problem{notice("shop", rule), notice("shop", rule), notice("broken", rule)},
		}
		got, err := Preview{Source: "apps", Number: 1, Stacks: []string{"shop", "broken"}}.Isolate(b, api.PreviewSpec{})
		if err != nil || len(got.Problems) != 2 {
			t.Fatalf("got %+v, %v", got, err)
		}
		for i, name := range []string{"apps.preview/shop.a", "apps.preview/shop.b"} {
			if p := got.Problems[i]; p.Rule != rule || p.Stack != "shop-pr-1" || !strings.HasSuffix(p.Message, name) {
				t.Errorf("got %v, want a notice for %s", p, name)
			}
		}
	}
}

func TestScratchSpaceIsAllowed(t *testing.T) {
	for kind, want := range map[manifest.MountKind]int{manifest.MountScratch: 1, manifest.MountBind: 0} {
		c := manifest.Container{Name: "web", Mounts: []manifest.Mount{{Kind: kind, Source: "alloc", Target: "/alloc"}}}
		b := &manifest.Bundle{Stacks: []manifest.Stack{{
			Name: "shop", Services: []manifest.Service{{Name: "web", Containers: []manifest.Container{c}}},
		}}}
		got, err := Preview{Source: "apps", Number: 1, Stacks: []string{"shop"}}.Isolate(b, api.PreviewSpec{})
		if err != nil || len(got.Stacks) != want {
			t.Errorf("%s: got %+v, %v", kind, got, err)
		}
	}
}
