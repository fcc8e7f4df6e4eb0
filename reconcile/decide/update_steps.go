package decide

import (
	"cmp"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which updates go through the canary or blue-green steps of their service.

// steppedUpdate is the update of a service that has steps and a stable spec.
type steppedUpdate struct {
	stack  *state.Stack
	before *state.Service // as it was when the update arrived
	next   *manifest.Service

	sinceStable deployment.Change // compared with the stable spec
	sinceLast   deployment.Change // compared with the spec that was last wanted
	// wasRolling is set if the update supersedes one that has not failed, and wasInSteps if that was in one of its steps.
	wasRolling, wasInSteps bool
	// hasCanaryValue is set if a value that the stable spec lacks was set with --canary.
	hasCanaryValue bool
	// hasNeverWorked is set if no deployment with the service has succeeded, and clients get errors from it.
	hasNeverWorked bool
}

// stepRules are checked in order, and the first that applies decides. Any other update, such as that of a commit or a
// plain variable, runs all steps.
var stepRules = []struct {
	applies func(*steppedUpdate) bool
	apply   func(*steppedUpdate, *state.Service)
}{
	{(*steppedUpdate).isRollback, (*steppedUpdate).skipSteps},
	{(*steppedUpdate).repairsFirstVersion, (*steppedUpdate).skipSteps},
	{(*steppedUpdate).hasOnlyNewValues, (*steppedUpdate).skipAndReview},
	{(*steppedUpdate).isPlainRefresh, (*steppedUpdate).skipSteps},
	{(*steppedUpdate).followsSkippedSteps, (*steppedUpdate).skipSteps},
	{(*steppedUpdate).rotatesCanary, (*steppedUpdate).keepStep},
}

func (u *steppedUpdate) isRollback() bool { return u.stack.IsRollback() }

func (u *steppedUpdate) repairsFirstVersion() bool { return u.hasNeverWorked }

func (u *steppedUpdate) hasOnlyNewValues() bool {
	return u.sinceStable == deployment.NewValues && !u.hasCanaryValue
}

// isPlainRefresh reports whether only a refresh without --canary changes the service. It promotes no canary.
func (u *steppedUpdate) isPlainRefresh() bool {
	trigger := u.stack.Outcome.Trigger
	isPlain := trigger.Kind == state.TriggerImage && !trigger.IsCanary
	return isPlain && u.sinceStable&deployment.NewSettings == 0 && !u.wasInSteps
}

// followsSkippedSteps reports whether the update adds nothing but values to one that skips the steps.
func (u *steppedUpdate) followsSkippedSteps() bool {
	return u.wasRolling && u.before.SkipsSteps && u.sinceLast&^deployment.NewValues == 0 && !u.hasCanaryValue
}

func (u *steppedUpdate) rotatesCanary() bool {
	return u.wasRolling && u.sinceLast == deployment.NewValues && u.next.BlueGreen == nil && !u.hasCanaryValue
}

// skipSteps updates all slots by the update policy. A blue-green rollout still starts all new tasks before it switches.
func (u *steppedUpdate) skipSteps(svc *state.Service) {
	svc.SkipsSteps = true
	if u.next.BlueGreen == nil {
		svc.Stage = len(rollout.Steps(u.next))
	}
}

// skipAndReview leaves the analysis for after the rollout. A value that follows one on review has the same measure.
func (u *steppedUpdate) skipAndReview(svc *state.Service) {
	u.skipSteps(svc)
	metrics := rollout.ReviewMetrics(u.next)
	if len(metrics) == 0 {
		return
	}
	svc.Review = &state.Review{Trigger: u.stack.Outcome.Trigger, Former: u.before.Target, FormerStarted: u.before.Started}
	if earlier := u.before.Review; earlier != nil && rollout.IsReviewOpen(earlier, u.next) && len(earlier.Stable) == len(metrics) {
		svc.Review.Stable = earlier.Stable
	}
}

// beginReview records the end of the rollout that a review follows.
func (s *serviceDraft) beginReview() {
	if r := s.svc.Review; r != nil && r.Since.IsZero() && s.svc.Step == state.StepDone {
		s.svc.Review = new(*r)
		s.svc.Review.Since = s.now.Log
	}
}

// keepStep continues where the superseded update was.
func (u *steppedUpdate) keepStep(svc *state.Service) {
	svc.Stage = u.before.Stage
	svc.StageAt = u.before.StageAt
	svc.Halted = u.before.Halted
}

// selectSteps sets the step at which the update that a service has just begun starts.
func (s *serviceRun) selectSteps(svc, before *state.Service) {
	svc.SkipsSteps = false
	svc.Review = nil
	last := s.v.ServiceSpec(cmp.Or(before.Bad, before.Target))
	hasSwitched := deployment.HasSwitched(before, last)
	isThirdVersion := hasSwitched && svc.Target != svc.Stable &&
		images.EffectOf(s.v, s.name, before.Target, s.v.ServiceSpec(svc.Target)) == manifest.Replace
	if isThirdVersion { // its failure returns to the version that serves, not to the one that is kept
		svc.Stable = before.Target
		svc.StableRevision = before.Revision
		svc.FormerStable = ""
	}
	stable := s.ix.spec(svc.Stable)
	next := s.ix.spec(svc.Target)
	if stable == nil || next == nil || len(rollout.Steps(next)) == 0 {
		return
	}
	if images.EffectOf(s.v, s.name, svc.Stable, next) != manifest.Replace { // added replicas are no canaries
		svc.Stage = len(rollout.Steps(next))
		if reflect.DeepEqual(rollout.ReviewMetrics(last), rollout.ReviewMetrics(next)) {
			svc.Review = before.Review
		}
		return
	}
	u := steppedUpdate{
		stack:       &s.next,
		before:      before,
		next:        next,
		sinceStable: deployment.ChangeOf(stable, next),
		sinceLast:   deployment.ChangeOf(last, next),
		wasRolling:  deployment.IsRollingOut(before.Step) && before.Bad == "" && before.Stable != before.Target,
		wasInSteps:  rollout.Canary(*before, last) && !before.SkipsSteps && !hasSwitched,
	}
	u.hasCanaryValue = slices.ContainsFunc(deployment.NewValuesOf(s.v, &s.next, stable, next), func(n deployment.NewValue) bool {
		return n.IsCanary
	})
	isFailing := func(site state.Site) bool { return site.Service == s.service && site.Grade == state.SiteFailing }
	u.hasNeverWorked = change.StableSpec(s.v, &s.next, s.service) == "" && slices.ContainsFunc(sites.Of(s.v, s.name), isFailing)
	for _, rule := range stepRules {
		if rule.applies(&u) {
			rule.apply(&u, svc)
			return
		}
	}
}
