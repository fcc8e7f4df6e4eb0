package reconcile

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/builds"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/compat"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Relation describes how a source's new tip relates to the accepted commit.
type Relation string

// The relations.
const (
	RelationFirst    Relation = ""         // nothing was accepted before
	RelationSame     Relation = "same"     // the same commit
	RelationForward  Relation = "forward"  // the usual case
	RelationRewind   Relation = "rewind"   // the tip is an ancestor of what was accepted
	RelationDiverged Relation = "diverged" // history was rewritten
	RelationUnknown  Relation = "unknown"  // the commits in between are unavailable; treated like a rewind
)

// Review is the policy result for one stack of a revision, covering both its spec and its plan. A
// removed stack has one if policy evaluated the removal.
type Review struct {
	Deny     bool
	Findings []manifest.Problem
	Policy   string    // hash of the policy
	Until    time.Time // when the result expires
}

// Intake is a rendered and reviewed revision of a source.
type Intake struct {
	Source   string
	Bundle   *manifest.Bundle
	Reviews  map[string]Review // by stack
	Relation Relation
	Now      time.Time     // log time
	Unsigned *state.Reason // the signature is missing or unknown: the revision is Blocked as a whole
	// Platforms lists the platforms of each service's images, by "stack/service". See [state.Spec].
	Platforms map[string][]string
	// Format is the newest log format that every node reads. Zero means the format of this build.
	Format int
	// Unchanged names stacks whose rendering, problems and review equal those already accepted and
	// applied. Accept skips them.
	Unchanged map[string]bool
	// CarriedOver is set if Bundle is a result of [CarryOver], which Accept then does not repeat.
	CarriedOver bool
	// Compared is set if Bundle is a result of [KeepDeployed], which the source then records.
	Compared bool

	approved bool // set for a preview, which assumes approval
}

// Reasons that acceptance gives.
const (
	ReasonFirst     = "source.first"
	ReasonRewind    = "source.rewind"
	ReasonUnsigned  = "source.unsigned"
	ReasonBudget    = "prune.budget"
	ReasonChanges   = "change.budget"
	ReasonRenamed   = "stack.renamed"
	ReasonPolicy    = rollout.ReasonPolicy
	ReasonBadPolicy = "policy.broken"
	ReasonOwned     = "stack.owned"
	ReasonVolume    = "volume.owned"
	ReasonUpgrade   = "stack.upgrade"
)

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

// Accept plans the effect of a revision: which stacks follow it, are blocked, fail, or are removed.
// An unchanged stack causes no write. A broken or denied stack does not delay unrelated stacks.
func Accept(v *state.View, in Intake) Plan {
	src, ok := v.Sources.Get(in.Source)
	if !ok {
		return Plan{}
	}
	if !in.CarriedOver {
		in.Bundle = CarryOver(v, in.Bundle, in.Format)
	}
	in.Bundle = withUnreadableStacks(v, in)
	a := newAcceptance(v, in, src.Value)

	next := src.Value
	next.Seen = in.Bundle.Revision
	next.Problems = a.sourceProblems()
	next.Waiting = a.approvalReasons()
	next.Trouble = nil
	switch broken := a.revisionError(); {
	case len(next.Waiting) > 0:
		a.reportWaits(next.Waiting)
	case broken != nil:
		next.Trouble = broken
		a.reportError(*broken)
	default:
		a.markAccepted(&next)
		a.acceptStacks()
		a.prune()
		a.plan.Items = append(a.plan.Items, a.origins...)
		a.recordSubmoduleStacks()
	}
	if manifest.Hash(state.ForFormat(&next, v.Format)) != manifest.Hash(src.Value) {
		a.plan.Items = append(a.plan.Items, state.Item{state.Put(in.Source, src.Version, next)})
	}
	return a.plan
}

// asApproved is [Accept] for a dry run, which assumes every approval.
func asApproved(v *state.View, in Intake) Plan {
	in.approved = true
	return Accept(v, in)
}

// acceptance is one run of Accept, or of a query that predicts it.
type acceptance struct {
	v        *state.View
	in       Intake
	src      state.Source
	revision *change.Revision
	gone     []string // see prunableStacks
	plan     Plan
	origins  []state.Item // see storeRouteOrigins

	// These are built on first use.
	owners  map[string]volumeOwner // by volume name
	claims  *routes.Claims
	located *data.Locator
}

func newAcceptance(v *state.View, in Intake, src state.Source) *acceptance {
	a := &acceptance{v: v, in: in, src: src}
	a.revision = &change.Revision{View: v, Source: in.Source, Bundle: in.Bundle, Unchanged: in.Unchanged}
	a.gone = a.prunableStacks()
	return a
}

// addStep adds a step about a stack, or about the whole revision if stack is empty.
func (a *acceptance) addStep(action Action, cause Cause, stack string, why state.Reason) {
	a.plan.Steps = append(a.plan.Steps, Step{
		Action: action, Cause: cause, Source: a.in.Source, Stack: stack, Revision: a.in.Bundle.Revision, Reason: why,
	})
}

// sourceProblems returns the problems that no stack of the source can store.
func (a *acceptance) sourceProblems() []manifest.Problem {
	var problems []manifest.Problem
	for _, p := range a.in.Bundle.Problems {
		if p.Stack == "" {
			problems = append(problems, p)
		}
	}
	problems = limitProblems(problems)
	for _, f := range a.in.Bundle.Found {
		if a.in.Unchanged[f.Name] {
			continue
		}
		if why := a.checkStackOwner(f.Name); why.ID != "" {
			problem := manifest.Problem{Severity: manifest.Error, Rule: why.ID, Stack: f.Name, Message: why.Message}
			problems = append(problems, problem)
		}
	}
	return problems
}

// reportWaits adds a step for each reason, unless the source already waits for exactly these.
func (a *acceptance) reportWaits(reasons []state.Reason) {
	if slices.EqualFunc(reasons, a.src.Waiting, state.Reason.SameAs) {
		return
	}
	for _, why := range reasons {
		a.addStep(ActWait, CauseRevision, "", why)
	}
}

func (a *acceptance) reportError(why state.Reason) {
	if isNew := a.src.Trouble == nil || *a.src.Trouble != why; isNew {
		a.addStep(ActFail, CauseRevision, "", why)
	}
}

// markAccepted records in the source that its stacks follow the revision.
func (a *acceptance) markAccepted(src *state.Source) {
	src.Accepted = a.in.Bundle.Revision
	src.PruneVolumes = a.in.Bundle.Settings.PruneVolumes
	if src.Approved != src.Accepted.Commit { // an approval does not cover a later return to that commit
		src.Approved = ""
	}
	if a.in.Compared && a.v.Format >= state.CausesFormat {
		src.Reading = max(src.Reading, compat.Reading)
	}
}

// withUnreadableStacks adds the stacks whose directory exists but cannot be read, such as a
// submodule or a case collision. They are still in Git, so they fail instead of being pruned.
func withUnreadableStacks(v *state.View, in Intake) *manifest.Bundle {
	out := *in.Bundle
	for _, p := range in.Bundle.Problems {
		if !strings.HasPrefix(p.Rule, manifest.RuleTree) {
			continue
		}
		for name, e := range v.Stacks.All() {
			s := e.Value
			elsewhere := s.Dir != p.File && !strings.HasPrefix(s.Dir, p.File+"/")
			if s.Source != in.Source || s.Removing || elsewhere {
				continue
			}
			isFound := slices.ContainsFunc(out.Found, func(f manifest.FoundStack) bool { return f.Name == name })
			if isFound || isEntryRemoved(v, in.Bundle, &s, p) {
				continue
			}
			p.Stack, p.Severity = name, manifest.Error
			out.Found = append(slices.Clip(out.Found), manifest.FoundStack{Name: name, Dir: s.Dir})
			out.Problems = append(slices.Clip(out.Problems), p)
		}
	}
	return &out
}

// revisionError returns the error of a revision that cannot be rendered at all, such as an invalid
// gitops.yaml. Nothing changes then. For a policy source, the previous rules stay in force.
func (a *acceptance) revisionError() *state.Reason {
	for _, p := range a.in.Bundle.Problems {
		if p.Stack == "" && p.Severity == manifest.Error {
			why := &state.Reason{ID: ReasonRender, Message: truncateProblem(p).String()}
			if a.src.Policy {
				why.ID = ReasonBadPolicy
			}
			return why
		}
	}
	return nil
}

// now returns the current log time, never earlier than the last entry.
func (a *acceptance) now() time.Time {
	if a.in.Now.Before(a.v.At) {
		return a.v.At
	}
	return a.in.Now
}

// prunesVolumes reports whether a removed stack's volumes are deleted with it.
func (a *acceptance) prunesVolumes(s state.Stack) bool {
	if s.Applied == nil {
		return false
	}
	rel, _ := a.v.Releases.Get(s.Applied.Release)
	return volumes.ArePruned(rel.Value, a.in.Bundle.Settings.PruneVolumes)
}

// isGated reports whether changes to a stack wait for approval or a sync window.
func (a *acceptance) isGated(s state.Stack) bool {
	rel, _ := a.v.Releases.Get(s.Applied.Release)
	return rel.Value.Stack.Gated()
}

func (a *acceptance) isPruneOff(s state.Stack) bool {
	if off := a.in.Bundle.Settings.PruneOff; off || s.Applied == nil {
		return off
	}
	r, _ := a.v.Releases.Get(s.Applied.Release)
	return r.Value.Stack.PruneOff
}

// acceptStacks processes each changed stack of the revision.
func (a *acceptance) acceptStacks() {
	problems := map[string][]manifest.Problem{}
	for _, p := range a.in.Bundle.Problems {
		if p.Stack != "" && !a.in.Unchanged[p.Stack] {
			problems[p.Stack] = append(problems[p.Stack], p)
		}
	}
	judged := map[string]bool{} // the revision may give several directories one name
	for _, f := range a.in.Bundle.Found {
		if !a.in.Unchanged[f.Name] && !judged[f.Name] {
			judged[f.Name] = true
			a.acceptStack(f, a.revision.Rendered(f.Name), problems[f.Name])
		}
	}
}

// checkStackOwner returns a reason if the stack name belongs to another source.
func (a *acceptance) checkStackOwner(name string) state.Reason {
	e, ok := a.v.Stacks.Get(name)
	if !ok || e.Value.Source == a.in.Source || e.Value.Removing {
		return state.Reason{}
	}
	return plan.Reasonf(ReasonOwned, "stack %s belongs to source %s: rename one of the two stacks", name, e.Value.Source)
}

// acceptStack plans the effect of the revision on one stack. spec is nil if it does not render.
func (a *acceptance) acceptStack(f manifest.FoundStack, spec *manifest.Stack, problems []manifest.Problem) {
	if why := a.checkStackOwner(f.Name); why.ID != "" {
		a.addStep(ActBlock, CauseRevision, f.Name, why)
		return
	}
	entry, isKnown := a.v.Stacks.Get(f.Name)
	old := &entry.Value
	next := a.listedStack(*old, f)
	release := a.evaluate(old, &next.Wanted, spec, problems)
	frozen, isGated := a.findDelay(old, &next, spec)
	if frozen == nil && next.Wanted.Decision == state.DecisionAccepted {
		next.AsRendered = compat.IsAsRendered(a.v, old, next.Wanted.Release, spec, problems)
	}

	isUpToDate := deployment.IsUpToDate(*old, next.Wanted)
	isWaiting := frozen != nil || isGated && a.v.Releases.Has(next.Wanted.Release)
	wasListed := isKnown && !old.Removing && !old.Unlisted
	isUnchanged := wasListed && old.Dir == next.Dir && sameWanted(old.Wanted, next.Wanted)
	if isUnchanged && (isWaiting || isUpToDate) {
		if next.AsRendered != old.AsRendered {
			old.AsRendered = true
			a.plan.Items = append(a.plan.Items, state.Item{state.Put(f.Name, entry.Version, *old)})
		}
		return
	}

	var item state.Item
	wasAccepted := old.Wanted.Revision == next.Wanted.Revision && old.Wanted.Decision == state.DecisionAccepted
	switch {
	case next.Wanted.Decision == state.DecisionFailed:
		a.addStep(ActFail, CauseRevision, f.Name, next.Wanted.Reasons[0])
	case next.Wanted.Decision == state.DecisionBlocked:
		a.addStep(ActBlock, CauseRevision, f.Name, next.Wanted.Reasons[0])
	case frozen != nil:
		a.addStep(ActWait, CauseRevision, f.Name, *frozen)
	case isGated: // Decide applies it when the gate opens
		item = a.storeRelease(release, spec)
	case isUpToDate && wasAccepted && !old.Removing: // only the findings have changed
	default:
		if !isUpToDate || old.Removing { // a stack that was being removed starts over
			item = append(a.storeRelease(release, spec), deployment.RestartRelocated(a.v, &next, release, a.now())...)
			deployment.Follow(&next, state.Applied{Revision: next.Wanted.Revision, Release: next.Wanted.Release}, a.now())
		}
		what := cmp.Or(next.Wanted.Trigger.String(), next.Wanted.Revision.String())
		a.addStep(ActAccept, CauseRevision, f.Name, plan.Reasonf(ReasonRevision, "deploying %s", what))
	}
	a.plan.Items = append(a.plan.Items, append(item, state.Put(f.Name, entry.Version, next)))
}

// listedStack returns the record of a stack that the revision contains.
func (a *acceptance) listedStack(s state.Stack, f manifest.FoundStack) state.Stack {
	s.Name = f.Name
	s.Source = a.in.Source
	s.Dir = f.Dir
	s.Removing = false
	s.WithVolumes = false
	s.Unlisted = false
	s.Successors = nil
	return s
}

// evaluate sets what Git wants of a stack, and whether that is accepted, blocked or failed. It returns the release.
func (a *acceptance) evaluate(
	old *state.Stack, w *state.Wanted, spec *manifest.Stack, problems []manifest.Problem,
) state.Release {
	*w = state.Wanted{Revision: a.in.Bundle.Revision, Problems: limitProblems(problems), Decision: state.DecisionAccepted}
	if spec == nil {
		w.Decision = state.DecisionFailed
		w.Reasons = []state.Reason{{ID: ReasonRender, Message: firstError(problems)}}
		w.Problems = compat.WithDeferralNotices(w.Problems, old.Wanted.Problems)
		return state.Release{}
	}
	release := releaseOf(spec)
	w.Release = manifest.Hash(release)
	w.Trigger = a.triggerOf(old, spec, w.Release)
	a.recordPlatforms(release, spec)
	review := a.in.Reviews[spec.Name]
	review.applyTo(w)
	blocker := cmp.Or(
		a.checkFormat(spec),
		a.checkVolumeOwners(spec),
		a.checkPluginOptions(spec),
		a.checkFailedValue(old, spec, *w),
	)
	if blocker != nil && !review.Deny {
		w.Decision = state.DecisionBlocked
		w.Reasons = []state.Reason{*blocker}
	}
	a.claimRoutes(spec, w)
	return release
}

// findDelay ends the pins and waits of next that the revision makes obsolete. It returns why the stack does not follow
// Git, or else whether Decide has to apply the release when its gate opens.
func (a *acceptance) findDelay(old, next *state.Stack, spec *manifest.Stack) (frozen *state.Reason, isGated bool) {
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

	frozen = freezeReason(*next, spec)
	isSuspendedInGit := frozen != nil && frozen.ID == ReasonSuspended && old.Suspended == nil
	if isSuspendedInGit && next.Wanted.Decision == state.DecisionAccepted {
		next.Wanted.Reasons = []state.Reason{*frozen} // status reads the suspension from here
	}
	if a.in.approved {
		return frozen, false
	}
	if endsRollback && deployment.IsReturning(old) { // the gate opens when the stable release is back
		next.Pinned = old.Pinned
		return frozen, frozen == nil
	}
	hasGate := spec != nil && (spec.Gated() || spec.HasBuilds() || deployment.AwaitsFailureHook(old))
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
		w.Reasons = append(w.Reasons, state.Reason{ID: ReasonPolicy, Message: p.String()})
	}
}

// freezeReason returns why a stack does not follow Git: it is pinned or suspended.
func freezeReason(old state.Stack, spec *manifest.Stack) *state.Reason {
	switch {
	case old.Pinned != nil:
		return old.Pinned
	case old.Suspended != nil:
		return old.Suspended
	case spec != nil && spec.Suspended:
		return &state.Reason{ID: ReasonSuspended, Message: "suspended in Git (suspend: true)"}
	}
	return nil
}

func sameWanted(a, b state.Wanted) bool {
	a.Revision, b.Revision = manifest.Revision{}, manifest.Revision{}
	if !slices.EqualFunc(a.Reasons, b.Reasons, state.Reason.SameAs) {
		return false
	}
	a.Reasons = b.Reasons
	return manifest.Hash(a) == manifest.Hash(b)
}

func firstError(ps []manifest.Problem) string {
	for _, p := range ps {
		if p.Severity == manifest.Error {
			return truncateProblem(p).String()
		}
	}
	return "the stack failed to render"
}
