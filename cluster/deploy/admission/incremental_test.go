package admission

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Skipping unchanged stacks never changes the plan.
func TestIncrementalAcceptanceEqualsFull(t *testing.T) {
	engine, err := policy.New(t.Context(), policy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	rv := NewReviewer(emptyState{}, Config{Policy: engine, Images: &fakeImages{}, Now: time.Now})
	s := state.New()
	apply := func(items ...state.Item) {
		if res, err := s.Try(time.Unix(1, 0), items); err != nil || len(res.Refused) > 0 {
			t.Fatal(res, err)
		}
	}
	apply(state.Item{state.Set("fleet", state.Source{Name: "fleet", Yes: true})})
	origins := map[string]map[string]manifest.Pos{} // stands in for the renderer's cache
	var before *revision
	var last *acceptance
	for i, step := range []struct {
		image, secretRef, notice string
		dependsOn                []string
		skipped                  string
	}{
		{image: "a:1"},
		{image: "a:1", skipped: "a b"},
		{image: "a:2", skipped: "b"},
		{image: "a:2", notice: "new", skipped: "b"},
		{image: "a:2", notice: "new", secretRef: "r", skipped: "b"},
		{image: "a:2", notice: "new", secretRef: "r", skipped: "a b"},
		{image: "a:2", notice: "new", secretRef: "r", dependsOn: []string{"b"}, skipped: "b"},
	} {
		input, err := scenario.Intake("fleet", fmt.Sprint("c", i), "a\n  web "+step.image+"\nb\n  web b:1")
		if err != nil {
			t.Fatal(err)
		}
		b := input.Bundle
		for k, image := range []string{step.image, "b:1"} {
			if origins[image] == nil {
				origins[image] = map[string]manifest.Pos{}
			}
			b.Stacks[k].Origins = origins[image]
		}
		b.Stacks[0].DependsOn = step.dependsOn
		b.Problems = []manifest.Problem{{Severity: manifest.Notice, Stack: "a", Message: step.notice}}
		if before, err = rv.review(t.Context(), &Loaded{Bundle: b}, before); err != nil {
			t.Fatal(err)
		}
		b.Stacks[0].Secrets = []manifest.Secret{{Name: "s", Ref: step.secretRef}}
		input.Reviews = before.reviews
		full := accept.Revision(s.View(), input)
		input.Unchanged = last.unchangedStacks(s.View(), before, input)
		if got := strings.Join(state.Keys(input.Unchanged), " "); got != step.skipped {
			t.Errorf("step %d skips %q, want %q", i, got, step.skipped)
		}
		if got := accept.Revision(s.View(), input); !reflect.DeepEqual(got.Items, full.Items) {
			t.Errorf("step %d plans %v, want %v", i, got.Steps, full.Steps)
		}
		apply(full.Items...)
		last = newAcceptance(s.View(), before, input)
	}
}
