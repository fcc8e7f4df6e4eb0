package decide

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file replaces the tasks whose leased credentials are outdated; see [rollout.Rotation]. Jobs are never replaced:
// a run keeps its lease until it ends, and the next run gets the current one.

// rotationRules returns how the tasks of a spec get new credentials.
func (s *serviceRun) rotationRules(hash string) rollout.RotationRules {
	rules, isKnown := s.rotation[hash]
	if isKnown {
		return rules
	}
	if spec, ok := s.spec(hash); ok && !spec.Job() {
		rules.UpdatePolicy, rules.Needs = spec.Update, s.v.CredentialNeedsOf(spec)
		rules.StartFirst = rules.StartFirst || spec.BlueGreen != nil
		rules.MustNotOverlap = spec.Single() || s.exclusion != rollout.ExcludeNone
		if spec.Stateful {
			rules.Parallelism = 1
		}
	}
	if s.rotation == nil {
		s.rotation = map[string]rollout.RotationRules{}
	}
	s.rotation[hash] = rules
	return rules
}

// rotateCredentials appends the changes of a rotation to item, which holds all other changes of the service's tasks.
// moves are those of the rollout.
func (s *serviceRun) rotateCredentials(
	svc *state.Service, target *manifest.Service, slots []rollout.Slot, moves []rollout.Move, item state.Item,
) state.Item {
	if svc.FormerStable == "" && !s.mayRotate(slots) {
		return item
	}
	r := rollout.Rotation{
		Service: svc, Slots: slots, Rules: s.rotationRules, Rollout: moves, Changed: changedSlots(s.key, slots, item),
		Spare: rollout.SpareOfPlaced(svc, target, slots), Now: s.now.Log,
		MayGetValues: func(slot int) bool { return s.mayGetValues(svc, target, slot) },
	}
	if len(r.Changed) > 0 { // the next plan sees the remaining budget
		r.Spare = min(r.Spare, 0)
	}
	out := r.Next()
	out.Moves = append(out.Moves, s.freeSlots(svc, r.Changed)...)
	s.plan.WakeAt(s.name, out.Wake)
	if s.endRotation(svc, &out) {
		return item
	}
	svc.Unrotated = cmp.Or(svc.Unrotated, out.Problem)
	// A successor without a place must not pause or fail the rollout, so its reason is kept apart.
	apart := transition.WithoutRollout(*svc)
	unplaced := s.unplacedSlots
	s.unplacedSlots = nil
	steps := len(s.plan.Steps)
	item = append(item, s.applyMoves(&apart, target, slots, out.Moves, nil)...)
	if len(s.unplacedSlots) > 0 {
		//inplace:ok these steps were just added to the plan of this decision
		s.plan.Steps = append(s.plan.Steps[:steps], slices.DeleteFunc(s.plan.Steps[steps:], func(st plan.Step) bool {
			return st.Action == plan.ActRefuse
		})...)
		svc.Unrotated = cmp.Or(svc.Unrotated, plan.Reasonf(catalog.TaskCredentialsHeld,
			"a task with new credentials cannot be placed: ").Quote(apart.Reason))
	}
	if svc.FormerStable != "" && svc.FailedStable == "" {
		s.withholdSuccessors(svc, apart.Gen)
	}
	svc.Gen, s.unplacedSlots = apart.Gen, unplaced
	svc.Watches = svc.Watches || apart.Watches || svc.Unrotated.ID != "" || svc.FormerStable != ""
	if svc.Unrotated.ID != "" && s.unrotated.ID == "" {
		s.addStep(plan.Step{Action: plan.ActRefuse, Service: s.service, Revision: svc.Revision, Reason: svc.Unrotated})
	}
	return item
}

// mayRotate reports whether a task has leased credentials, or is a successor that has yet to take over.
func (s *serviceRun) mayRotate(slots []rollout.Slot) bool {
	hasCredentials := s.v.HasCredentials()
	for _, slot := range slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			isSuccessor := t.Why.ID == catalog.TaskCredentials && t.Done.IsZero()
			if isSuccessor || hasCredentials && s.rotationRules(t.Spec).Needs.Newest > 0 {
				return true
			}
		}
	}
	return false
}

// changedSlots returns the slots of a service in which an item writes a task.
func changedSlots(service string, slots []rollout.Slot, item state.Item) map[int]bool {
	written := map[string]bool{}
	for _, c := range item {
		if c.Table == "tasks" {
			written[c.Key[:strings.LastIndexByte(c.Key, '.')]] = true
		}
	}
	changed := map[int]bool{}
	for _, slot := range slots {
		if written[state.SlotKey(service, slot.Number)] {
			changed[slot.Number] = true
		}
	}
	return changed
}

// credentialsForTask returns [state.Task.Credentials] for a new task.
func (d *decision) credentialsForTask(spec *manifest.Service) uint64 {
	if len(d.v.CredentialNeedsOf(spec).Paths) == 0 {
		return 0
	}
	return d.v.Index
}
