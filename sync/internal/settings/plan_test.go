package settings_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// planChange accepts one gitops.yaml in a log of the given format, and returns the plan of another as text and as a comment.
func planChange(t *testing.T, format int, before, after *settings.File) (text, comment string) {
	t.Helper()
	log, now := statetest.New(), plan.Now{Log: time.Unix(100, 0), Wall: time.Unix(100, 0)}
	apply := func(items ...state.Item) {
		data, err := state.Encode(state.Command{Format: format, At: now.Log, Items: items})
		if err == nil {
			_, err = log.Apply(log.View().Index+1, 1, data)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	intake := func(commit string, file *settings.File) accept.Intake {
		return accept.Intake{Source: "apps", Relation: accept.RelationForward, Bundle: &manifest.Bundle{
			Source: "apps", Revision: manifest.Revision{Commit: scenario.Commit(commit)},
			Settings: file.SourceSettings(), SourceSettings: file.Document(),
		}}
	}
	apply(state.Item{state.Set("apps", state.Source{Name: "apps", Yes: true})})
	apply(accept.Revision(log.View(), intake("c1", before)).Items...)
	if again := accept.Revision(log.View(), intake("c1", before)); !again.Empty() {
		t.Fatalf("the same revision is stored again: %+v", again)
	}
	in := intake("c2", after)
	plan, err := decide.Forecast(log.View(), in, now)
	if err != nil {
		t.Fatal(err)
	}
	var terminal, markdown strings.Builder
	preview := api.PreviewOf(log.View(), in.Bundle, plan.Steps)
	report.Text{Out: &terminal, Width: 200}.Plan(preview)
	report.Markdown(&markdown, preview)
	return terminal.String(), markdown.String()
}

func parse(t *testing.T, text string) *settings.File {
	t.Helper()
	file, faults := settings.Parse(settings.FileName, []byte(text), []string{"compose"})
	if len(faults) > 0 {
		t.Fatalf("%s: %v", text, faults[0])
	}
	return file
}

func TestPlanShowsEveryFieldOfTheFile(t *testing.T) {
	const (
		selects = "it selects stacks and services, and a plan shows those that come and go"
		renders = "it becomes a field of stacks or services, which a plan compares"
	)
	except := map[string]string{
		"Path":   "it is the place of the file, and no key",
		"Vars":   "variables may be secret, and a plan shows the fields that use them",
		"Stacks": renders, "Clusters": renders, "Nodes": renders, "Defaults": renders, "Policy": renders,
		"Placement": renders, "Rebalance": renders, "DataRoot": renders, "Windows": renders, "AllowFrom": renders,
		"VolumePlugins": renders, "Discover": selects, "Exclude": selects, "Profiles": selects,
	}
	scenario.EachField(t, except, func(path string, before, after settings.File) {
		text, comment := planChange(t, state.Format, &before, &after)
		if !strings.Contains(text, "~ update   source apps") || !strings.Contains(comment, "| Field | Before | After |") {
			t.Errorf("a change of %s is not shown:\n%s\n%s", path, text, comment)
		}
	})
}

func TestPlanWarnsOfLoosenedSettings(t *testing.T) {
	const web, api = "{stack: shop, service: web, digest: true%s}", "{all: true, exclude: [%s]}"
	rules := func(format string, args ...any) string { return "imageUpdates: [" + fmt.Sprintf(format, args...) + "]" }
	for _, c := range []struct{ looser, stricter, key string }{
		{"prune: {volumes: true}", "", "prune.volumes"},
		{"prune: {budget: 100}", "", "prune.budget"},
		{"", "prune: {budget: 10}", "prune.budget"},
		{"", "prune: {enabled: false}", "prune.enabled"},
		{"", "changeBudget: 20", "changeBudget"},
		{"", "strictVariables: true", "strictVariables"},
		{rules(web, ", mode: commit"), rules(web, ""), "imageUpdates.shop/web.mode"},
		{rules(web, ", mode: commit"), "", "imageUpdates.shop/web"},
		{rules("{all: true, automerge: [patch]}"), "", "imageUpdates.*/*"},
	} {
		text, comment := planChange(t, state.Format, parse(t, c.stricter), parse(t, c.looser))
		if !strings.Contains(text, "WARNING: Loosens "+c.key+":") || !strings.Contains(comment, "⚠️ **Loosens") {
			t.Errorf("no warning for %s:\n%s\n%s", c.key, text, comment)
		}
		text, _ = planChange(t, state.Format, parse(t, c.looser), parse(t, c.stricter))
		if strings.Contains(text, "WARNING") || !strings.Contains(text, c.key) {
			t.Errorf("a stricter %s must be shown without a warning:\n%s", c.key, text)
		}
	}
	for before, after := range map[string]string{
		"":                                     "# defaults\nprune: {enabled: true, budget: 50}\nx-note: 1\nvars: {A: b}",
		rules(web+", "+api, "", "wiki, media"): rules(api+", "+web, "media, wiki", ""),
	} {
		if text, _ := planChange(t, state.Format, parse(t, before), parse(t, after)); !strings.Contains(text, "Nothing changes.") {
			t.Errorf("%s:\n%s", after, text)
		}
	}
}

func TestSettingsAreNotStoredForOlderNodes(t *testing.T) {
	if text, _ := planChange(t, 13, parse(t, "changeBudget: 20"), parse(t, "changeBudget: 20")); strings.Contains(text, "changeBudget") {
		t.Errorf("unknown settings are taken for a change:\n%s", text)
	}
}

func TestDocumentOfManyRulesIsBounded(t *testing.T) {
	document := func(semver string) string {
		text := "imageUpdates:\n"
		for i := range 1000 {
			text += fmt.Sprintf("- {stack: shop, service: service-%d, semver: %q, mode: notify}\n", i, semver)
		}
		return string(parse(t, text).Document())
	}
	if before, after := document("^1"), document("^2"); before == after || len(after) > 128<<10 {
		t.Errorf("got %d bytes, which must differ", len(after))
	}
}
