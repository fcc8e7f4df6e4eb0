package pullrequest

import (
	"context"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// settingsCluster is a cluster in which some commits raise a budget that it has not accepted, and change no stack.
type settingsCluster struct {
	*movingBase
	raises map[string]bool
}

func (c *settingsCluster) Merge(_ context.Context, _, _, head string, _ *manifest.Values) (*manifest.Bundle, []string, error) {
	if c.raises[head] {
		return &manifest.Bundle{Settings: manifest.Settings{PruneBudget: 100}}, nil, nil
	}
	return &manifest.Bundle{}, nil, nil
}

func (c *settingsCluster) PlanBundle(_ context.Context, b *manifest.Bundle) (p api.Preview, _ error) {
	if b.Settings.PruneBudget > 0 {
		p.Steps = []plan.Step{{Action: plan.ActUpdate, Fields: []manifest.Change{{Path: "prune.budget", New: "100"}}}}
	}
	return p, nil
}

func TestCommentShowsTheSettingsThatAMergeChanges(t *testing.T) {
	c := &settingsCluster{movingBase: &movingBase{log: statetest.New()}}
	host := feature.Host{Planner: c, Secrets: sealedvalues.New(c, sealedvalues.Config{})}
	r := &reviewer{manager: &manager{host: host, leader: c, repos: c}, source: "apps"}
	comment := func(p *pull, base string, raises map[string]bool) string {
		t.Helper()
		c.raises = raises
		p.Head, p.Trusted = "head", true
		if err := c.see(base); err != nil {
			t.Fatal(err)
		}
		if err := r.updatePlan(t.Context(), c.View(), p); err != nil {
			t.Fatal(err)
		}
		return p.plan
	}
	p := &pull{}
	reviewed := comment(p, "base", map[string]bool{"head": true})
	if !strings.Contains(reviewed, "prune.budget") {
		t.Errorf("the setting is missing:\n%s", reviewed)
	}
	if got := comment(p, "merged", nil); got != reviewed+obsoleteNote {
		t.Errorf("the reviewed plan must stay after its merge:\n%s", got)
	}
	if got := comment(&pull{}, "held", map[string]bool{"held": true, "head": true}); strings.Contains(got, "prune.budget") {
		t.Errorf("a setting of the base is taken for the pull request's:\n%s", got)
	}
}
