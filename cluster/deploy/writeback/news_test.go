package writeback

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deploy stores a stack that runs the first tag, and has run the others.
func (w *world) deploy(tags ...string) {
	stack := state.Stack{Source: "s", Stable: &state.Applied{Release: tags[0]}}
	for _, tag := range tags {
		w.digests[tag] = "d" + tag
		svc := manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "r/a:" + tag}}}
		w.apply(state.Set(tag, state.Spec{Service: svc}), state.Set(tag, state.Release{Services: map[string]string{"web": tag}}))
		w.apply(state.Set(images.PinKey("shop", tag, "web"), state.Image{Digest: "d" + tag}))
		stack.History = append(stack.History, state.Outcome{Kind: state.Deployed, Release: tag})
	}
	w.apply(state.Set("shop", stack))
}

func (w *world) expectNews(want ...string) {
	w.t.Helper()
	w.expect("")
	var got []string
	for _, e := range w.View().Events.All() {
		got = append(got, strings.TrimPrefix(e.Value.Reason.Message, "shop/web can be updated to r/a:"))
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("announced %q, want %q", got, want)
	}
}

func TestEachNewVersionIsAnnouncedOnce(t *testing.T) {
	w := newWorld(t, manifest.ImageUpdate{Semver: "*", Digest: true, Mode: manifest.UpdateNotify})
	w.deploy("1")
	if w.expectNews(); len(notices(w.View())) > 0 {
		t.Errorf("the digest that runs has the notices %v", notices(w.View()))
	}
	w.digests["2"] = "d2"
	w.expectNews("2@d2")
	w.expectNews("2@d2")
	w.digests["3"] = "d3"
	w.expectNews("2@d2", "3@d3")
	delete(w.digests, "3")
	w.expectNews("2@d2", "3@d3")
}

func TestRevertedVersionIsNotOffered(t *testing.T) {
	w := newWorld(t, manifest.ImageUpdate{Semver: "*", Mode: manifest.UpdateCommit})
	w.deploy("1", "2")
	w.expectNews()
	w.deploy("1") // the history has moved on
	w.expectNews()
	w.digests["3"] = "d3"
	w.expect("r/a:3")
}

func TestProposalIsNotAnnounced(t *testing.T) {
	w := newWorld(t, manifest.ImageUpdate{Semver: "*", Group: "all", Kinds: manifest.UpdateMajor, Mode: manifest.UpdatePullRequest})
	w.digests["2"] = "d2"
	c := controller{State: w, repos: w, registry: w, records: updates}
	j := &job{}
	if c.updateImage(t.Context(), j, state.Source{Name: "s"}, w.rule); j.Available != "r/a:2" || len(j.events) > 0 {
		t.Errorf("got %+v", j)
	}
	j.IsRunning = true
	if got := j.subject(w.rule, "r/a:1@d1"); got != "Pin shop/web to 1 (d1)" {
		t.Errorf("the subject of a pin is %q", got)
	}
}

type absentRegistry struct{ Registry }

func (absentRegistry) Tags(_ context.Context, image string) ([]string, error) {
	return nil, fmt.Errorf("list the tags of %s: %w", image, runtime.ErrUnavailable)
}

func TestUnreachableRegistryIsOneWarning(t *testing.T) {
	w := newWorld(t, manifest.ImageUpdate{Semver: "*", Mode: manifest.UpdateNotify})
	c := controller{State: w, repos: w, registry: absentRegistry{}, records: updates}
	for _, stack := range []string{"blog", "shop", "wiki"} {
		j := &job{}
		w.rule.Stack = stack
		c.updateImage(t.Context(), j, state.Source{Name: "s"}, w.rule)
		w.apply(updates.Set("s/"+stack+"/web", j.record))
	}
	if got := notices(w.View()); len(got) != 1 || !strings.Contains(got[0].Message, "of 3 services") || got[0].Stack != "blog" {
		t.Errorf("got %+v", got)
	}
}
