package pullrequest

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestImageUpdateRepeatsNoFindingOrNotice(t *testing.T) {
	problem := func(severity manifest.Severity, rule string) manifest.Problem {
		return manifest.Problem{Severity: severity, Rule: rule, Stack: "shop"}
	}
	kept := []manifest.Problem{problem(manifest.Warn, "secret-unset"), problem(manifest.Notice, manifest.RuleStoreUnread)}
	base := api.Preview{
		Problems: append(slices.Clone(kept), problem(manifest.Notice, "old")),
		Findings: []manifest.Problem{problem(manifest.Warn, "old")},
	}
	plan := base
	plan.Findings = append(slices.Clone(base.Findings), problem(manifest.Warn, "new"))
	plan.Steps = []reconcile.Step{{Action: reconcile.ActReplace, Stack: "shop", Images: make([]reconcile.ImageChange, 1)}}
	got := publicPlan(base, plan, []string{"shop"})
	if !slices.Equal(got.Problems, kept) || !slices.Equal(got.Findings, plan.Findings[1:]) {
		t.Errorf("got the problems %v and the findings %v", got.Problems, got.Findings)
	}
	plan.Steps[0].Fields = []manifest.Change{{Path: "replicas"}}
	if got := publicPlan(base, plan, []string{"shop"}); len(got.Problems) != 3 || len(got.Findings) != 2 {
		t.Errorf("another change has the problems %v and the findings %v", got.Problems, got.Findings)
	}
}
