package workflow_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/decide"
)

func TestPlanNamesANodeWithoutTheRepository(t *testing.T) {
	for name, text := range placements {
		t.Run(name, func(t *testing.T) {
			w := newMovingWorld(t, text, policyFor("of-n1"))
			survey := func(node string, isMissing bool) {
				w.apply(workflow.SurveyRepositories(w.view(), node, func(string) bool { return isMissing })...)
			}
			warningsFor := func(node string) (messages []string) {
				in, err := scenario.Intake("git", "c", strings.ReplaceAll(withTag(text, "2"), "NODE", node))
				w.must(err)
				stack := &in.Bundle.Stacks[0]
				stack.Services[0].Backup = policyFor("of-n1")
				stack.Services[0].Node = stack.Node
				p, err := decide.Forecast(w.view(), in, w.now)
				w.must(err)
				for _, problem := range workflow.PlanWarnings(w.view(), in.Bundle, p.Steps) {
					messages = append(messages, problem.Message)
				}
				return messages
			}
			survey("n1", true)
			survey("n2", true)
			if got := warningsFor("n2"); len(got) != 1 || !strings.Contains(got[0], "n2 lacks the backup repository of-n1") {
				t.Errorf("a move has the warnings %q", got)
			}
			if got := warningsFor("n1"); len(got) > 0 {
				t.Errorf("an update in place has the warnings %q", got)
			}
			survey("n2", false)
			if got := warningsFor("n2"); len(got) > 0 {
				t.Errorf("a move to a node with the repository has the warnings %q", got)
			}
		})
	}
}
