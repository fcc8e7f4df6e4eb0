package api

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// finish prepares a preview for sending. It masks secrets and removes the stacks outside the caller's scope.
func finish(c Caller, p Preview) Preview {
	p.Steps = slices.Clone(p.Steps)
	if len(c.Stacks) > 0 {
		p = c.visiblePreview(p)
	}
	maskSteps(p.Steps)
	p.Summary = Summarize(p.Steps)
	if p.Steps == nil {
		p.Steps = []plan.Step{}
	}
	return p
}

// visiblePreview builds the preview of a caller with a scope. It copies field by field, so that a new one is absent
// until it is listed here.
func (c Caller) visiblePreview(p Preview) Preview {
	isOwner := c.ownsSource(p.Source)
	isHiddenStep := func(st plan.Step) bool {
		isAboutSource := st.Stack == "" || st.Reason.ID == catalog.StackOwned
		return !c.sees(st.Stack) && (!isOwner || !isAboutSource)
	}
	// A problem of the whole revision has no stack and blocks all of them, so every caller sees it.
	isHiddenProblem := func(pr manifest.Problem) bool { return pr.Stack != "" && !c.sees(pr.Stack) }
	isAboutOthers := func(note string) bool {
		isVisibleService := func(word string) bool { return strings.Contains(word, "/") && c.sees(stackOf(word)) }
		return !slices.ContainsFunc(strings.Fields(note), isVisibleService)
	}
	visible := Preview{
		Source:      p.Source,
		Revision:    p.Revision,
		IsPolicy:    p.IsPolicy,
		Steps:       without(p.Steps, isHiddenStep),
		Problems:    without(p.Problems, isHiddenProblem),
		Findings:    without(p.Findings, isHiddenProblem),
		Known:       without(p.Known, isHiddenProblem),
		Hardening:   without(p.Hardening, func(h Hardening) bool { return !c.sees(h.Stack) }),
		Data:        without(p.Data, func(d DataNote) bool { return !c.sees(d.Stack) }),
		Charts:      without(p.Charts, func(chart ChartChange) bool { return !c.sees(chart.Stack) }),
		Listed:      without(p.Listed, func(l StackLocation) bool { return !c.sees(l.Name) }),
		Compose:     c.within(p.Compose),
		Unchecked:   c.within(p.Unchecked),
		Checkpoints: without(p.Checkpoints, isAboutOthers),
	}
	if isOwner {
		visible.Machines = p.Machines
	}
	return visible
}
