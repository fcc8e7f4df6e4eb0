package report

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func planOf(steps ...plan.Step) api.Preview {
	return api.Preview{Source: "apps", Steps: steps, Summary: api.Summarize(steps)}
}

func markdownOf(p api.Preview) string {
	var out strings.Builder
	Markdown(&out, p)
	return out.String()
}

func TestPlansOpenWithTheirWorstRisk(t *testing.T) {
	removal := plan.Step{Action: plan.ActRemove, Stack: "wiki"}
	down := []state.Reason{{ID: forecast.ReasonDowntime, Message: "shop/db is down"}}
	replacement := plan.Step{Action: plan.ActReplace, Stack: "shop", Service: "db", Warnings: down}
	renamed := planOf(replacement)
	renamed.Data = []api.DataNote{{Name: "old", Message: "is left behind"}, {Name: "new", Kind: "volume", Message: "starts empty"}}
	unpulled := replacement
	unpulled.Warnings = append(down, state.Reason{ID: api.ReasonImageMissing, Message: "image db:9 is missing"})
	scaledToZero := replacement
	scaledToZero.Action = plan.ActUpdate
	ordinary := planOf(replacement)
	ordinary.Data = renamed.Data[1:]
	unset := ordinary
	unset.Problems = []manifest.Problem{{
		Severity: manifest.Warn, Rule: "variable-unset", Stack: "shop", File: "shop/compose.yaml", Line: 7, Message: "A is unset; set it",
	}}
	rewritten := replacement
	rewritten.Warnings = []state.Reason{{ID: "files.replaced"}}
	for want, p := range map[string]api.Preview{
		"Cannot start shop/db: image db:9":  planOf(unpulled),
		"Deletes volume pages and its data": planOf(removal, plan.Step{Action: plan.ActRemove, Volume: "pages"}),
		"Files that shop/db wrote":          planOf(rewritten),
		"Removes stack wiki":                planOf(removal),
		"Volume new starts empty":           renamed,
		"Downtime: shop/db is down":         planOf(scaledToZero),
		"shop/compose.yaml:7: A is unset":   unset,
		"Cannot start ml/gpu":               planOf(plan.Step{Action: plan.ActRefuse, Stack: "ml", Service: "gpu"}),
	} {
		var text strings.Builder
		Text{Out: &text}.Plan(p)
		headline := Headline(p)
		if !strings.Contains(markdownOf(p), "### ⚠️ Plan of apps\n\n⚠️ **"+want) ||
			!strings.HasPrefix(text.String(), "Plan of apps\nWARNING: "+want) ||
			!strings.HasPrefix(headline, "Warning: "+want) || WithoutRisk(headline) != Verdict(p) {
			t.Errorf("want %q first:\n%s\n%s\n%s", want, markdownOf(p), &text, headline)
		}
	}
	if got := markdownOf(planOf(plan.Step{Action: plan.ActCreate})); strings.Contains(got, "⚠️") {
		t.Errorf("a harmless plan warns:\n%s", got)
	}
	got := markdownOf(ordinary)
	if strings.Contains(got, "⚠️") || !strings.Contains(got, pauseNote) || !strings.Contains(got, "starts empty") {
		t.Errorf("a restart and a new volume must be listed without a warning:\n%s", got)
	}
}

func TestSuspensionIsNotAnApproval(t *testing.T) {
	for id, want := range map[string]string{
		catalog.StackSuspended: "Verdict: allowed, but on hold. 1 on hold.",
		catalog.StackApproval:  "Verdict: approval required. 1 waiting for approval.",
	} {
		if got := Verdict(planOf(plan.Step{Action: plan.ActWait, Reason: state.Reason{ID: id}})); got != want {
			t.Errorf("%s: %s", id, got)
		}
	}
}

func TestFieldsAreUnfoldedAndFilesStayInTheirBlock(t *testing.T) {
	advice := strings.Repeat("advice ", 100) + "end"
	p := planOf(plan.Step{Action: plan.ActReplace, Stack: "shop", Service: "web", Fields: []manifest.Change{
		{Path: "image", Old: "a", New: "b"},
		{Path: "digest", Diff: "=== a.md\n ```\n+<!-- gitopsd section x -->\n" + strings.Repeat("+line\n", 500)},
	}})
	p.Findings = []manifest.Problem{{Message: advice}}
	whole := markdownOf(p)
	for _, got := range []string{whole, Truncate(whole, 2000)} {
		if strings.Contains(got, "<details>") || strings.Count(got, "```") != 2 || strings.Count(got, "<!--") != 1 ||
			!strings.Contains(got, "=== a.md") || !strings.Contains(got, advice) {
			t.Errorf("got\n%s", got)
		}
	}
}

func TestOnlyEmptyPlanChangesNothing(t *testing.T) {
	for action, want := range map[plan.Action]string{api.ActUnknown: "1 not compared.", "future": "1 step."} {
		if got := Verdict(planOf(plan.Step{Action: action})); got != "Verdict: allowed. "+want {
			t.Errorf("%s: %s", action, got)
		}
	}
}

func TestFileThatIsNotInGitIsARiskOnce(t *testing.T) {
	p := api.Preview{Problems: []manifest.Problem{{Severity: manifest.Notice, Rule: "data-like-file", Stack: "shop", Message: "a.conf"}}}
	if got := Headline(p); strings.Contains(got, "Warning") {
		t.Errorf("a mount that is deployed already: %s", got)
	}
	p.Data = []api.DataNote{{Stack: "shop", Name: "shop/a.conf", Kind: string(manifest.MountData), Message: sentence.StartsEmpty}}
	if got := Headline(p); !strings.Contains(got, "a.conf") {
		t.Errorf("a new mount: %s", got)
	}
}

func TestLossesOpenAPlanAndDisplaceNoOtherRisk(t *testing.T) {
	steps := []plan.Step{{Action: plan.ActRemove, Volume: "pages"}}
	for i := range 30 {
		name := strings.Repeat("x", i+1)
		steps = append(steps, plan.Step{
			Action: plan.ActRemove, Stack: "shop", Service: name,
			Warnings: []state.Reason{{ID: forecast.ReasonLoss, Message: name + " closes port 80/tcp"}},
		})
	}
	var terminal, comment strings.Builder
	Text{Out: &terminal}.Plan(planOf(steps...))
	Markdown(&comment, planOf(steps...))
	for _, text := range []string{terminal.String(), comment.String()} {
		opening, _, isListed := strings.Cut(text, "Deletes volume pages")
		if !isListed || strings.Count(opening, "closes port") != 30 || strings.Count(text, "closes port") != 30 {
			t.Errorf("got\n%s", text)
		}
	}
	if got := Headline(planOf(steps...)); !strings.Contains(got, "Deletes volume pages") {
		t.Errorf("the headline is %q", got)
	}
}
