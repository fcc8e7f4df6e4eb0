package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/graph"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which stacks wait for an approval, while the other stacks of the revision deploy.

// A hold is one reason for an approval, with the stacks that it concerns. They keep their applied releases.
type hold struct {
	why    state.Reason // without the approve command
	stacks []string
	// isAboutInputs is set if the first approval of a source does not cover it. That one comes before any value is stored.
	isAboutInputs bool
}

// stackGuards find the holds of a revision. They are reported in this order.
var stackGuards = []func(a *acceptance) []hold{
	(*acceptance).checkRenames,
	(*acceptance).checkLeftValues,
	(*acceptance).checkUnlisted,
	(*acceptance).checkHiddenData,
	(*acceptance).checkRemovedSeeds,
	(*acceptance).checkEmptyStarts,
	(*acceptance).checkUnknownData,
	(*acceptance).checkSplitData,
	(*acceptance).checkReplacedFiles,
	(*acceptance).checkFormerPaths,
	(*acceptance).checkSecondReplicas,
	(*acceptance).checkCopiedWriters,
	(*acceptance).checkEmptyReplicas,
	(*acceptance).checkMissingInputs,
	(*acceptance).checkGeneratedValues,
	(*acceptance).checkTakenPorts,
	(*acceptance).checkTakenNames,
	(*acceptance).checkDesertedNetworks,
	(*acceptance).checkTrustedProxies,
}

// Limits of the stored reasons. Further ones appear once these are approved.
const (
	maxHoldReasons = 8  // of a stack
	maxListedHolds = 30 // of a revision that waits as a whole
)

// findings collects what a guard finds in one stack.
type findings struct {
	texts  []string //inplace:ok they are collected for one guard
	stacks []string // the stacks that its services come from
}

func (f *findings) add(text, fromStack string) {
	f.texts = append(f.texts, text)
	if fromStack != "" {
		f.stacks = append(f.stacks, fromStack)
	}
}

// holdEach returns a hold for each changed stack in which find finds something. The format has one verb, for the list.
func (a *acceptance) holdEach(id, format string, find func(next *manifest.Stack, found *findings)) (holds []hold) {
	for _, next := range a.changedStacks() {
		found := findings{stacks: []string{next.Name}}
		if find(next, &found); len(found.texts) > 0 {
			holds = append(holds, hold{why: plan.Reasonf(id, format, state.ListSome(slices.Compact(found.texts))), stacks: found.stacks})
		}
	}
	return holds
}

// changedStacks returns the stacks that the guards check: those with a release that was not accepted before. A deployed
// stack is therefore never held, and a suspended or gated one only once.
func (a *acceptance) changedStacks() []*manifest.Stack {
	if a.changed != nil {
		return a.changed
	}
	a.changed = []*manifest.Stack{}
	for i := range a.in.Bundle.Stacks {
		next := &a.in.Bundle.Stacks[i]
		isSkipped := a.in.Unchanged[next.Name] || a.in.Reviews[next.Name].Deny || a.checkStackOwner(next.Name).ID != ""
		if !isSkipped && !a.wasAccepted(next) {
			a.changed = append(a.changed, next)
		}
	}
	return a.changed
}

// wasAccepted reports whether a stack already runs this release or waits with it.
func (a *acceptance) wasAccepted(next *manifest.Stack) bool {
	s := lookup.Stack(a.v, next.Name)
	w := s.Wanted
	return !s.Removing && w.Decision == state.DecisionAccepted && w.Release == manifest.Hash(ReleaseOf(next))
}

// findHolds returns the holds of the revision that nobody has approved.
func (a *acceptance) findHolds() (holds []hold) {
	_, isPreview := state.ParentSource(a.in.Source) // its data is disposable
	if isPreview || a.in.approved || a.in.Unsigned != nil {
		return nil
	}
	for _, check := range stackGuards {
		holds = append(holds, check(a)...)
	}
	a.extendHolds(holds)
	// An approval of the whole revision covers the holds that were listed with it, and none that came earlier or later.
	isAwaitingAcceptance := a.src.Accepted != a.in.Bundle.Revision || len(a.src.Waiting) > 0
	coversNewHolds := a.isApproved() && isAwaitingAcceptance
	listed := 0
	return slices.DeleteFunc(holds, func(h hold) bool {
		if a.needsOwnApproval(h) {
			return a.isHoldApproved(h)
		}
		listed++
		return coversNewHolds && listed <= maxListedHolds
	})
}

// shows reports whether a stack is held for a reason.
func (a *acceptance) shows(stack string, why state.Reason) bool {
	e, _ := a.v.Stacks.Get(stack)
	return e.Value.Wanted.IsHeld() && slices.ContainsFunc(e.Value.Wanted.Reasons, func(shown state.Reason) bool {
		return shown.SameAs(a.adviseApproval(why, stack, e.Value.Wanted.Revision))
	})
}

// needsOwnApproval reports whether only the approval of one of its stacks ends a hold.
func (a *acceptance) needsOwnApproval(h hold) bool {
	return h.isAboutInputs && a.src.Accepted.Commit == "" || a.isShown(h)
}

// isShown reports whether a stack already waits for a hold.
func (a *acceptance) isShown(h hold) bool {
	return slices.ContainsFunc(h.stacks, func(stack string) bool { return a.shows(stack, h.why) })
}

// isHoldApproved reports whether a user has approved one of the stacks while it showed this very reason.
func (a *acceptance) isHoldApproved(h hold) bool {
	return slices.ContainsFunc(h.stacks, func(stack string) bool {
		e := a.v.Stacks.Ref(stack)
		return e != nil && e.Value.IsHoldApproved() && a.shows(stack, h.why)
	})
}

// extendHolds adds to each hold the stacks with which one of its stacks exchanges data. An heir would write beside the
// held stack, and a donor might prune what the held stack is about to use.
func (a *acceptance) extendHolds(holds []hold) {
	if len(holds) == 0 {
		return
	}
	donors := a.findDonors()
	for i := range holds {
		h := &holds[i]
		h.stacks = graph.Reach(h.stacks, func(stack string) []string { return slices.Concat(a.heirs[stack], donors[stack]) })
		slices.Sort(h.stacks)
	}
}

func holdsByStack(holds []hold) map[string][]hold {
	byStack := map[string][]hold{}
	for _, h := range holds {
		for _, stack := range h.stacks {
			if len(byStack[stack]) < maxHoldReasons {
				byStack[stack] = append(byStack[stack], h)
			}
		}
	}
	return byStack
}

// applyHolds blocks what Git wants of a stack, if it is held. While neither the release nor the reasons change, the
// hold keeps its revision, so that later commits leave the advised command valid.
func (a *acceptance) applyHolds(name string, w *state.Wanted) {
	holds := a.holds[name]
	if len(holds) == 0 || w.Decision != state.DecisionAccepted {
		return
	}
	old, _ := a.v.Stacks.Get(name)
	isNew := func(h hold) bool { return !a.shows(name, h.why) }
	if old.Value.Wanted.Release == w.Release && !slices.ContainsFunc(holds, isNew) {
		w.Revision = old.Value.Wanted.Revision
	}
	w.Decision = state.DecisionBlocked
	w.Reasons = nil
	for _, h := range holds {
		w.Reasons = append(w.Reasons, a.adviseApproval(h.why, name, w.Revision))
	}
}

// reportHolds adds a step for each reason that a held stack did not have before.
func (a *acceptance) reportHolds(old, next *state.Stack, cause plan.Cause) {
	for _, why := range next.Wanted.Reasons {
		if !slices.ContainsFunc(old.Wanted.Reasons, why.SameAs) {
			a.addStep(plan.ActWait, cause, next.Name, why)
		}
	}
}

// endApproval removes the approval of a stack's holds, which counts for one acceptance.
func endApproval(s *state.Stack) {
	if s.IsHoldApproved() {
		s.Approved = ""
	}
}

// adviseApproval adds the command that approves a source or a stack.
func (a *acceptance) adviseApproval(why state.Reason, name string, rev manifest.Revision) state.Reason {
	const freePort = "use another port, or remove it from the other stack"
	advice := ifIntended
	switch {
	case why.ID == catalog.PortTakeover && a.v.Nodes.Len() == 1: // on the same node, an approved service cannot start
		return why.Advise(freePort)
	case why.ID == catalog.PortTakeover:
		advice = freePort + "; if each is meant for its own nodes, run `%s`"
	case why.ID == catalog.NetworkTrustedProxies:
		advice = "if the proxy is no task, run `%s`"
	case why.ID == catalog.StackRenamed: // the rename is intended, but rarely the loss
		advice = "to start without it, run `%s`"
	}
	return why.Advise(advice, deployment.ApproveCommand(name, rev))
}
