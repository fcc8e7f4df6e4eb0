package writeback

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// groupWorld has two services in one group, and no forge.
type groupWorld struct {
	*world
	images  map[string]string // by stack
	commits []string
}

func (w *groupWorld) Now() plan.Now {
	return plan.Now{Log: w.now, Wall: w.now, Calendar: new(cron.Calendar)}
}

func (w *groupWorld) Forge(string) (forge.Client, error) { return nil, errors.New("no forge") }

func (w *groupWorld) Rules(string) (_ string, rules manifest.Automation) {
	for _, stack := range []string{"blog", "shop"} {
		rule := w.rule
		rule.Stack, rule.Image = stack, w.images[stack]
		rules.ImageUpdates = append(rules.ImageUpdates, rule)
	}
	return "c", rules
}

func (w *groupWorld) Push(_ context.Context, c Change) error {
	w.commits = append(w.commits, fmt.Sprint(c.Images))
	for key, image := range c.Images {
		w.images[key[:len("shop")]] = image
	}
	return nil
}

func TestGroupCommitsPatchesOnSchedule(t *testing.T) {
	w := &groupWorld{images: map[string]string{"blog": "r/a:1.0.0", "shop": "r/a:2.0.0"}, world: newWorld(t, manifest.ImageUpdate{
		Group: "all", Mode: manifest.UpdatePullRequest, Schedule: "0 4 * * *", Interval: manifest.Duration(time.Hour),
		Kinds: manifest.UpdatePatch | manifest.UpdateMinor, Automerge: manifest.UpdatePatch,
	})}
	w.now = time.Date(2030, 1, 1, 1, 0, 0, 0, time.UTC)
	w.digests = map[string]string{"1.0.1": "a", "1.1.0": "b", "2.0.1": "c", "2.0.2-rc1": "d", "3.0.0": "e"}
	run := func(hours int) string {
		for range hours {
			w.now = w.now.Add(time.Hour)
			c := controller{State: w, repos: w, registry: w, records: updates} // a new leader each time
			for range 2 {
				if _, err := c.pass(t.Context(), w.View()); err != nil {
					t.Fatal(err)
				}
			}
		}
		return fmt.Sprint(w.commits)
	}
	if got := run(2); got != "[]" {
		t.Fatalf("before the schedule: %s", got)
	}
	const want = "[map[blog/web:r/a:1.0.1 shop/web:r/a:2.0.1]]"
	if got := run(1); got != want {
		t.Fatalf("got %s, want %s", got, want)
	}
	w.digests["2.0.2"] = "f"
	if got := run(23); got != want || len(notices(w.View())) != 2 {
		t.Fatalf("before the next day: %s, notices %+v", got, notices(w.View()))
	}
	if run(1); w.images["shop"] != "r/a:2.0.2" || w.images["blog"] != "r/a:1.0.1" {
		t.Errorf("got %v", w.images)
	}
}

func TestBuildNumbersAreNeverCommitted(t *testing.T) {
	const kinds = manifest.UpdateDigest | manifest.UpdatePatch
	for mode, automerge := range map[string]manifest.UpdateKinds{manifest.UpdatePullRequest: kinds, manifest.UpdateCommit: 0} {
		w := &groupWorld{
			images: map[string]string{"blog": "r/a:1.0.0-ls1@old", "shop": "r/a:2.0.0.1@c"},
			world:  newWorld(t, manifest.ImageUpdate{Group: "all", Mode: mode, Digest: true, Kinds: kinds, Automerge: automerge}),
		}
		w.digests = map[string]string{"1.0.0-ls1": "a", "1.0.1-ls2": "b", "2.0.0.1": "c", "2.0.0.2": "d"}
		c := controller{State: w, repos: w, registry: w, records: updates}
		for range 5 {
			if _, err := c.pass(t.Context(), w.View()); err != nil {
				t.Fatal(err)
			}
		}
		if got := fmt.Sprint(w.commits); got != "[map[blog/web:r/a:1.0.0-ls1@a]]" || len(notices(w.View())) != 2 {
			t.Errorf("%s: committed %s, want only the digest; notices %+v", mode, got, notices(w.View()))
		}
	}
}

func TestKindOf(t *testing.T) {
	for tags, want := range map[[2]string]manifest.UpdateKinds{
		{"latest", "latest"}: manifest.UpdateDigest, {"v1.2.3-slim", "v1.2.4-slim"}: manifest.UpdatePatch,
		{"1.2", "1.3"}: manifest.UpdateMinor, {"15", "16"}: manifest.UpdateMajor, {"0.4.1", "0.5.0"}: manifest.UpdateMajor,
	} {
		if got := kindOf(tags[0], tags[1]); got != want {
			t.Errorf("%v: got %d, want %d", tags, got, want)
		}
	}
}
