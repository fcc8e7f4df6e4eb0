package pullrequest

import (
	"flag"
	"html"
	"regexp"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/fixtures/sim"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// asShown approximates how a forge shows Markdown.
func asShown(markdown string) string {
	markup := regexp.MustCompile(`<[^>]*>|\*\*`)
	return html.UnescapeString(markup.ReplaceAllString(strings.ReplaceAll(markdown, "<br>", "\n"), ""))
}

func TestCommentsOfIncidents(t *testing.T) {
	incidents, err := sim.Incidents()
	if err != nil {
		t.Fatal(err)
	}
	for _, incident := range incidents {
		t.Run(incident.Name, func(t *testing.T) {
			var plan strings.Builder
			report.Markdown(&plan, publicPlan(api.Preview{}, incident.Plan, incident.Stacks))
			var results []result
			for _, stack := range incident.Stacks {
				results = append(results, currentResult(incident.Peak.View, api.VerdictIn(incident.Peak.View, nil, stack)))
			}
			outcome := formatOutcome(incident.Plan.Source, incident.Plan.Revision.Commit, results)
			if n := strings.Count(plan.String(), "⚠️ **"); n != incident.Causes {
				t.Errorf("%d warnings for %d causes", n, incident.Causes)
			}
			if n := strings.Count(outcome, "| ❌"); n != incident.Causes {
				t.Errorf("%d failures for %d causes", n, incident.Causes)
			}
			comment := formatSections(map[string]string{"fleet/outcome": outcome, "fleet/plan": plan.String()})
			golden.Fits(t, asShown(comment), 100)
			golden.File(t, "../../../fixtures/testdata/incidents/"+incident.Name+".comment.md", strings.TrimSpace(comment)+"\n", *update)
		})
	}
}
