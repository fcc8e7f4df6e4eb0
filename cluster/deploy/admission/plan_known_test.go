package admission

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func viewOf(t *testing.T, changes ...state.Change) *state.View {
	t.Helper()
	s := statetest.New()
	if _, err := s.Try(time.Time{}, []state.Item{changes}); err != nil {
		t.Fatal(err)
	}
	return s.View()
}

func TestPlanLeavesOutEarlierWarningsOfUnchangedServices(t *testing.T) {
	problem := func(severity manifest.Severity, service, message string) manifest.Problem {
		return manifest.Problem{Severity: severity, Stack: "shop", Service: service, Message: message}
	}
	unchanged := problem(manifest.Warn, "db", "old")
	stored := []manifest.Problem{
		unchanged, problem(manifest.Warn, "web", "old"), problem(manifest.Warn, "", "old"), problem(manifest.Error, "db", "denied"),
	}
	v := viewOf(t, state.Set("shop", state.Stack{Name: "shop", Wanted: state.Wanted{Problems: stored}}),
		state.Set("shop/web", state.Service{}), state.Set("shop/db", state.Service{}))
	p := api.Preview{
		Steps:    []plan.Step{{Action: plan.ActReplace, Stack: "shop", Service: "web"}},
		Problems: append(slices.Clone(stored), problem(manifest.Warn, "db", "new")),
	}
	if got := knownProblems(v, p); !slices.Equal(got, []manifest.Problem{unchanged}) {
		t.Errorf("got %v", got)
	}
	p.Steps = []plan.Step{{Action: plan.ActWait, Stack: "shop"}}
	if got := knownProblems(v, p); len(got) > 0 {
		t.Errorf("with a hold of the stack, got %v", got)
	}
}

func TestPlanRemovesNoStackThatHasNeverRun(t *testing.T) {
	v := viewOf(t, state.Set("held", state.Stack{Name: "held"}), state.Set("shop", state.Stack{Name: "shop", Applied: &state.Applied{}}))
	p := api.Preview{Steps: []plan.Step{{Action: plan.ActRemove, Stack: "held"}, {Action: plan.ActRemove, Stack: "shop"}}}
	if got := withoutUnadopted(v, p).Steps; len(got) != 1 || got[0].Stack != "shop" {
		t.Errorf("got %+v", got)
	}
}

func TestOnlyAFetchEndsTheErrorOfOne(t *testing.T) {
	failed := &state.Reason{ID: catalog.SourceFetch, Message: "the server does not answer"}
	v := viewOf(t, state.Set("home", state.Source{Name: "home", Yes: true, Trouble: failed}))
	bundle := &manifest.Bundle{Source: "home", Revision: manifest.Revision{Ref: "main", Commit: "abcdef0123"}}
	for _, isRepeat := range []bool{true, false} {
		fork := state.Fork(v)
		in := accept.Intake{Source: "home", Bundle: bundle, Relation: accept.RelationFirst, IsRepeat: isRepeat}
		if _, err := fork.Try(time.Time{}, accept.Revision(v, in).Items); err != nil {
			t.Fatal(err)
		}
		if got := fork.View().Sources.Ref("home").Value.Trouble; (got != nil) != isRepeat {
			t.Errorf("repeat %t: the error is %v", isRepeat, got)
		}
	}
}
