package accept

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// acceptStacks processes each changed stack of the revision.
func (a *acceptance) acceptStacks() {
	judged := map[string]bool{} // the revision may give several directories one name
	for _, f := range a.in.Bundle.Found {
		if !a.in.Unchanged[f.Name] && !judged[f.Name] {
			judged[f.Name] = true
			a.acceptStack(f, a.revision.Rendered(f.Name), a.problems[f.Name])
		}
	}
}

// checkStackOwner returns a reason if the stack name belongs to another source.
func (a *acceptance) checkStackOwner(name string) state.Reason {
	e, ok := a.v.Stacks.Get(name)
	if !ok || e.Value.Source == a.in.Source || e.Value.Removing {
		return state.Reason{}
	}
	return plan.Reasonf(catalog.StackOwned, "stack %s belongs to source %s: rename one of the two stacks", name, e.Value.Source)
}

// acceptStack plans the effect of the revision on one stack. spec is nil if it does not render.
func (a *acceptance) acceptStack(f manifest.FoundStack, spec *manifest.Stack, problems []manifest.Problem) {
	if why := a.checkStackOwner(f.Name); why.ID != "" {
		a.addStep(plan.ActBlock, plan.CauseRevision, f.Name, why)
		return
	}
	entry, isKnown := a.v.Stacks.Get(f.Name)
	old := &entry.Value
	next := a.listedStack(*old, f)
	release := a.evaluate(old, &next.Wanted, spec, problems)
	a.keepApproval(old, &next, spec)
	images.Remember(a.v, &next)
	frozen, isGated := a.findDelay(old, &next, spec, &release)
	if frozen == nil && next.Wanted.Decision == state.DecisionAccepted {
		next.AsRendered = compat.IsAsRendered(old, next.Wanted.Release, spec, problems)
		isChanged := next.Wanted.Release != old.Wanted.Release || old.Wanted.Decision != state.DecisionAccepted
		isNew := old.Applied == nil || isChanged && next.Wanted.Release != old.Applied.Release
		next.SparesUnhealthy = old.SparesUnhealthy || isNew
	}

	if next.Wanted.Decision == state.DecisionAccepted {
		next.Lacks = a.missingInputs(spec)
	}
	if next.Wanted.Decision == state.DecisionAccepted && a.recordsProxyLists() {
		next.ProxyLists, _ = a.findProxyLists(spec)
	}
	isUpToDate := deployment.IsUpToDate(*old, next.Wanted)
	isWaiting := frozen != nil || isGated && a.v.Releases.Has(next.Wanted.Release)
	wasListed := isKnown && !old.Removing && !old.Unlisted
	isUnchanged := wasListed && old.Dir == next.Dir && old.Node == next.Node && sameWanted(old.Wanted, next.Wanted)
	if isUnchanged && (isWaiting || isUpToDate) {
		hasOtherLists := manifest.Hash(next.ProxyLists) != manifest.Hash(old.ProxyLists)
		if next.AsRendered != old.AsRendered || !slices.Equal(next.Lacks, old.Lacks) || hasOtherLists {
			old.ProxyLists = next.ProxyLists
			old.AsRendered = old.AsRendered || next.AsRendered
			old.Lacks = next.Lacks
			a.plan.Items = append(a.plan.Items, state.Item{state.Put(f.Name, entry.Version, *old)})
		}
		return
	}

	a.tie(old, &next)
	var item state.Item
	wasAccepted := old.Wanted.Revision == next.Wanted.Revision && old.Wanted.Decision == state.DecisionAccepted
	switch {
	case next.Wanted.Decision == state.DecisionFailed:
		a.addStep(plan.ActFail, plan.CauseRevision, f.Name, next.Wanted.Reasons[0])
	case next.Wanted.IsHeld():
		a.reportHolds(old, &next, plan.CauseRevision)
	case next.Wanted.Decision == state.DecisionBlocked:
		a.addStep(plan.ActBlock, plan.CauseRevision, f.Name, next.Wanted.Reasons[0])
	case frozen != nil:
		a.addStep(plan.ActWait, plan.CauseRevision, f.Name, *frozen)
	case isGated: // Decide applies it when the gate opens
		item = a.storeRelease(release, spec)
	case isUpToDate && wasAccepted && !old.Removing: // only the findings have changed
	default:
		if !isUpToDate || old.Removing || a.hasGivenWay(old) { // a stack that was being removed starts over
			item = append(a.storeRelease(release, spec), deployment.RestartRelocated(a.v, &next, release, a.now())...)
			deployment.Follow(&next, state.Applied{Revision: next.Wanted.Revision, Release: next.Wanted.Release}, a.now())
		}
		what := cmp.Or(next.Wanted.Trigger.String(), next.Wanted.Revision.String())
		a.addStep(plan.ActAccept, plan.CauseRevision, f.Name, plan.Reasonf(catalog.ReasonRevision, "deploying %s", what))
	}
	a.plan.Items = append(a.plan.Items, append(item, state.Put(f.Name, entry.Version, next)))
}

// hasGivenWay reports whether a stack that has left Git is kept, but a service of it was stopped for its successor.
// A later commit that is held may have brought the stack back.
func (a *acceptance) hasGivenWay(s *state.Stack) bool {
	if !s.Wanted.Removal() && !s.Wanted.IsHeld() {
		return false
	}
	for key, e := range a.v.Services.Below(s.Name + "/") {
		spec := a.v.ServiceSpec(e.Value.Target)
		running := 0
		for _, t := range a.v.TasksOf(key) {
			if t.Value.Desired == state.DesiredRun {
				running++
			}
		}
		if !spec.Job() && running < e.Value.Replicas(spec) {
			return true
		}
	}
	return false
}

// listedStack returns the record of a stack that the revision contains.
func (a *acceptance) listedStack(s state.Stack, f manifest.FoundStack) state.Stack {
	endApproval(&s)
	s.Name = f.Name
	s.Source = a.in.Source
	s.Dir = f.Dir
	s.Node = f.Node
	s.Removing = false
	s.WithVolumes = false
	if change.IsKept(&s) {
		s.Waits = nil
	}
	s.Unlisted = false
	s.Successors = nil
	return s
}

// evaluate sets what Git wants of a stack, and whether that is accepted, blocked or failed. It returns the release.
func (a *acceptance) evaluate(
	old *state.Stack, w *state.Wanted, spec *manifest.Stack, problems []manifest.Problem,
) state.Release {
	problems = append(a.findInvalidRules(spec), problems...) // first, because only some are stored
	*w = state.Wanted{Revision: a.in.Bundle.Revision, Problems: limitProblems(problems), Decision: state.DecisionAccepted}
	if spec == nil {
		w.Decision = state.DecisionFailed
		w.Reasons = []state.Reason{{ID: catalog.RenderFailed, Message: firstError(problems)}}
		w.Problems = compat.WithDeferralNotices(w.Problems, old.Wanted.Problems)
		return state.Release{}
	}
	release := ReleaseOf(spec)
	w.Release = manifest.Hash(release)
	w.Trigger = a.triggerOf(old, spec, w.Release)
	a.recordPlatforms(release, spec)
	review := a.in.Reviews[spec.Name]
	review.applyTo(w)
	if blocker := a.findBlocker(old, spec, *w); blocker != nil && !review.Deny {
		w.Decision = state.DecisionBlocked
		w.Reasons = []state.Reason{*blocker}
	}
	a.claimRoutes(spec, w)
	a.applyHolds(spec.Name, w)
	return release
}

// findInvalidRules returns the warnings about the proxy rules of a stack, which may be nil.
func (a *acceptance) findInvalidRules(spec *manifest.Stack) (warnings []manifest.Problem) {
	for i := 0; spec != nil && i < len(spec.Services); i++ {
		warnings = append(warnings, discovery.Warnings(spec, &spec.Services[i], a.in.MountedFiles)...)
	}
	return warnings[:min(len(warnings), maxProblems/4)]
}

// findBlocker returns why a stack cannot be deployed even with an approval, or nil.
func (a *acceptance) findBlocker(old *state.Stack, spec *manifest.Stack, w state.Wanted) *state.Reason {
	return cmp.Or(
		a.checkFormat(spec),
		a.checkListedNode(spec),
		a.checkVolumeOwners(spec),
		a.checkPluginOptions(spec),
		a.checkFailedValue(old, spec, w),
		a.checkLostBackends(old, spec),
	)
}

// findDelay ends the pins and waits of next that the revision makes obsolete. It returns why the stack does not follow
// Git, or else whether Decide has to apply the release when its gate opens.
func (a *acceptance) findDelay(
	old, next *state.Stack, spec *manifest.Stack, release *state.Release,
) (frozen *state.Reason, isGated bool) {
	isNewRelease := next.Wanted.Release != old.Wanted.Release
	isOlderRollback := deployment.WentBack(*old) && !deployment.HasRevertEntry(old)
	endsRollback := deployment.HasChangedSinceRevert(next) || isOlderRollback && isNewRelease
	if endsRollback {
		next.Pinned = nil
	}
	// Package builds takes these reasons as proof that the wanted release is approved.
	if awaitsBuild := builds.IsBuilding(old) || builds.IsBlocked(old); awaitsBuild && isNewRelease {
		next.Waits = nil
	}

	frozen = deployment.FreezeReason(*next, spec)
	isSuspendedInGit := frozen != nil && frozen.ID == catalog.StackSuspended && old.Suspended == nil
	if isSuspendedInGit && next.Wanted.Decision == state.DecisionAccepted {
		next.Wanted.Reasons = []state.Reason{*frozen} // status reads the suspension from here
	}
	awaitsNode := deployment.AwaitedNode(a.v, &release.Stack) != nil
	if a.in.approved {
		return frozen, frozen == nil && awaitsNode && !deployment.IsUpToDate(*old, next.Wanted)
	}
	if endsRollback && deployment.IsReturning(old) { // the gate opens when the stable release is back
		next.Pinned = old.Pinned
		return frozen, frozen == nil
	}
	isGuarded := deployment.GateOf(a.v, old, release).Gated()
	hasGate := spec != nil && (isGuarded || awaitsNode || spec.HasBuilds() || deployment.AwaitsFailureHook(old))
	return frozen, frozen == nil && hasGate && !deployment.IsUpToDate(*old, next.Wanted)
}

// applyTo records the review in the stack's wanted state.
func (r Review) applyTo(w *state.Wanted) {
	w.Verdict = state.Verdict{Policy: r.Policy, Deny: r.Deny, Until: r.Until}
	w.Problems = append(slices.Clone(w.Problems), limitProblems(r.Findings)...)
	if !r.Deny {
		return
	}
	w.Decision = state.DecisionBlocked
	errs := slices.DeleteFunc(slices.Clone(r.Findings), func(p manifest.Problem) bool {
		return p.Severity != manifest.Error
	})
	for _, p := range limitProblems(errs) { // filtered first, so that notices cannot crowd errors out
		w.Reasons = append(w.Reasons, state.Reason{ID: catalog.PolicyDenied, Message: p.String()})
	}
}

func sameWanted(a, b state.Wanted) bool {
	a.Revision, b.Revision = manifest.Revision{}, manifest.Revision{}
	if !slices.EqualFunc(a.Reasons, b.Reasons, state.Reason.SameAs) {
		return false
	}
	a.Reasons = b.Reasons
	return manifest.Hash(a) == manifest.Hash(b)
}

// Limits on stored problems keep log entries small, whatever a repository contains.
const (
	maxProblems     = 50
	maxProblemBytes = 32 << 10 // in total
	maxMessage      = 2000     // bytes per message
)

// truncateProblem limits the fields of a problem that hold user input.
func truncateProblem(p manifest.Problem) manifest.Problem {
	for _, text := range []*string{&p.Message, &p.Service} {
		if len(*text) > maxMessage {
			*text = strings.ToValidUTF8((*text)[:maxMessage], "") + "…"
		}
	}
	return p
}

// limitProblems returns the leading problems that fit the storage limits.
func limitProblems(all []manifest.Problem) []manifest.Problem {
	var out []manifest.Problem
	size := 0
	for _, p := range all[:min(len(all), maxProblems)] {
		p = truncateProblem(p)
		if !strings.Contains(p.Rule, "/") { // only admission needs it, except that explain prints the path of a finding
			p.Subject = ""
		}
		if size += len(manifest.Canonical(p)); size > maxProblemBytes && len(out) > 0 {
			break
		}
		out = append(out, p)
	}
	return out
}

func firstError(ps []manifest.Problem) string {
	for _, p := range ps {
		if p.Severity == manifest.Error {
			return truncateProblem(p).String()
		}
	}
	return "the stack failed to render"
}
