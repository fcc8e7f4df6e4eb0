package admission

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds what the plan of a policy reports besides the verdicts on stacks.

// ruleTestsTimeout bounds all tests of a policy together.
const ruleTestsTimeout = 30 * time.Second

// failedTests runs the tests of a policy, and returns an error for each that fails.
func failedTests(ctx context.Context, engine *policy.Engine, proposal *policy.Proposal) []manifest.Problem {
	if proposal.TestsError != "" {
		return policy.Problems(api.RulePolicyTest, errors.New(proposal.TestsError))
	}
	if len(proposal.Tests) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ruleTestsTimeout)
	defer cancel()
	results, err := engine.TestQuietly(ctx, proposal.Tests)
	if ctx.Err() != nil {
		err = fmt.Errorf("the tests did not finish within %s", ruleTestsTimeout)
	}
	if err != nil {
		return policy.Problems(api.RulePolicyTest, err)
	}
	var problems []manifest.Problem
	for _, r := range results {
		if r.HasFailed() {
			problems = append(problems, manifest.Problem{
				Severity: manifest.Error, Rule: api.RulePolicyTest, File: r.File, Line: r.Line,
				Message: r.Name + " fails; run `gitopsctl policy test .` for details",
			})
		}
	}
	return problems
}

// limitWarnings reports what the next policy no longer enforces, and its new limits that sources already exceed.
func limitWarnings(v *state.View, current, next *policy.Engine) []manifest.Problem {
	var warnings []manifest.Problem
	warn := func(format string, args ...any) {
		message := fmt.Sprintf(format, args...)
		warnings = append(warnings, manifest.Problem{Severity: manifest.Warn, Rule: api.RulePolicyLimits, Message: message})
	}
	current = cmp.Or(current, next)
	sources, nodes := stackSources(v), nodes.TeamNodes(v)
	for _, lifted := range current.LiftedBy(next, sources) {
		warn("%s", lifted)
	}
	for _, source := range sources {
		before, after := current.Teams().Of(source), next.Teams().Of(source)
		if after.Quota != before.Quota && team.Total(after.Holdings(v, source, nodes), "").Exceeds(after.Quota) {
			warn("Source %s already exceeds its new quota, and cannot grow", source)
		}
		used := nodesOfSource(v, source)
		for _, n := range nodes {
			if used[n.Name] && before.AllowsNode(n.Name, n.Facts) && !after.AllowsNode(n.Name, n.Facts) {
				warn("Source %s has tasks on %s, which it may no longer use", source, n.Name)
			}
		}
	}
	return warnings
}

// nodesOfSource returns the names of the nodes on which a source or its previews have tasks.
func nodesOfSource(v *state.View, source string) map[string]bool {
	names := map[string]bool{}
	for stack, e := range v.Stacks.All() {
		if team.Of(e.Value.Source) != source {
			continue
		}
		for _, task := range v.Tasks.Below(stack + "/") {
			if task.Value.Desired != state.DesiredStop {
				names[v.NodeName(task.Value.Node)] = true
			}
		}
	}
	return names
}
