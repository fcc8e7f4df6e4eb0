package decide

import (
	"cmp"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives the new secrets of a release to the old tasks that its update leaves waiting. Their spec is stored
// again with those secrets, and a [rollout.Rotation] replaces them, whatever the update waits for.

// HasOldValues reports whether a version of a stack has a secret or sealed variable that a user has replaced since.
func HasOldValues(v *state.View, s *state.Stack, version *manifest.Stack) bool {
	isReplaced := func(secret manifest.Secret) bool {
		current, isKnown := v.Secrets.Get(secret.Name)
		return secret.External && isKnown && current.Value.Ref != secret.Ref
	}
	isOutdated := func(spec manifest.Service) bool { return len(deployment.NewValuesOf(v, s, &spec, nil)) > 0 }
	return slices.ContainsFunc(version.Secrets, isReplaced) || slices.ContainsFunc(version.Services, isOutdated)
}

// rotateStableSpec stores the stable spec again with the new secrets, if its tasks are left waiting. Only a deployment
// or a step of the rollout begins that, so an upgrade of gitopsd does not.
func (s *serviceDraft) rotateStableSpec() {
	svc := s.svc
	before := &s.stored.Value
	hasMoved := svc.Target != before.Target || svc.Step != before.Step
	isPassedOver := svc.Target != s.want && deployment.IsOpen(&s.next)
	isDue := (hasMoved || isPassedOver) && s.isLeftWaiting(svc, s.target)
	if !isDue && svc.FailedStable == "" {
		return
	}
	hash, item := s.storeRotated(svc.Stable, s.rotationsOfStable())
	if hash == svc.FailedStable {
		s.keepFailure()
		return
	}
	isUnproven := svc.FormerStable != "" && svc.FailedStable == "" && svc.FormerStable != hash
	svc.FailedStable = ""
	if !isDue || hash == svc.Stable || s.isValueOnTrial() || !s.mayRunStable(svc, s.target, 1) {
		return
	}
	if !isUnproven { // otherwise a failure still returns to the values that have worked
		svc.FormerStable = svc.Stable
	}
	setStable(svc, hash)
	s.item = append(s.item, item...)
	s.plan.WakeAt(s.name, s.now.Log)
}

// keepFailure restores the reason of a failed rotation. A return to the former values ends at its first problem.
func (s *serviceDraft) keepFailure() {
	if hasJustFailed := s.stored.Value.FailedStable == ""; hasJustFailed {
		return
	}
	if s.svc.Unrotated.ID != "" && s.svc.Unrotated != s.stored.Value.Unrotated {
		s.svc.FormerStable = ""
	}
	s.svc.Unrotated = s.stored.Value.Unrotated
}

// setStable replaces the stable spec with a variant of it.
func setStable(svc *state.Service, hash string) {
	if svc.Target == svc.Stable {
		svc.Target = hash
	}
	svc.Stable = hash
}

// isLeftWaiting reports whether the update of a service will not replace its old tasks soon.
func (s *serviceRun) isLeftWaiting(svc *state.Service, target *manifest.Service) bool {
	isParked := func(name string) bool {
		other := s.plannedService(name)
		return name != s.service && (other.Halted != nil || s.isInSteps(other))
	}
	want := s.release.Services[s.service]
	switch {
	case svc.Stable == "" || target.Job() || s.isKept || svc.Step == state.StepRollback:
		return false
	case deployment.PolicyDenial(&s.next).ID != "":
		return false
	case s.isInSteps(svc) || svc.Step == state.StepPaused || svc.Bad == want:
		return true
	case svc.Target != want:
		return s.turnOf(s.service) == turnNever || s.repeatsFailedUpdate(svc) || s.dataBlockers[s.service].ID != ""
	}
	return rollout.Waits(svc) && slices.ContainsFunc(lookup.WithDependencies(s.v, &s.release, s.service), isParked)
}

// repeatsFailedUpdate reports whether the wanted spec is an update that has failed, with nothing new but values.
func (s *serviceRun) repeatsFailedUpdate(svc *state.Service) bool {
	next := s.v.ServiceSpec(s.release.Services[s.service])
	isRepeated := func(spec string) bool {
		return deployment.ChangeOf(s.v.ServiceSpec(spec), next) == deployment.NewValues
	}
	wasRolledBack := func(o state.Outcome) bool {
		return o.Kind == state.RolledBack && isRepeated(lookup.ReleaseByHash(s.v, o.Release).Services[s.service])
	}
	isStuck := svc.Step == state.StepPaused || svc.FormerStable != "" || len(s.tasksWithFailingTrial(svc)) > 0
	hasFailed := svc.Bad != "" && isRepeated(svc.Bad) || isStuck && isRepeated(svc.Target) ||
		slices.ContainsFunc(s.next.History, wasRolledBack)
	return hasFailed && !next.Job() && deployment.ChangeOf(s.v.ServiceSpec(svc.Stable), next)&^deployment.NewValues != 0
}

// tasksWithFailingTrial returns the tasks of the update that get no traffic because of their answers.
func (s *serviceRun) tasksWithFailingTrial(svc *state.Service) []rollout.Task {
	isFailing := func(trial state.Site) bool { return trial.Grade == state.SiteFailing }
	return slices.DeleteFunc(deployment.TasksOf(s.v, s.key), func(t rollout.Task) bool {
		isWithheld := t.Spec == svc.Target && t.Desired == state.DesiredRun && slices.Contains(svc.Withheld, t.Gen)
		return !isWithheld || !slices.ContainsFunc(s.trialsOf(&t.Task), isFailing)
	})
}

// freeSlots stops those tasks if their update is superseded, because the rotation needs their places.
func (s *serviceRun) freeSlots(svc *state.Service, isChanged map[int]bool) (moves []rollout.Move) {
	isSuperseded := svc.Target != s.release.Services[s.service] && svc.Target != svc.Stable
	if !isSuperseded || !isRotating(svc) || svc.Step != state.StepUpdating {
		return nil
	}
	why := plan.Reasonf(catalog.TaskSuperseded, "there is a newer value of a secret")
	for _, t := range s.tasksWithFailingTrial(svc) {
		if !isChanged[t.Slot] {
			moves = append(moves, rollout.Move{Verb: rollout.Stop, Slot: t.Slot, Task: t.ID, Why: why})
		}
	}
	return moves
}

// awaitsValues reports whether such an update waits until the version that serves has the values. The former ones may
// be revoked, and only a site that works can show that the update does not.
func (s *stackRun) awaitsValues(name string) bool {
	run := s.newServiceRun(name)
	stored := s.v.Services.Ref(run.key)
	if stored == nil || stored.Value.Stable == "" || !run.repeatsFailedUpdate(&stored.Value) {
		return false
	}
	svc := &stored.Value
	draft := serviceDraft{serviceRun: run, stored: stored, svc: svc, want: s.release.Services[name]}
	hash, _ := s.storeRotated(svc.Stable, draft.rotationsOfStable())
	isDue := hash != svc.Stable && hash != svc.FailedStable && deployment.IsOpen(&s.next) &&
		deployment.PolicyDenial(&s.next).ID == "" && run.mayRunStable(svc, s.v.ServiceSpec(svc.Target), 1)
	return isDue || isRotating(svc)
}

// isInSteps reports whether the steps of an update keep the stable version serving.
func (s *stackRun) isInSteps(svc *state.Service) bool {
	target := s.v.ServiceSpec(svc.Target)
	return rollout.Canary(*svc, target) && !svc.SkipsSteps && !deployment.HasSwitched(svc, target)
}

// isValueOnTrial reports whether new values are all that can have stopped the update. They then go no further.
func (s *serviceDraft) isValueOnTrial() bool {
	hasOtherChange := func(from, to string) bool {
		old := *s.v.ServiceSpec(from)
		old.Release = s.v.ServiceSpec(to).Release // a hook runs again for each release
		return deployment.ChangeOf(&old, s.v.ServiceSpec(to))&^deployment.NewValues != 0
	}
	if hasOtherChange(s.svc.Stable, s.want) {
		return false
	}
	waitsForOthers := s.svc.Target != s.want || rollout.Waits(s.svc) || s.svc.Reason.ID == catalog.DependsOnFailed
	if hasFailedItself := s.svc.Bad == s.want && !s.svc.Along; hasFailedItself || !waitsForOthers {
		return true
	}
	stable := lookup.Release(s.v, s.next.Stable)
	return !slices.ContainsFunc(s.names, func(name string) bool {
		isUndone := slices.ContainsFunc(s.next.Undone, func(u state.Undone) bool { return u.Service == name })
		mayHoldBack := !isUndone || s.isUndoneEarlier(s.service)
		return mayHoldBack && hasOtherChange(stable.Services[name], s.release.Services[name])
	})
}

// rotationsOfStable returns the values of the wanted spec that the stable one gets. A value from Git belongs to its
// commit, unless the service has got nothing else since its last change.
func (s *serviceDraft) rotationsOfStable() map[string]rotation {
	before := &s.stored.Value
	last := s.v.ServiceSpec(cmp.Or(before.Bad, before.Target))
	next := s.v.ServiceSpec(s.want)
	var lone map[string]rotation
	if deployment.ChangeOf(last, next) == deployment.NewValues && cmp.Or(before.Bad, before.Target) != before.Stable {
		lone = findRotations(last, next)
	}
	isSameCommit := s.next.Applied.Revision == cmp.Or(before.BadRevision, before.Revision)
	rotations := map[string]rotation{}
	for _, value := range deployment.NewValuesOf(s.v, &s.next, s.v.ServiceSpec(s.svc.Stable), next) {
		change, isLone := lone[value.Secret]
		follows := value.IsStored || isLone && (isSameCommit || change.from == value.From)
		if follows && value.Fits && !value.IsCanary {
			rotations[value.Secret] = rotation{from: value.From, to: value.To}
		}
	}
	return rotations
}

// hasOldValues reports whether a task has the stable version, but not the secrets that it is getting.
func (s *serviceRun) hasOldValues(t *rollout.Task, svc *state.Service, target *manifest.Service) bool {
	if svc.FormerStable == "" || t.Spec == svc.Stable || slices.Contains(svc.Aside, t.Spec) {
		return false
	}
	spec := s.v.ServiceSpec(t.Spec)
	hasNeverServed := t.Done.IsZero() && t.Why.ID != catalog.TaskCredentials
	belongsToRollout := hasNeverServed && (t.Spec == svc.FailedStable || t.Gate.ID == catalog.TaskSuperseded)
	isUpdated := deployment.ChangeOf(spec, target) == 0
	return !belongsToRollout && !isUpdated && deployment.ChangeOf(spec, s.v.ServiceSpec(svc.Stable)) == deployment.NewValues
}

// hasCanaryWithOldValues reports whether a task of the new version in a canary lacks only new secrets.
func (s *serviceDraft) hasCanaryWithOldValues() bool {
	lacksValues := func(t rollout.Task) bool {
		return t.Desired != state.DesiredStop && deployment.ChangeOf(s.v.ServiceSpec(t.Spec), s.target) == deployment.NewValues
	}
	hasNewVersion := deployment.ChangeOf(s.v.ServiceSpec(s.svc.Stable), s.target) != deployment.NewValues
	return s.isInSteps(s.svc) && hasNewVersion &&
		slices.ContainsFunc(s.slots, func(slot rollout.Slot) bool { return slices.ContainsFunc(slot.Tasks, lacksValues) })
}

// mayGetValues reports whether a slot gets its new secrets now. The services that it depends on come first.
func (s *serviceRun) mayGetValues(svc *state.Service, target *manifest.Service, slot int) bool {
	isChanging := func(name string) bool {
		other := s.plannedService(name)
		spec := s.v.ServiceSpec(other.Target)
		isUpdating := deployment.IsRollingOut(other.Step) && other.Halted == nil && !spec.Job() &&
			!rollout.Waits(other) && !rollout.Canary(*other, spec)
		return name != s.service && (isUpdating || isRotating(other))
	}
	isUpdateNext := svc.Stable != svc.Target && !s.isLeftWaiting(svc, target)
	isBeingCopied := s.awaitsSnapshot && target.Backup != nil
	if isUpdateNext || isBeingCopied || slices.ContainsFunc(lookup.WithDependencies(s.v, &s.release, s.service), isChanging) {
		return false
	}
	if svc.FailedStable == "" && !s.mayRunStable(svc, target, slot) {
		svc.Unrotated = plan.Reasonf(catalog.TaskCredentialsHeld, "its old version is not started with the new secret, "+
			"because the update may have changed its data").Advise("finish the update")
		return false
	}
	return true
}

// isRotating reports whether the old tasks of a service are getting new secrets or their former ones, and can continue.
func isRotating(svc *state.Service) bool {
	return svc.FormerStable != "" && (svc.Unrotated.ID == "" || svc.FailedStable != "")
}

// withholdSuccessors keeps traffic from the tasks up to a generation until they answer.
func (s *serviceRun) withholdSuccessors(svc *state.Service, last int) {
	if !deployment.IsOpen(&s.next) || !s.hasSites() || len(s.sites.Trials(&s.next, s.v.ServiceSpec(svc.Stable), "")) == 0 {
		return
	}
	for gen := svc.Gen + 1; gen <= last; gen++ {
		svc.Withheld = append(slices.Clip(svc.Withheld), gen)
	}
}

// endRotation keeps the new secrets once they work, and returns to the former ones if a task has failed. It reports
// whether it has returned, which leaves the tasks to the next plan.
func (s *serviceRun) endRotation(svc *state.Service, out *rollout.RotationOutput) bool {
	if out.HasValues {
		svc.FormerStable = ""
	}
	if out.Failure.ID == "" || svc.FailedStable != "" {
		return false
	}
	former := svc.FormerStable
	var names []string
	for _, value := range deployment.NewValuesOf(s.v, &s.next, s.v.ServiceSpec(former), s.v.ServiceSpec(svc.Stable)) {
		names = append(names, value.Names...)
	}
	prefix := "the old version failed with a new value of " + state.ListSome(names) + ", and keeps the former one: "
	svc.Unrotated = plan.PassOn(catalog.TaskCredentialsHeld, prefix, out.Failure).Advise("set another value, or finish the update")
	svc.FailedStable = svc.Stable
	svc.FormerStable = svc.Stable
	isWanted := svc.Target == s.release.Services[s.service]
	isWholeUpdate := isWanted && svc.Target == svc.Stable
	target := svc.Target
	setStable(svc, former)
	if isWholeUpdate { // the values were its whole update, which must not be tried again
		svc.Bad = target
		svc.BadRevision = s.next.Applied.Revision
		svc.Reason = svc.Unrotated
	} else if svc.Stable == svc.Target && deployment.HasFailed(svc) {
		transition.Resume(svc, svc.BadReason, s.now.Log)
	}
	s.addStep(plan.Step{Action: plan.ActRefuse, Service: s.service, Revision: svc.StableRevision, Reason: svc.Unrotated})
	s.plan.WakeAt(s.name, s.now.Log)
	return true
}

// withRotations adds the services whose old tasks are getting new secrets to the results of the rollouts.
func (s *stackRun) withRotations(r serviceResults) serviceResults {
	for _, name := range s.names {
		switch svc := s.plannedService(name); {
		case svc.FormerStable == "" && svc.FailedStable == "", deployment.IsStopped(s.v, s.name, name):
		case isRotating(svc):
			return serviceResults{pending: true}
		case deployment.IsOpen(&s.next) || s.next.Outcome.Reason.ID == catalog.TaskCredentialsHeld:
			if r.stalled == nil && r.rolledBack == nil {
				r.stalled = transition.Paused(plan.OfService(name, svc.Unrotated))
			}
		}
	}
	return r
}

// rotateStableRelease stores the stable release again with the secrets that have just proven to work in a stable spec.
// It reports whether it did, which leaves the outcome to the next plan.
func (s *stackRun) rotateStableRelease() bool {
	rotations := map[string]rotation{}
	for _, name := range s.names {
		before := lookup.Service(s.v, state.ServiceKey(s.name, name))
		former := before.FormerStable
		svc := s.plannedService(name)
		hasEnded := former != "" && svc.FormerStable == ""
		if hasEnded && svc.Stable == before.Stable && svc.FailedStable == "" { // otherwise it has failed, or the update is complete
			maps.Copy(rotations, findRotations(s.v.ServiceSpec(former), s.v.ServiceSpec(svc.Stable)))
		}
	}
	if len(rotations) == 0 || s.next.Stable == nil {
		return false
	}
	stable := *lookup.Release(s.v, s.next.Stable)
	stable.Services = maps.Clone(stable.Services)
	for _, name := range stable.Names() {
		hash, item := s.storeRotated(stable.Services[name], rotations)
		stable.Services[name] = hash
		s.relocations = append(s.relocations, item...)
	}
	stable.Stack.Secrets = slices.Clone(stable.Stack.Secrets)
	for i, secret := range stable.Stack.Secrets {
		stable.Stack.Secrets[i].Ref = rotations[secret.Name].apply(secret.Ref)
	}
	s.next.Stable = &state.Applied{Revision: s.next.Stable.Revision, Release: manifest.Hash(stable)}
	s.relocations = append(s.relocations, state.Set(s.next.Stable.Release, stable))
	s.plan.WakeAt(s.name, s.now.Log)
	return true
}

// rotation has the references of a secret's old and new value.
type rotation struct{ from, to string }

func (r rotation) apply(ref string) string {
	if ref == r.from {
		return r.to
	}
	return ref
}

// findRotations returns the secrets that two specs use with different values, by name.
func findRotations(old, next *manifest.Service) map[string]rotation {
	refs := map[string]string{}
	for i := range old.Containers {
		for _, use := range old.Containers[i].Secrets {
			refs[use.Secret] = use.Ref
		}
	}
	all := map[string]rotation{}
	for i := range next.Containers {
		for _, use := range next.Containers[i].Secrets {
			if ref, isUsed := refs[use.Secret]; isUsed && ref != use.Ref {
				all[use.Secret] = rotation{from: ref, to: use.Ref}
			}
		}
	}
	return all
}

// storeRotated returns the hash of a stored spec with new secrets, and the changes that store it.
func (s *stackRun) storeRotated(original string, rotations map[string]rotation) (hash string, item state.Item) {
	if len(rotations) == 0 {
		return original, nil
	}
	return s.storeVariant(original, func(spec *manifest.Service) {
		spec.Containers = slices.Clone(spec.Containers)
		for i := range spec.Containers {
			c := &spec.Containers[i]
			c.Secrets = slices.Clone(c.Secrets)
			for k, use := range c.Secrets {
				c.Secrets[k].Ref = rotations[use.Secret].apply(use.Ref)
			}
		}
	})
}

// storeVariant returns the hash of a stored spec after an edit, and the changes that store it with the same digests.
func (s *stackRun) storeVariant(original string, edit func(*manifest.Service)) (hash string, item state.Item) {
	e, _ := s.v.Specs.Get(original)
	spec := &e.Value.Service
	edit(spec)
	hash = manifest.Hash(spec)
	if hash == original || !s.v.Specs.Has(original) {
		return original, nil
	}
	if !s.v.Specs.Has(hash) {
		item = append(item, state.Set(hash, e.Value))
	}
	for _, c := range spec.Containers {
		if digest := images.PinOf(s.v, s.name, original, c.Name); digest != "" && c.Digest == "" {
			item = append(item, state.Set(images.PinKey(s.name, hash, c.Name), state.Image{Ref: c.Image, Digest: digest}))
		}
	}
	return hash, item
}
