// Package ties says what follows for a deployment from the state of the stacks that it is tied to; see [state.Ties].
//
// Tied stacks roll out at the same time, and each then reports that it is ready. What a stack gives up goes once all
// are ready. If one side of a handover fails, the other side rolls back or keeps what it has. Both continue by
// themselves when that stack is deployed again. Any other failure in its commit holds a removal.
package ties

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/graph"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// standing is how far a stack is with the version that Git wants.
type standing int

const (
	landed   standing = iota // nothing takes its version back any more
	ready                    // it waits only for other stacks
	rolling                  // it is being deployed
	arriving                 // it is about to be
	stopped                  // it has stalled, or rolled back, because of another stack

	// These need an operator or a commit.
	held   // its version may not be applied
	stuck  // it has begun, and cannot finish
	failed // its version does not work
)

// Verdict is what the ties of a stack allow.
type Verdict struct {
	IsHeld     bool // no service may begin its update
	MustReturn bool // a stack that it follows has failed
	MayRelease bool // it may give up what it keeps
	MayEnd     bool // it may be Deployed
	// IsSuccessorGone is set if what was to replace its leaving services has failed.
	IsSuccessorGone bool

	Culprit string // the stack that keeps it from ending until someone acts, or ""
	Pending string // a stack that it still waits for, or ""
}

// Checker reads the stacks of one view.
type Checker struct {
	View      *state.View
	standings map[string]standing
	changing  []data.User  // see changingServers
	newcomers []data.User  // see AwaitedNewcomer
	jobs      []string     // see runningJobs
	sight     change.Sight // see canCall
}

// Check returns the verdict on a stack. With isLettingGo, the stack keeps nothing for others.
func (c *Checker) Check(s *state.Stack, isLettingGo bool) Verdict {
	if s.Ties == nil || s.Pinned != nil || s.Outcome.Kind == state.Deployed && !change.IsKept(s) {
		return Verdict{MayRelease: true, MayEnd: true}
	}
	var v Verdict
	others := c.partnersOf(s)
	self := ""
	if isLettingGo {
		others = s.Ties.Follows
		self = s.Name // a stack that waits for this one must not lead back to those that it no longer awaits
	}
	for _, name := range others {
		c.add(&v, s, name)
	}
	if v.Culprit == "" && v.Pending == "" {
		v.Pending = c.findWorse(others, ready, self)
	}
	v.MayRelease = v.Culprit == "" && v.Pending == ""
	v.MayEnd = v.MayRelease
	for _, name := range s.Ties.Follows { // that one may still fail when it gives something up
		if v.MayEnd && c.standingOf(name) != landed && !c.follows(name, s.Name) {
			v.MayEnd = false
			v.Pending = name
		}
	}
	isCurrent := s.Applied != nil && s.Applied.Release == s.Wanted.Release
	v.IsHeld = isCurrent && c.followsUnavailable(s)
	v.MustReturn = v.MustReturn && isCurrent
	v.IsSuccessorGone = c.isSuccessorGone(s, v.Culprit)
	return v
}

// add merges the state of one other stack into a verdict.
func (c *Checker) add(v *Verdict, s *state.Stack, name string) {
	standing := c.standingOf(name)
	if standing <= ready {
		return
	}
	other := lookup.Stack(c.View, name)
	culprit := ""
	if standing >= stopped {
		culprit = c.findWorse([]string{name}, stopped, s.Name)
	}
	switch {
	case culprit != "" && (v.Culprit == "" || standing == failed):
		v.Culprit = culprit
	case culprit == "" && v.Pending == "":
		v.Pending = name
	}
	if slices.Contains(s.Ties.Follows, name) {
		hasGoneBack := deployment.WentBack(*other)
		v.MustReturn = v.MustReturn || standing == failed || hasGoneBack && (culprit != "" || c.standingOf(s.Name) == failed)
	}
}

// followsUnavailable reports whether a stack needs a version that is not being deployed, directly or through others.
func (c *Checker) followsUnavailable(s *state.Stack) bool {
	isUnready := func(name string) bool { return name != s.Name && c.standingOf(name) > ready }
	followed := graph.Reach(s.Ties.Follows, func(name string) []string {
		if !isUnready(name) {
			return nil
		}
		return c.followedBy(name)
	})
	return slices.ContainsFunc(followed, func(name string) bool {
		st := c.standingOf(name)
		return isUnready(name) && (st == arriving || st == held || st == failed || deployment.WentBack(*lookup.Stack(c.View, name)))
	})
}

// partnersOf returns the stacks that can hold one.
func (c *Checker) partnersOf(s *state.Stack) []string {
	if s.Ties == nil || s.Ties.IsReleased {
		return lookup.Ties(s).Follows
	}
	awaited := slices.DeleteFunc(slices.Clone(s.Ties.Awaits), func(name string) bool { return c.isOff(s, name) })
	return append(awaited, s.Ties.Follows...)
}

// isOff reports whether the machine of an awaited stack is off, and that stack only shares a network with s.
func (c *Checker) isOff(s *state.Stack, name string) bool {
	return c.standingOf(name) > ready && nodes.IsStackOff(c.View, name) && !takesFrom(lookup.Stack(c.View, name), s)
}

func takesFrom(s, giver *state.Stack) bool {
	return s.Ties != nil && slices.Contains(s.Ties.Takes, giver.Name)
}

// findWorse returns the first stack other than self whose standing is worse than limit, or "". It starts with the named
// stacks, and continues with the partners of those that have exactly that standing.
func (c *Checker) findWorse(names []string, limit standing, self string) string {
	partners := func(name string) []string {
		if name == self || c.standingOf(name) != limit {
			return nil
		}
		return c.partnersOf(lookup.Stack(c.View, name))
	}
	for _, name := range graph.Reach(names, partners) {
		if name != self && c.standingOf(name) > limit {
			return name
		}
	}
	return ""
}

func (c *Checker) followedBy(name string) []string {
	return lookup.Ties(lookup.Stack(c.View, name)).Follows
}

// follows reports whether one stack follows another, directly or through others.
func (c *Checker) follows(name, other string) bool {
	return slices.Contains(graph.Reach([]string{name}, c.followedBy), other)
}

// isSuccessorGone reports whether a stack that takes over from s has failed or rolled back. If none takes over, the
// culprit may have needed its room.
func (c *Checker) isSuccessorGone(s *state.Stack, culprit string) bool {
	hasSuccessor := false
	for _, name := range s.Ties.Awaits {
		other := lookup.Stack(c.View, name)
		if !takesFrom(other, s) {
			continue
		}
		hasSuccessor = true
		if c.standingOf(name) == failed || deployment.WentBack(*other) {
			return true
		}
	}
	return !hasSuccessor && culprit != ""
}

func (c *Checker) standingOf(name string) standing {
	st, isKnown := c.standings[name]
	if !isKnown {
		if c.standings == nil {
			c.standings = map[string]standing{}
		}
		st = c.classify(lookup.Stack(c.View, name))
		c.standings[name] = st
	}
	return st
}

func (c *Checker) classify(s *state.Stack) standing {
	isFrozen := s.Pinned != nil || s.Suspended != nil || deployment.SuspendedInGit(s.Wanted)
	switch {
	case s.Name == "" || s.Removing:
		return landed
	case change.IsKept(s) && s.Waits == nil && !isFrozen: // a suspension or pin holds its removal
		return ready
	case change.IsKept(s):
		return landed
	case s.Wanted.Decision != state.DecisionAccepted:
		return held
	case deployment.HasChangedSinceRevert(s):
		return arriving
	case WentBackWithOthers(s):
		return stopped
	case deployment.WentBack(*s):
		return failed
	case s.Applied != nil && s.Applied.Release == s.Wanted.Release:
		return c.classifyDeployment(s)
	case isFrozen || s.Waits != nil && !builds.IsBuilding(s), c.awaitsSource(s):
		return held
	}
	return arriving
}

// awaitsSource reports whether only a review of its source would apply a stack's wanted release, as after an unpin, and
// that source waits.
func (c *Checker) awaitsSource(s *state.Stack) bool {
	source := c.View.Sources.Ref(s.Source)
	if source == nil || len(source.Value.Waiting) == 0 {
		return false
	}
	wanted := c.View.Releases.Ref(s.Wanted.Release)
	hasGate := wanted != nil && deployment.DeclaresGate(c.View, s, &wanted.Value)
	return !hasGate && !deployment.AwaitsFailureHook(s) && !builds.AreNeeded(c.View, s.Wanted.Release)
}

func (c *Checker) classifyDeployment(s *state.Stack) standing {
	o := &s.Outcome
	isReady := s.Ties != nil && s.Ties.IsReady
	isTied := o.Reason.ID == catalog.StackTied
	switch {
	case o.Kind == state.Deployed, o.Kind == state.Stalled && isTied && isReady:
		return landed
	case isTied:
		return stopped
	case o.Kind == state.Stalled && !c.hasService(s, deployment.HasFailed):
		return stuck
	case o.Kind != "", c.hasGivenUpRelease(s):
		return failed
	case isReady, !s.Settled.IsZero() && s.Delay.ID == catalog.StackWaiting:
		return ready
	case c.hasService(s, c.awaitsOperator):
		return stuck
	}
	return rolling
}

func (c *Checker) hasService(s *state.Stack, matches func(*state.Service) bool) bool {
	applied := c.View.AppliedRelease(s)
	return applied != nil && slices.ContainsFunc(applied.Names(), func(name string) bool {
		e := c.View.Services.Ref(state.ServiceKey(s.Name, name))
		return e != nil && !deployment.IsFailureHook(applied, name) && matches(&e.Value)
	})
}

// hasGivenUpRelease reports whether a service has given up the applied release, although others may still be rolling out.
func (c *Checker) hasGivenUpRelease(s *state.Stack) bool {
	applied := c.View.AppliedRelease(s)
	return c.hasService(s, func(svc *state.Service) bool {
		return deployment.HasJustFailed(s, svc) && svc.Bad == applied.Services[c.View.ServiceSpec(svc.Target).Name]
	})
}

// ReleasedBy returns a stack that s follows and that has given up the old version which s would need, or "".
func (c *Checker) ReleasedBy(s *state.Stack) string {
	for i := 0; s.Ties != nil && s.Ties.IsReady && i < len(s.Ties.Follows); i++ {
		name := s.Ties.Follows[i]
		other := lookup.Stack(c.View, name)
		isReleased := other.Ties != nil && other.Ties.IsReleased && len(other.Ties.Awaits) > 0
		if isReleased || other.Name == "" || other.Removing || other.Ties == nil && c.standingOf(name) == landed {
			return name
		}
	}
	return ""
}

// awaitsOperator reports whether a rollout continues only after a command.
func (c *Checker) awaitsOperator(svc *state.Service) bool {
	spec := c.View.FindSpec(svc.Target)
	awaitsPromotion := spec != nil && rollout.Canary(*svc, spec) && rollout.Steps(spec)[svc.Stage].Promote
	return awaitsPromotion || svc.Step != state.StepDone && svc.Halted != nil
}

// WentBackWithOthers reports whether a stack was rolled back only because of another one.
func WentBackWithOthers(s *state.Stack) bool {
	return deployment.WentBack(*s) && deployment.HasRevertEntry(s) && s.History[0].Reason.ID == catalog.StackTied
}

// Culprit returns the stack because of which another one has stalled or rolled back, or "".
func (c *Checker) Culprit(s *state.Stack) string {
	if !isStopped(s) {
		return ""
	}
	return c.findWorse(c.partnersOf(s), stopped, s.Name)
}

// MayResume reports whether a stack has stalled or rolled back because of another one, and that is over.
func (c *Checker) MayResume(s *state.Stack) bool {
	if !isStopped(s) || s.Wanted.Decision != state.DecisionAccepted {
		return false
	}
	return c.Culprit(s) == ""
}

func isStopped(s *state.Stack) bool {
	isStalled := s.Outcome.Kind == state.Stalled && s.Outcome.Reason.ID == catalog.StackTied
	return isStalled || WentBackWithOthers(s) || change.IsKept(s) && s.Waits != nil
}

// IsPinnedByUser reports whether a stack has a pin that only a command for that stack ends.
func IsPinnedByUser(s *state.Stack) bool { return s.Pinned != nil && !deployment.WentBack(*s) }

// Explain says why a deployment cannot end. kept names what its stack keeps meanwhile.
func (c *Checker) Explain(culprit string, kept []string) state.Reason {
	other := lookup.Stack(c.View, culprit)
	what := "has failed"
	advice := "see `gitopsctl status %s`, and fix or revert that change: this one then continues by itself"
	switch c.standingOf(culprit) {
	case held:
		what = "is not being deployed"
	case stuck:
		what = "has not finished"
	}
	switch {
	case IsPinnedByUser(other):
		what = "is pinned"
		advice = "push a fix for %s, then run `gitopsctl unpin %[1]s`: this one then continues by itself"
	case other.Suspended != nil:
		what = "is suspended"
		advice = "run `gitopsctl resume %s`: this one then continues by itself"
	case other.Wanted.Removal():
		what = "is not being removed"
	}
	why := plan.Reasonf(catalog.StackTied, "%s, which changes with it, %s", culprit, what)
	if len(kept) > 0 {
		why.Message += ", so " + describeKept(kept)
	}
	why = why.Advise(advice, culprit)
	if len(kept) > 0 && c.View.Stacks.Has(lookup.StackName(kept[0])) {
		why = why.Advise("if the removal is right without it, run `gitopsctl stop %s`", kept[0])
	}
	return why
}

// ExplainWait says what a deployment that is still in progress waits for.
func ExplainWait(pending string, kept []string) state.Reason {
	if len(kept) == 0 {
		return plan.Reasonf(catalog.StackWaiting, "waiting for %s, which changes with it", pending)
	}
	return plan.Reasonf(catalog.StackWaiting, "%s until %s is deployed", describeKept(kept), pending)
}

func describeKept(kept []string) string {
	if len(kept) == 1 {
		return kept[0] + " is kept"
	}
	return state.ListSome(kept) + " are kept"
}
