// Package accept decides what a rendered and reviewed revision does to the stacks of its source. It only stores
// releases and marks stacks; package reconcile then changes the tasks.
//
// [Revision] lists the steps. guards.go has what holds a whole revision for approval, hold.go what holds only the stacks
// concerned, stack.go what blocks or delays one stack, and removal.go what happens to the stacks that the revision
// lacks.
package accept

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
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
	// CarriedOver is set if Bundle is a result of [CarryOver], which Accept and previews then do not repeat.
	CarriedOver bool
	// Compared is set if Bundle is a result of [compat.KeepDeployed], which the source then records.
	Compared bool
	// IsRepeat is set if Git was not contacted for Bundle, so that an error of the last fetch remains.
	IsRepeat bool
	// MountedFiles returns the text files of a mount from the repository, by their paths in the container. Without it,
	// only variables and commands show which names a service calls.
	MountedFiles func(m manifest.Mount) map[string]string
	// ChangedFiles returns the files that a mount's next version adds or changes, by their paths from the stack's
	// directory. Without it, or after an error, any file may have changed.
	ChangedFiles func(was, next manifest.Mount) ([]string, error)
	// Mounts has the findings of the nodes in more detail. Either field is enough to accept a change.
	Mounts map[data.MountChange]data.MountFinding
	// LookAtHosts fills in the findings on which the placements of a preview depend. It may be nil.
	LookAtHosts func(state.HostLook) state.HostLook

	approved bool // set for a preview, which assumes approval
}

// Revision plans the effect of a revision: which stacks follow it, are blocked, fail, or are removed.
// An unchanged stack causes no write. A broken or denied stack does not delay unrelated stacks.
func Revision(v *state.View, in Intake) plan.Plan {
	src, ok := v.Sources.Get(in.Source)
	if !ok {
		return plan.Plan{}
	}
	if in.CarriedOver {
		in.Bundle = withDigests(v, in.Bundle) // a refresh may have come in between
	} else {
		in.Bundle = CarryOver(v, in.Bundle)
	}
	in.Bundle = withUnreadableStacks(v, in)
	a := newAcceptance(v, in, src.Value)

	next := src.Value
	next.Seen = in.Bundle.Revision
	next.Problems = a.sourceProblems()
	next.Waiting, a.holds = a.approvals()
	if isUnfetched := in.IsRepeat && next.Trouble != nil && next.Trouble.ID == catalog.SourceFetch; !isUnfetched {
		next.Trouble = nil
	}
	next.LostNames = nil
	switch broken := a.revisionError(); {
	case len(next.Waiting) > 0:
		a.reportWaits(next.Waiting)
	case broken != nil:
		next.Trouble = broken
		a.reportError(*broken)
	default:
		a.markAccepted(&next)
		a.storeSettings()
		a.findTies()
		a.followEjections()
		a.acceptStacks()
		a.prune()
		a.retryRestOfCommit()
		a.retryBehindProxies()
		a.tieOtherStacks()
		a.plan.Items = append(a.plan.Items, a.origins...)
		a.recordSubmoduleStacks()
		if e, isRebuilt := state.Rebuilt.Get(v, in.Source); isRebuilt {
			a.plan.Items = append(a.plan.Items, state.Item{state.Rebuilt.Delete(in.Source, e.Version)})
		}
	}
	if manifest.Hash(state.ForFormat(&next, v.Format)) != manifest.Hash(src.Value) {
		a.plan.Items = append(a.plan.Items, state.Item{state.Put(in.Source, src.Version, next)})
	}
	return a.plan
}

// AsApproved is [Revision] for a dry run, which assumes every approval.
func AsApproved(v *state.View, in Intake) plan.Plan {
	in.approved = true
	return Revision(v, in)
}

// acceptance is one run of Accept, or of a query that predicts it.
type acceptance struct {
	v        *state.View
	in       Intake
	src      state.Source
	revision *change.Revision
	problems map[string][]manifest.Problem // by stack; those of the whole revision are under ""
	gone     []string                      // see prunableStacks
	holds    map[string][]hold             // by stack
	heirs    map[string][]string           // by stack, the others that take over data from it; see checkCopiedWriters
	locator  *data.Locator
	plan     plan.Plan
	origins  []state.Item           // see storeRouteOrigins
	ties     map[string]*state.Ties // those that no stack has got yet

	// These are built on first use.
	owners  map[string]volumeOwner // by volume name
	changed []*manifest.Stack
	renames []hold
	found   map[string]manifest.FoundStack // by stack
	claims  *routes.Claims
}

func newAcceptance(v *state.View, in Intake, src state.Source) *acceptance {
	a := &acceptance{v: v, in: in, src: src, problems: map[string][]manifest.Problem{}}
	for _, p := range in.Bundle.Problems {
		a.problems[p.Stack] = append(a.problems[p.Stack], p)
	}
	a.revision = &change.Revision{View: v, Source: in.Source, Bundle: in.Bundle, Unchanged: in.Unchanged}
	a.locator = data.NewLocator(v, nodes.NewCache(v), nil)
	a.gone = a.prunableStacks()
	return a
}

// addStep adds a step about a stack, or about the whole revision if stack is empty.
func (a *acceptance) addStep(action plan.Action, cause plan.Cause, stack string, why state.Reason) {
	a.plan.Steps = append(a.plan.Steps, plan.Step{
		Action: action, Cause: cause, Source: a.in.Source, Stack: stack, Revision: a.in.Bundle.Revision, Reason: why,
	})
}

// sourceProblems returns the problems that no stack of the source can store.
func (a *acceptance) sourceProblems() []manifest.Problem {
	problems := limitProblems(a.problems[""])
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
		a.addStep(plan.ActWait, plan.CauseRevision, "", why)
	}
}

func (a *acceptance) reportError(why state.Reason) {
	if isNew := a.src.Trouble == nil || *a.src.Trouble != why; isNew {
		a.addStep(plan.ActFail, plan.CauseRevision, "", why)
	}
}

// markAccepted records in the source that its stacks follow the revision.
func (a *acceptance) markAccepted(src *state.Source) {
	src.Accepted = a.in.Bundle.Revision
	src.PruneVolumes = a.in.Bundle.Settings.PruneVolumes
	if src.Omitted.Flags(src.Accepted.Ref) != "" { // a late poll of the former branch ends no hold
		src.Omitted = state.OmittedSettings{}
	}
	if src.Approved != src.Accepted.Commit { // an approval does not cover a later return to that commit
		src.Approved = ""
	}
	if a.in.Compared {
		src.Reading = max(src.Reading, compat.Reading)
	}
}

// revisionError returns the error of a revision that cannot be rendered at all, such as an invalid
// gitops.yaml. Nothing changes then. For a policy source, the previous rules stay in force.
func (a *acceptance) revisionError() *state.Reason {
	for _, p := range a.problems[""] {
		if p.Severity == manifest.Error {
			why := &state.Reason{ID: catalog.RenderFailed, Message: truncateProblem(p).String()}
			if a.src.Policy {
				why.ID = catalog.PolicyBroken
			}
			return why
		}
	}
	return nil
}

// now returns the current log time, never earlier than the last entry.
func (a *acceptance) now() time.Time {
	return plan.Later(a.in.Now, a.v.At)
}
