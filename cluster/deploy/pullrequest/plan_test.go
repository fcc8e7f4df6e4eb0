package pullrequest

import (
	"context"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// movingBase is a cluster that sees a new commit of its source during each dry run.
type movingBase struct {
	control.Leader
	Repositories
	api.Planner
	log *state.State
}

func (m *movingBase) View() *state.View { return m.log.View() }

func (m *movingBase) see(commit string) error {
	source := state.Source{Name: "apps", Seen: manifest.Revision{Commit: commit}}
	entry, err := state.Encode(state.Command{Format: state.Format, Items: []state.Item{{state.Set("apps", source)}}})
	if err == nil {
		_, err = m.log.Apply(m.View().Index+1, 1, entry)
	}
	return err
}

func (m *movingBase) Merge(context.Context, string, string, string, *manifest.Values) (*manifest.Bundle, []string, error) {
	return &manifest.Bundle{}, []string{"shop"}, nil
}

func (m *movingBase) PlanBundle(context.Context, *manifest.Bundle) (api.Preview, error) {
	return api.Preview{}, m.see("merged")
}

func TestMergeDuringPlanningKeepsTheReviewedPlan(t *testing.T) {
	m := &movingBase{log: state.New()}
	if err := m.see("base"); err != nil {
		t.Fatal(err)
	}
	host := feature.Host{Planner: m, Secrets: sealedvalues.New(m, sealedvalues.Config{})}
	r := &reviewer{manager: &manager{host: host, leader: m, repos: m}, source: "apps"}
	p := &pull{plan: "reviewed", planned: "head", plannedBase: "base"}
	p.Head, p.Trusted, p.Stacks = "head", true, []string{"shop"}
	if err := r.updatePlan(t.Context(), m.View(), p); err != nil || p.plan != "reviewed" {
		t.Errorf("the plan is %q, error %v", p.plan, err)
	}
	if p.planKey == r.inputsOf(m.View(), p.dependsOn) {
		t.Error("the next pass would not plan again")
	}
}

func TestStoredValuesAreHidden(t *testing.T) {
	set := manifest.VariableSet{VariableScope: manifest.VariableScope{Source: "apps"}, Variables: []manifest.Variable{
		{Name: "TOPIC", Value: "my_private.topic", Plain: true}, {Name: "DEBUG", Value: "true", Plain: true},
	}}
	log := state.New()
	entry, err := state.Encode(state.Command{Format: state.Format, Items: []state.Item{{state.VariableListings.Set("a", set)}}})
	if err == nil {
		_, err = log.Apply(1, 1, entry)
	}
	hidden := storedValues(log.View(), "apps")
	got := hidden.Redact("privileged: true, my_private.topic, " + report.Escape("my_private.topic"))
	if want := "privileged: true, ***, ***"; err != nil || got != want {
		t.Errorf("got %q, want %q, error %v", got, want, err)
	}
}
