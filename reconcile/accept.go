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
	a.version = src.Version
	a.run()
	return a.plan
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

// acceptance is one run of Accept, or of the queries that predict it.
type acceptance struct {
	v        *state.View
	in       Intake
	revision *change.Revision
	src      state.Source
	version  uint64
	plan     Plan
	origins  []state.Item // see storeRouteOrigins

	// These are built on first use.
	owners  map[string]volumeOwner // by volume name
	claims  *routes.Claims
	located *data.Locator
}

func newAcceptance(v *state.View, in Intake, src state.Source) *acceptance {
	revision := &change.Revision{View: v, Source: in.Source, Bundle: in.Bundle, Unchanged: in.Unchanged}
	return &acceptance{v: v, in: in, revision: revision, src: src}
}

func (a *acceptance) run() {
	rev := a.in.Bundle.Revision
	next := a.src
	next.Seen, next.Waiting, next.Trouble = rev, nil, nil
	var global []manifest.Problem
	for _, p := range a.in.Bundle.Problems {
		if p.Stack == "" {
			global = append(global, p)
		}
	}
	next.Problems = limitProblems(global)
	for _, f := range a.in.Bundle.Found {
		if a.in.Unchanged[f.Name] {
			continue
		}
		if why := a.checkStackOwner(f.Name); why.ID != "" {
			next.Problems = append(next.Problems, manifest.Problem{
				Severity: manifest.Error,
				Rule:     why.ID,
				Stack:    f.Name,
				Message:  why.Message,
			})
		}
	}
	gone := a.prunableStacks()
	next.Waiting = a.approvalReasons(gone)
	switch broken := a.revisionError(); {
	case broken != nil && len(next.Waiting) == 0:
		next.Trouble = broken
		if a.src.Trouble == nil || *a.src.Trouble != *broken {
			a.plan.Steps = append(a.plan.Steps, Step{
				Action:   ActFail,
				Cause:    CauseRevision,
				Source:   a.in.Source,
				Revision: rev,
				Reason:   *broken,
			})
		}
	case len(next.Waiting) == 0:
		next.Accepted, next.PruneVolumes = rev, a.in.Bundle.Settings.PruneVolumes
		if next.Approved != rev.Commit { // an approval does not cover a later return to that commit
			next.Approved = ""
		}
		if a.in.Compared && a.v.Format >= state.CausesFormat {
			next.Reading = max(next.Reading, compat.Reading)
		}
		a.acceptStacks()
		a.prune(gone)
		a.plan.Items = append(a.plan.Items, a.origins...)
		a.recordSubmoduleStacks()
	case !slices.EqualFunc(next.Waiting, a.src.Waiting, state.Reason.SameAs):
		for _, why := range next.Waiting {
			a.plan.Steps = append(a.plan.Steps, Step{
				Action:   ActWait,
				Cause:    CauseRevision,
				Source:   a.in.Source,
				Revision: rev,
				Reason:   why,
			})
		}
	}
	if manifest.Hash(state.ForFormat(&next, a.v.Format)) != manifest.Hash(a.src) {
		a.plan.Items = append(a.plan.Items, state.Item{state.Put(a.in.Source, a.version, next)})
	}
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

// acceptStack plans the effect of the revision on one stack.
func (a *acceptance) acceptStack(f manifest.FoundStack, spec *manifest.Stack, problems []manifest.Problem) {
	entry, known := a.v.Stacks.Get(f.Name)
	old := entry.Value
	rev := a.in.Bundle.Revision
	if why := a.checkStackOwner(f.Name); why.ID != "" {
		a.plan.Steps = append(a.plan.Steps, Step{
			Action:   ActBlock,
			Cause:    CauseRevision,
			Source:   a.in.Source,
			Stack:    f.Name,
			Revision: rev,
			Reason:   why,
		})
		return
	}
	next := old
	next.Name, next.Source, next.Dir, next.Removing, next.WithVolumes = f.Name, a.in.Source, f.Dir, false, false
	next.Unlisted, next.Successors = false, nil
	next.Wanted = state.Wanted{Revision: rev, Problems: limitProblems(problems), Decision: state.DecisionAccepted}
	review := a.in.Reviews[f.Name]
	var release state.Release
	switch {
	case spec == nil:
		next.Wanted.Decision = state.DecisionFailed
		next.Wanted.Reasons = []state.Reason{{ID: ReasonRender, Message: firstError(problems)}}
		next.Wanted.Problems = WithDeferralNotices(next.Wanted.Problems, old.Wanted.Problems)
	default:
		release = releaseOf(spec)
		next.Wanted.Release = manifest.Hash(release)
		next.Wanted.Trigger = a.triggerOf(&old, spec, next.Wanted.Release)
		a.recordPlatforms(release, spec)
		review.applyTo(&next.Wanted)
		why := cmp.Or(a.checkFormat(spec), a.checkVolumeOwners(spec), a.checkPluginOptions(spec),
			a.checkFailedValue(&old, spec, next.Wanted))
		if why != nil && !review.Deny {
			next.Wanted.Decision, next.Wanted.Reasons = state.DecisionBlocked, []state.Reason{*why}
		}
		a.claimRoutes(spec, &next.Wanted)
	}
	endsRevert := deployment.HasChangedSinceRevert(&next) ||
		deployment.WentBack(old) && !deployment.HasRevertEntry(&old) && next.Wanted.Release != old.Wanted.Release
	if endsRevert {
		next.Pinned = nil
	}
	// PlanBuilds takes these reasons as proof that the wanted release is approved.
	if (builds.IsBuilding(&old) || builds.IsBlocked(&old)) && next.Wanted.Release != old.Wanted.Release {
		next.Waits = nil
	}
	held := freezeReason(next, spec)
	needsGate := spec != nil && (spec.Gated() || spec.HasBuilds() || deployment.AwaitsFailureHook(&old)) && !a.in.approved
	gated := held == nil && needsGate && !deployment.IsUpToDate(old, next.Wanted)
	if endsRevert && deployment.IsReturning(&old) && !a.in.approved { // passGate continues when the stable release is back
		next.Pinned = old.Pinned
		gated = held == nil
	}
	byGit := held != nil && held.ID == ReasonSuspended && old.Suspended == nil
	if byGit && next.Wanted.Decision == state.DecisionAccepted {
		next.Wanted.Reasons = []state.Reason{*held} // status reads the suspension from here
	}
	wasListed := known && !old.Removing && !old.Unlisted
	unchanged := wasListed && old.Dir == next.Dir && sameWanted(old.Wanted, next.Wanted)
	waiting := held != nil || (gated && a.v.Releases.Has(next.Wanted.Release))
	if held == nil && next.Wanted.Decision == state.DecisionAccepted {
		next.AsRendered = compat.IsAsRendered(a.v, &old, next.Wanted.Release, spec, problems)
	}
	if unchanged && (waiting || deployment.IsUpToDate(old, next.Wanted)) {
		if next.AsRendered != old.AsRendered {
			old.AsRendered = true
			a.plan.Items = append(a.plan.Items, state.Item{state.Put(f.Name, entry.Version, old)})
		}
		return
	}
	step := Step{Cause: CauseRevision, Source: a.in.Source, Stack: f.Name, Revision: rev}
	var item state.Item
	acceptedBefore := old.Wanted.Revision == rev && old.Wanted.Decision == state.DecisionAccepted && !old.Removing
	switch {
	case next.Wanted.Decision == state.DecisionFailed:
		step.Action, step.Reason = ActFail, next.Wanted.Reasons[0]
	case next.Wanted.Decision == state.DecisionBlocked:
		step.Action, step.Reason = ActBlock, next.Wanted.Reasons[0]
	case held != nil:
		step.Action, step.Reason = ActWait, *held
	case gated: // Decide applies it when the gate opens
		item = a.storeRelease(release, spec)
	case known && deployment.IsUpToDate(old, next.Wanted) && acceptedBefore:
		// Only the findings changed, so the stack is not accepted a second time.
	default:
		// a stack that was being removed starts over
		if next.Applied == nil || next.Applied.Release != next.Wanted.Release || old.Removing {
			item = append(a.storeRelease(release, spec), deployment.RestartRelocated(a.v, &next, release, a.now())...)
			deployment.Follow(&next, state.Applied{Revision: a.in.Bundle.Revision, Release: next.Wanted.Release}, a.now())
		}
		step.Action, step.Reason = ActAccept, plan.Reasonf(ReasonRevision, "deploying %s", cmp.Or(next.Wanted.Trigger.String(), rev.String()))
	}
	item = append(item, state.Put(f.Name, entry.Version, next))
	a.plan.Items = append(a.plan.Items, item)
	if step.Action != "" {
		a.plan.Steps = append(a.plan.Steps, step)
	}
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
