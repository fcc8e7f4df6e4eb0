package pullrequest

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/plan"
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
	preview := base
	preview.Findings = append(slices.Clone(base.Findings), problem(manifest.Warn, "new"))
	preview.Steps = []plan.Step{{Action: plan.ActReplace, Stack: "shop", Images: make([]plan.ImageChange, 1)}}
	got := publicPlan(base, preview, []string{"shop"})
	if !slices.Equal(got.Problems, kept) || !slices.Equal(got.Findings, preview.Findings[1:]) {
		t.Errorf("got the problems %v and the findings %v", got.Problems, got.Findings)
	}
	preview.Steps[0].Fields = []manifest.Change{{Path: "replicas"}}
	if got := publicPlan(base, preview, []string{"shop"}); len(got.Problems) != 3 || len(got.Findings) != 2 {
		t.Errorf("another change has the problems %v and the findings %v", got.Problems, got.Findings)
	}
}
