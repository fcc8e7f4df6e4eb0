package accept_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A stack that belongs to another source is told with the source that can't have it, as long as that is so.
func TestOwnedIsToldWithItsSource(t *testing.T) {
	w := world.Judged(t, "shop\n  web web:1")
	w.Accept(world.Intake(t, "two", "d1", "shop\n  web web:9\nblog\n  www www:1"))
	two, _ := w.View().Sources.Get("two")
	if ps := two.Value.Problems; len(ps) != 1 || ps[0].Rule != catalog.StackOwned || ps[0].Stack != "shop" || ps[0].Severity != manifest.Error {
		t.Errorf("the source's problems are %v", ps)
	}
	w.Accept(world.Intake(t, "two", "d2", "blog\n  www www:1"))
	if two, _ = w.View().Sources.Get("two"); len(two.Value.Problems) > 0 {
		t.Errorf("it is told still: %v", two.Value.Problems)
	}
}

// Files that are planned before they are committed have no commit: they wait like any other revision, and the way out names none.
func TestPlanOfFilesWaitsForAPerson(t *testing.T) {
	w := world.Judged(t, "shop\n  web web:1\nblog\n  www www:1")
	in := world.Intake(t, "one", "c2", "wiki\n  pages pages:1")
	in.Bundle.Revision = manifest.Revision{}
	p, err := decide.Preview(w.View(), in, w.Time())
	if err != nil {
		t.Fatal(err)
	}
	first := p.Steps[0]
	if first.Action != plan.ActWait || first.Reason.ID != catalog.PruneBudget || !strings.HasSuffix(first.Reason.Message, "`gitopsctl approve one`") {
		t.Errorf("the plan begins with %s: %s", first.Action, first.Reason)
	}
	if !slices.ContainsFunc(p.Steps, func(s plan.Step) bool { return s.Action == plan.ActRemove && s.Stack == "shop" }) {
		t.Errorf("what it would change is not shown: %v", p.Steps)
	}
}

// However many services a stack has, and whatever a broken one holds: the revision fits entries of the log, so the other stacks go on.
func TestEveryRevisionFitsTheLog(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	text.WriteString("large\n")
	for i := range 500 { // as many as a stack may have
		fmt.Fprintf(&text, "  web%d %s:1\n", i, strings.Repeat("x", 500))
	}
	text.WriteString("small\n  web web:1\n")
	in, err := scenario.Intake("fleet", "c1", text.String())
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("ä", 150_000)
	in.Bundle.Found = append(in.Bundle.Found, manifest.FoundStack{Name: "broken", Dir: "broken"})
	for range 60 {
		in.Bundle.Problems = append(in.Bundle.Problems,
			manifest.Problem{Severity: manifest.Error, Rule: "key-unknown", Stack: "broken", Service: long, File: "broken/compose.yaml", Line: 3, Message: long},
			manifest.Problem{Severity: manifest.Notice, Rule: "settings", File: "gitops.yml", Message: long})
	}
	w := world.New(t)
	w.Now = time.Unix(1, 0)
	w.Put(state.Put("fleet", 0, state.Source{Name: "fleet", Yes: true}))
	w.Propose(accept.Revision(w.View(), in))
	for name, want := range map[string]int{"large": 500, "small": 1} {
		e, _ := w.View().Stacks.Get(name)
		if e.Value.Applied == nil {
			t.Fatalf("%s is not followed: %+v", name, e.Value.Wanted)
		}
		if st, ok := w.View().Rendered(e.Value.Applied.Release); !ok || len(st.Services) != want {
			t.Errorf("%s: %d services are kept, want %d", name, len(st.Services), want)
		}
	}
	if e, _ := w.View().Stacks.Get("broken"); e.Value.Wanted.Decision != state.DecisionFailed || len(e.Value.Wanted.Problems) == 0 {
		t.Errorf("broken: %+v", e.Value.Wanted.Decision)
	}
}

// A denial says why, however many notices come before it.
func TestDenialHasItsReason(t *testing.T) {
	in := world.Intake(t, "one", "c2", "shop\n  web web:2")
	findings := make([]manifest.Problem, 60, 61)
	for i := range findings {
		findings[i] = manifest.Problem{Severity: manifest.Notice, Rule: "baseline/notice", Stack: "shop", Message: "a notice"}
	}
	in.Reviews = map[string]accept.Review{"shop": {Deny: true, Findings: append(findings, manifest.Problem{Severity: manifest.Error, Rule: "baseline/privileged", Stack: "shop", Message: "is privileged"})}}
	w := world.Judged(t, "shop\n  web web:1")
	w.Propose(accept.Revision(w.View(), in))
	e, _ := w.View().Stacks.Get("shop")
	if why := e.Value.Wanted.Reasons; len(why) != 1 || !strings.Contains(why[0].Message, "is privileged") {
		t.Errorf("it is %s for %v", e.Value.Wanted.Decision, why)
	}
}

// Stacks marked as unchanged are skipped, but still count toward the budgets.
func TestUnchangedStacksDoNotAffectThePlan(t *testing.T) {
	const same = "blog\n  www www:1\nwiki\n  www www:1\n"
	w := world.Judged(t, same+"shop\n  web web:1\n  db db:1")
	for _, change := range []string{"", "shop\n  web web:2", "settings change-budget=30\nshop\n  web web:2\n  db db:1"} {
		in := world.Intake(t, "one", "c2", same+change)
		want := accept.Revision(w.View(), in)
		in.Unchanged = map[string]bool{"blog": true, "wiki": true}
		if got := accept.Revision(w.View(), in); !world.SamePlan(got, want) {
			t.Errorf("%q: got %v, want %v", change, got.Steps, want.Steps)
		}
	}
}
