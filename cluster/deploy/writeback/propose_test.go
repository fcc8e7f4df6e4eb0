package writeback

import (
	"context"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// oneProposal is a forge that holds one pull request.
type oneProposal struct {
	forge.Client
	pull             forge.PullRequest
	comment, deleted string
}

func (w *world) Forge(string) (forge.Client, error) { return &w.forge, nil }

func (f *oneProposal) ListOpen(context.Context) ([]forge.PullRequest, error) { return nil, nil }
func (f *oneProposal) Get(context.Context, int) (forge.PullRequest, error)   { return f.pull, nil }

func (f *oneProposal) Propose(_ context.Context, p forge.Proposal) (forge.PullRequest, error) {
	f.pull = forge.PullRequest{Number: 1, State: forge.Open, Branch: p.Branch}
	return f.pull, nil
}

func (f *oneProposal) Close(context.Context, int) error {
	f.pull.State = forge.Closed
	return nil
}

func (f *oneProposal) PutComment(_ context.Context, _ int, _ int64, body string) error {
	f.comment = body
	return nil
}

func (f *oneProposal) DeleteBranch(_ context.Context, name string) error {
	f.deleted = name
	return nil
}

func TestObsoleteProposalIsClosedButAMergedOneIsLeftAlone(t *testing.T) {
	for _, isMerged := range []bool{false, true} {
		w := newWorld(t, manifest.ImageUpdate{Semver: "*", Mode: manifest.UpdatePullRequest})
		w.digests["2"] = "d2"
		w.expect("r/a:2")
		w.expect("")
		w.expect("")
		w.rule.Image = "r/a:2"
		if w.expect(""); w.forge.pull.State != forge.Open {
			t.Fatal("closed before the forge had time to report a merge")
		}
		if isMerged {
			w.forge.pull.State = forge.Merged
		}
		w.expect("")
		f := w.forge
		isClosed := f.pull.State == forge.Closed && f.deleted == f.pull.Branch && strings.Contains(f.comment, "no longer")
		if isClosed == isMerged || isMerged && f.comment+f.deleted != "" {
			t.Errorf("merged: %t, forge: %+v", isMerged, f)
		}
	}
}

func TestProposalForARemovedStackIsClosed(t *testing.T) {
	w := newWorld(t, manifest.ImageUpdate{Semver: "*", Mode: manifest.UpdatePullRequest})
	w.digests["2"] = "d2"
	w.expect("r/a:2")
	w.rule = manifest.ImageUpdate{Stack: "blog", Service: "web"}
	for range 3 {
		w.expect("")
	}
	if _, isKept := updates.Get(w.View(), "s/shop/web"); isKept || w.forge.pull.State != forge.Closed {
		t.Errorf("the record is kept: %t, forge: %+v", isKept, w.forge)
	}
}

func TestPromotionOfWhatTheTargetRunsIsSkipped(t *testing.T) {
	w := newWorld(t, manifest.ImageUpdate{})
	svc := manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "r/a:1@d1"}}}
	w.apply(state.Set("spec", state.Spec{Service: svc}),
		state.Set("release", state.Release{Services: map[string]string{"web": "spec"}}),
		state.Set("prod", state.Stack{Source: "s", Applied: &state.Applied{Release: "release"}}))
	for image, want := range map[string]bool{"r/a:1@d1": true, "r/a:1@d2": false, "r/a:2@d1": false, "r/b:1@d1": false} {
		if got := runsImages(w.View(), "s", "prod", map[string]string{"web": image, "mock": "r/m:1@d"}); got != want {
			t.Errorf("%s: got %t", image, got)
		}
	}
}
