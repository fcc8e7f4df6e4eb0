package main

import (
	"cmp"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// progressLog holds what `sync --wait` has printed, by stack and text.
type progressLog map[[2]string]bool

// next returns the line for a stack's progress, or "" if that is no new step. An expected wait, such as that for a
// dependency, is named once. The checks that a starting task has yet to pass would read like errors, and are left out.
func (printed progressLog) next(p api.Progress) string {
	isExpected := catalog.Lookup(p.Reason.ID).Fault == catalog.NoFault && p.Reason.Is(catalog.ClassGate|catalog.ClassSymptom)
	if isOrdinaryStart(p.Reason) || isExpected && !printed.add(p.Stack, cmp.Or(string(p.Reason.Cause.Code), p.Reason.ID)) {
		p.Reason = state.Reason{}
		p.IsWatched = false
	}
	line := progressOf(p)
	if !printed.add(p.Stack, line) {
		return ""
	}
	printed.add(p.Stack, progressOf(api.Progress{Desired: p.Desired, Updated: p.Updated, Ready: p.Ready}))
	return line
}

func (printed progressLog) add(stack, text string) (isNew bool) {
	key := [2]string{stack, text}
	isNew = !printed[key]
	printed[key] = true
	return isNew
}
