package reconcile

import (
	"cmp"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/images"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/transition"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives secrets that change during the steps of an update to the stable version too, so that neither the
// tasks which the steps hold back nor a rollback are left with a value that no longer works.

// rotateStableSpec stores the stable spec of a service again with the new secrets. It reports whether it did, which
// leaves the tasks to the next plan.
func (s *serviceDraft) rotateStableSpec() bool {
	svc := s.svc
	before := &s.stored.Value
	hasBegun := s.isKnown && svc.Target != before.Target
	if !hasBegun || svc.SkipsSteps || !rollout.Canary(*svc, s.target) || s.v.Format < state.DigestsFormat {
		return false
	}
	last := s.v.ServiceSpec(cmp.Or(before.Bad, before.Target))
	if deployment.ChangeOf(last, s.target) != deployment.NewValues {
		return false
	}
	hash, item := s.storeRotated(svc.Stable, s.rotationsOfStable(last, s.target))
	if hash == svc.Stable {
		return false
	}
	svc.FormerStable = cmp.Or(svc.FormerStable, svc.Stable)
	svc.Stable = hash
	if svc.FormerStable == hash { // the value was reverted
		svc.FormerStable = ""
	}
	s.item = append(s.item, item...)
	s.storeService()
	s.plan.WakeAt(s.name, s.now.Log)
	return true
}

// rotationsOfStable returns what the stable spec needs of the secrets that have changed from last to next. A stored value
// replaces whichever one that spec has. A value in Git does not replace another that only the update has changed.
func (s *serviceDraft) rotationsOfStable(last, next *manifest.Service) map[string]rotation {
	before := &s.stored.Value
	isSameCommit := s.next.Applied.Revision == cmp.Or(before.BadRevision, before.Revision)
	rotations := findRotations(last, next)
	sinceStable := findRotations(s.v.ServiceSpec(s.svc.Stable), next)
	for _, name := range state.Keys(rotations) {
		isExternal := func(secret manifest.Secret) bool { return secret.Name == name && secret.External }
		if isSameCommit || s.next.Outcome.Trigger.IsValue() || slices.ContainsFunc(s.release.Stack.Secrets, isExternal) {
			rotations[name] = sinceStable[name]
		}
	}
	return rotations
}

// rotateAbortedService gives new secrets only to the version that runs, if a user has aborted the one in Git. It reports
// whether it did, which leaves the tasks to the next plan.
func (s *serviceDraft) rotateAbortedService() bool {
	svc := s.svc
	isAborted := svc.Reason.ID == rollout.ReasonAborted || svc.BadReason.ID == rollout.ReasonAborted
	if !isAborted || svc.Bad == s.want || svc.Step == state.StepRollback || s.v.Format < state.DigestsFormat {
		return false
	}
	at := slices.IndexFunc(s.next.Undone, func(u state.Undone) bool { return u.Service == s.service && u.Spec == svc.Bad })
	aborted := s.v.ServiceSpec(svc.Bad)
	next := s.v.ServiceSpec(s.want)
	if at < 0 || next.Job() || deployment.ChangeOf(aborted, next) != deployment.NewValues {
		return false
	}
	if isOnlyValueAborted := deployment.ChangeOf(s.v.ServiceSpec(svc.Target), next)&^deployment.NewValues == 0; isOnlyValueAborted {
		return false
	}
	hash, item := s.storeRotated(svc.Target, s.rotationsOfStable(aborted, next))
	s.next.Undone = slices.Clone(s.next.Undone)
	s.next.Undone[at].Spec = s.want
	svc.Bad = s.want
	if hash != svc.Target {
		svc.Target = hash
		svc.Stable = hash // as in a restart, a failure pauses it and the other tasks keep their value
		transition.Begin(svc, s.now.Log)
	}
	s.item = item
	s.storeService()
	s.plan.WakeAt(s.name, s.now.Log)
	return true
}

// rotateStableRelease stores the stable release again with the secrets that have just proven to work in a stable spec.
// Its jobs stay as they are, because a rollback would run a changed one. It reports whether it did, which leaves the
// outcome to the next plan.
func (s *stackRun) rotateStableRelease() bool {
	rotations := map[string]rotation{}
	for _, name := range s.names {
		former := lookup.Service(s.v, state.ServiceKey(s.name, name)).FormerStable
		svc := s.plannedService(name)
		hasEnded := former != "" && svc.FormerStable == ""
		if hasEnded && svc.Stable != svc.Target { // otherwise it has failed, or the update is complete
			maps.Copy(rotations, findRotations(s.v.ServiceSpec(former), s.v.ServiceSpec(svc.Stable)))
		}
	}
	if len(rotations) == 0 || s.next.Stable == nil {
		return false
	}
	stable := *lookup.Release(s.v, s.next.Stable)
	stable.Services = maps.Clone(stable.Services)
	for _, name := range stable.Names() {
		if !s.v.ServiceSpec(stable.Services[name]).Job() {
			hash, item := s.storeRotated(stable.Services[name], rotations)
			stable.Services[name] = hash
			s.relocations = append(s.relocations, item...)
		}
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

// storeRotated returns the hash of a stored spec with new secrets, and the changes that store it with the same digests.
func (s *stackRun) storeRotated(original string, rotations map[string]rotation) (hash string, item state.Item) {
	e, _ := s.v.Specs.Get(original)
	spec := &e.Value.Service
	spec.Containers = slices.Clone(spec.Containers)
	for i := range spec.Containers {
		c := &spec.Containers[i]
		c.Secrets = slices.Clone(c.Secrets)
		for k, use := range c.Secrets {
			c.Secrets[k].Ref = rotations[use.Secret].apply(use.Ref)
		}
	}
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
