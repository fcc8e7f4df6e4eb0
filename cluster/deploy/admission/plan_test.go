package admission

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Platforms responds as the image's name says, and only to the stack shop.
func (f *fakeImages) Platforms(ctx context.Context, ref string) ([]string, error) {
	switch {
	case ref == "private:1", runtime.Puller(ctx) != team.Scope{Source: "home", Stack: "shop"}:
		return nil, runtime.ErrImageDenied
	case ref == "pushed:1":
		return nil, nil
	case ref == "hangs:1":
		<-ctx.Done()
		return nil, ctx.Err()
	case ref == "down:1":
		return nil, errors.New("text from the host")
	}
	return nil, runtime.ErrImageMissing
}

// Resolve is like Platforms, but accepts any digest, as the runtime does.
func (f *fakeImages) Resolve(ctx context.Context, ref, _ string) (digest string, err error) {
	if !strings.Contains(ref, "@") {
		_, err = f.Platforms(ctx, ref)
	}
	return "sha256:1", err
}

// fakePeers has the image peer:1.
type fakePeers struct{ runtime.Peers }

func (fakePeers) Resolve(_ context.Context, ref, _ string) (string, error) {
	if ref != "peer:1" {
		return "", runtime.ErrNotFound
	}
	return "sha256:1", nil
}

func TestImageWarnings(t *testing.T) {
	for _, c := range []struct {
		container manifest.Container
		want      string
	}{
		{manifest.Container{Image: "pushed:1"}, ""},
		{manifest.Container{Image: "here:1"}, ""},
		{manifest.Container{Image: "peer:1"}, ""},
		{manifest.Container{Image: "peer:1", PullPolicy: manifest.PullNever}, ""},
		{manifest.Container{Image: "built:1", Builds: []manifest.Build{{}}}, ""},
		{manifest.Container{Image: "typo:1"}, api.ReasonImageMissing},
		{manifest.Container{Image: "pushed:1@sha256:2"}, api.ReasonImageMissing},
		{manifest.Container{Image: "private:1"}, api.ReasonImageMissing},
		{manifest.Container{Image: "here:1", PullPolicy: manifest.PullAlways}, api.ReasonImageMissing},
		{manifest.Container{Image: "pushed:1", PullPolicy: manifest.PullNever}, api.ReasonImageMissing},
		{manifest.Container{Image: "down:1"}, api.ReasonImageUnchecked},
		{manifest.Container{Image: "hangs:1"}, api.ReasonImageUnchecked},
	} {
		synctest.Test(t, func(t *testing.T) {
			rv := NewReviewer(emptyState{}, Config{Images: &fakeImages{}, PeerImages: fakePeers{}})
			stack := manifest.Stack{Services: []manifest.Service{{Name: "web", Containers: []manifest.Container{c.container}}}}
			in := &revision{
				loaded: &Loaded{Bundle: &manifest.Bundle{Source: "home"}}, stacks: map[string]*hardenedStack{"shop": {spec: stack}},
			}
			steps := []plan.Step{{Action: plan.ActReplace, Stack: "shop", Service: "web"}}
			rv.addImageWarnings(t.Context(), rv.View(), in, steps)
			got := append(steps[0].Warnings, state.Reason{})[0]
			if got.ID != c.want || strings.Contains(got.Message, "text from the host") {
				t.Errorf("%s, %q: got %+v, want %q", c.container.Image, c.container.PullPolicy, got, c.want)
			}
		})
	}
}

func TestRevealSecret(t *testing.T) {
	own, other := manifest.VariableSet{}, manifest.VariableSet{}
	own.Variables = []manifest.Variable{{Name: "A", Value: `a"b`}, {Name: "BIG", Value: strings.Repeat("x", manifest.MaxSecret)}}
	other.Stack, other.Variables = "wiki", own.Variables
	variables := variablesByStandIn([]manifest.VariableSet{own, other}, &manifest.Stack{Name: "shop"})
	for draft, want := range map[string]string{
		"pw=" + api.StandIn(own, "A"):              `pw=a"b`,
		`{"k":"` + api.StandIn(own, "A") + `"}`:    `{"k":"a\"b"}`,
		api.StandIn(other, "A"):                    "",
		strings.Repeat(api.StandIn(own, "BIG"), 2): "",
	} {
		if got, ok := revealSecret([]byte(draft), draft[0] == '{', variables); string(got) != want || ok != (want != "") {
			t.Errorf("%s: got %.20q and %t, want %q", draft, got, ok, want)
		}
	}
}

func TestOnlyTheImageOfTheCommitIsAwaited(t *testing.T) {
	for image, want := range map[string]bool{"web:abcdef0": true, "web:1234567": false, "private:1": false} {
		stack := manifest.Stack{Name: "shop", Services: []manifest.Service{{Name: "web", Containers: []manifest.Container{{Image: image}}}}}
		bundle := &manifest.Bundle{Source: "home", Revision: manifest.Revision{Commit: "abcdef0123"}}
		in := &revision{loaded: &Loaded{Bundle: bundle}, stacks: map[string]*hardenedStack{"shop": {spec: stack}}}
		steps := []plan.Step{{Action: plan.ActReplace, Stack: "shop", Service: "web"}}
		rv := NewReviewer(emptyState{}, Config{Images: &fakeImages{}})
		rv.addImageWarnings(t.Context(), rv.View(), in, steps)
		if got := steps[0].Warnings[0]; got.ID != api.ReasonImageMissing || (got.Cause.Code == "image-awaited") != want {
			t.Errorf("%s: got %#v", image, got)
		}
	}
}
