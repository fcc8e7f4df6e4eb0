package writeback

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// strictWorld has one group for each stack, and a forge that merges only branches that are up to date.
type strictWorld struct {
	*groupWorld
	forge.Client
	tip, accepted string
	branches      map[string]Change
	pulls         []forge.PullRequest
	failing       string // the service whose required check fails
}

// strictForge separates the forge's Propose from that of the cluster state.
type strictForge struct{ *strictWorld }

func (w *strictWorld) Forge(string) (forge.Client, error) { return strictForge{w}, nil }

func (w *strictWorld) Rules(string) (_ string, rules manifest.Automation) {
	for stack, image := range w.images {
		rule := w.rule
		rule.Stack, rule.Group, rule.Image = stack, stack, image
		rules.ImageUpdates = append(rules.ImageUpdates, rule)
	}
	return w.accepted, rules
}

func (w *strictWorld) Push(_ context.Context, c Change) error {
	w.branches[c.Branch] = c
	return nil
}

func (f strictForge) ListOpen(context.Context) ([]forge.PullRequest, error) { return nil, nil }
func (f strictForge) PutComment(context.Context, int, int64, string) error  { return nil }
func (f strictForge) Get(_ context.Context, n int) (forge.PullRequest, error) {
	return f.pulls[n-1], nil
}

func (f strictForge) Propose(_ context.Context, p forge.Proposal) (forge.PullRequest, error) {
	n := len(f.pulls) + 1
	f.pulls = append(f.pulls, forge.PullRequest{Number: n, State: forge.Open, Branch: p.Branch, Head: fmt.Sprint(n), Updated: f.now})
	return f.pulls[n-1], nil
}

func (f strictForge) Close(_ context.Context, n int) error {
	f.pulls[n-1].State = forge.Closed
	return nil
}

func (f strictForge) Merge(ctx context.Context, n int, head string) error {
	switch change := f.branches[f.pulls[n-1].Branch]; {
	case f.now.Sub(f.pulls[n-1].Updated) < 4*time.Minute:
		return &forge.Error{Status: 405, Message: "pending"}
	case change.Images[f.failing] != "":
		return errors.New("failed")
	case change.Parent != f.tip:
		return forge.ErrBehind
	default:
		f.tip = head
		f.pulls[n-1].State = forge.Merged
		return f.groupWorld.Push(ctx, change)
	}
}

// Of thirty updates, one fails its check and someone pushes to another. The rest take longer than mergePatience.
func TestBranchesThatAreBehindAreProposedInTurn(t *testing.T) {
	for _, schedule := range []string{"", "0 4 * * *"} {
		w := &strictWorld{tip: "c", accepted: "c", branches: map[string]Change{}, groupWorld: &groupWorld{
			images: map[string]string{}, world: newWorld(t, manifest.ImageUpdate{
				Mode: manifest.UpdatePullRequest, Schedule: schedule, Interval: manifest.Duration(time.Hour),
				Kinds: manifest.UpdatePatch, Automerge: manifest.UpdatePatch,
			}),
		}}
		w.now = time.Date(2030, 1, 1, 3, 58, 0, 0, time.UTC)
		w.digests["1.0.1"] = "a"
		for i := range 30 {
			w.images[fmt.Sprintf("s%03d", i)] = "r/a:1.0.0"
		}
		var c *controller
		for minute := range 240 {
			if isNewLeader := minute%37 == 0; isNewLeader {
				c = &controller{State: w.groupWorld, repos: w, registry: w, records: updates}
			}
			for range 2 {
				if _, err := c.pass(t.Context(), w.View()); err != nil {
					t.Fatal(err)
				}
			}
			if minute == 3 {
				w.pulls[0].Head = "someone else's"
				for service := range w.branches[w.pulls[1].Branch].Images {
					w.failing = service
				}
			}
			for _, n := range notices(w.View()) {
				if n.Reason.ID == catalog.WritebackFailed && n.Stack+"/web" != w.failing {
					t.Fatalf("minute %d: %+v", minute, n)
				}
			}
			w.now = w.now.Add(time.Minute)
			w.accepted = w.tip
			w.apply(state.Set("s", state.Source{Name: "s", Accepted: manifest.Revision{Ref: "main", Commit: w.tip}}))
		}
		if len(w.commits) != 28 || len(w.pulls) != 30+27 || w.pulls[0].State != forge.Open || w.pulls[1].State != forge.Open {
			t.Errorf("schedule %q: %d merges of %d proposals, beginning with %+v", schedule, len(w.commits), len(w.pulls), w.pulls[:2])
		}
	}
}
