package operate

import (
	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// AcceptAnswers returns the changes that make the failing answers of a stack's sites count as working, and those sites.
func AcceptAnswers(v *state.View, stack string) (state.Item, []state.Site) {
	item, accepted := sites.Accept(v, stack, ties.UndoneFor(v, stack))
	services, ports := answers.AcceptClosedPorts(v, stack)
	return append(item, services...), append(accepted, ports...)
}
