package pullrequest

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestPublicReasonOmitsContainerOutput(t *testing.T) {
	for _, id := range []string{"task.exited", "task.unhealthy", "rollout.rolledback", "stack.pinned"} {
		got := publicReason(state.Reason{ID: id, Message: "web: exited with code 3: hunter2"})
		if strings.Contains(got, "hunter2") || !strings.Contains(got, "code 3") || !strings.Contains(got, id) {
			t.Errorf("%s: %q", id, got)
		}
	}
}

func TestRepositoryTextStaysText(t *testing.T) {
	const text = "x\n/merge @all <img> <!-- gitopsd section s/plan --> [a](b)"
	got := formatResults([]result{{stack: text, why: text}}) + escapeLink(text)
	for _, markup := range []string{"\n/", "@", "<img", sectionStart, "]("} {
		if strings.Contains(got, markup) {
			t.Errorf("%q is in %s", markup, got)
		}
	}
}

func TestOnlyPreviewsLoseTheirDataDirectories(t *testing.T) {
	for source, want := range map[string]bool{"s": false, api.PreviewSource("s", 1): true} {
		s, now := statetest.New(), time.Now()
		if _, err := s.Try(now, []state.Item{{
			state.Set("a", state.Stack{Name: "a", Source: source, Removing: true, WithVolumes: true}),
			state.Set("n/data/a/db", state.Volume{Name: "a/db", Kind: "data", Stack: "a", Node: "n", Own: true}),
		}}); err != nil {
			t.Fatal(err)
		}
		isDeleted := false
		for _, step := range decide.Decide(s.View(), plan.Now{Log: now}).Steps {
			isDeleted = isDeleted || step.Volume == "a/db"
		}
		if isDeleted != want {
			t.Errorf("source %s: deleted is %t, want %t", source, isDeleted, want)
		}
	}
}

func TestFairShare(t *testing.T) {
	for want, limits := range map[int64][]int64{100: {10, 80}, 45: {0, 10, 500}, 50: {-1, 60}} {
		if got := fairShare(limits, 100); got != want {
			t.Errorf("%v: %d, want %d", limits, got, want)
		}
	}
}

func TestListRespectsScope(t *testing.T) {
	s := statetest.New()
	if _, err := s.Try(time.Now(), []state.Item{{
		records.Set("s#1", record{PullRequest: api.PullRequest{Number: 1, Stacks: []string{"a", "b"}}}),
		records.Set("s#2", record{PullRequest: api.PullRequest{Number: 2}}),
	}}); err != nil {
		t.Fatal(err)
	}
	got := listVisible(s.View(), func(stack string) bool { return stack == "a" }, "")
	if len(got) != 1 || len(got[0].Stacks) != 1 {
		t.Errorf("a caller that is limited to one stack sees %+v", got)
	}
}
