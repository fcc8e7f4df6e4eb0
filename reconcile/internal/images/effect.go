package images

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file compares specs by the digests that run, so that writing one down restarts nothing.

// EffectOf returns what changing from a stored spec to next means for the tasks of a service.
func EffectOf(v *state.View, stack, from string, next *manifest.Service) manifest.Effect {
	old := v.FindSpec(from)
	if old == nil {
		return manifest.Replace
	}
	effect := manifest.EffectOf(old, next)
	if effect != manifest.Replace {
		return effect
	}
	restated, isRestated := restate(v, stack, from, next)
	if old.Release != next.Release && onlyNamesDigests(v, stack) { // a hook runs again only for a change
		restated.Release = next.Release
		isRestated = true
	}
	if !isRestated {
		return effect
	}
	return max(manifest.InPlace, manifest.EffectOf(&restated, next))
}

// restate returns a stored spec with the references of next, wherever those name the tag and digest that it runs.
func restate(v *state.View, stack, hash string, next *manifest.Service) (spec manifest.Service, isRestated bool) {
	spec = *v.ServiceSpec(hash)
	for i := range spec.Containers {
		was := &spec.Containers[i]
		c := next.Container(was.Name)
		if c == nil || was.Image == c.Image && was.Digest == c.Digest {
			continue
		}
		tag, written, _ := strings.Cut(c.Image, "@")
		digest := cmp.Or(written, c.Digest)
		if digest == "" || tag != was.Image || !runsDigest(v, stack, hash, was.Name, digest) {
			continue
		}
		spec.Containers = slices.Clone(spec.Containers)
		spec.Containers[i].Image = c.Image
		spec.Containers[i].Digest = c.Digest
		isRestated = true
	}
	return spec, isRestated
}

// runsDigest reports whether a container has a digest in each current task of a spec. Without tasks, its pin decides.
func runsDigest(v *state.View, stack, hash, container, digest string) bool {
	key := state.ServiceKey(stack, v.ServiceSpec(hash).Name)
	restarts := lookup.Service(v, key).Restart
	isJob := v.ServiceSpec(hash).Job()
	hasTask := false
	for _, e := range v.TasksOf(key) {
		t := &e.Value
		if isEarlierRun := isJob && t.Restart < restarts; t.Spec != hash || t.Desired == state.DesiredStop || isEarlierRun {
			continue
		}
		if digestOfTask(v, t, container) != digest {
			return false
		}
		hasTask = true
	}
	return hasTask || PinOf(v, stack, hash, container) == digest
}

func digestOfTask(v *state.View, t *state.Task, container string) string {
	return cmp.Or(lookup.Report(v, t.ID).Images[container], t.Images[container])
}

// onlyNamesDigests reports whether the applied release differs from the stable one only by digests that already run.
func onlyNamesDigests(v *state.View, stack string) bool {
	s := lookup.Stack(v, stack)
	applied := lookup.Release(v, s.Applied)
	stable := lookup.Release(v, s.Stable)
	namesDigest := false
	for _, name := range applied.Names() {
		if stable.Services[name] == applied.Services[name] {
			continue
		}
		next := v.ServiceSpec(applied.Services[name])
		restated, isRestated := restate(v, stack, stable.Services[name], next)
		restated.Release = next.Release
		if !isSameInGit(&restated, next) {
			return false
		}
		namesDigest = namesDigest || isRestated && strings.Contains(next.Main().Image, "@")
	}
	return namesDigest && len(applied.Services) == len(stable.Services)
}

// ResolvesAgain reports whether the update from old to next resolves the tag of one of its containers again. A new
// secret does not where it would take an untried image past the steps of a rollout.
func ResolvesAgain(old, next *manifest.Service, c *manifest.Container) bool {
	if !FollowsTag(c) {
		return false
	}
	change := deployment.ChangeOf(old.AsInGit(), next.AsInGit())
	hasSteps := len(next.Canary) > 0 || next.BlueGreen != nil
	return change != 0 && !(hasSteps && change == deployment.NewValues)
}

// ChangesOnlyNextRun reports whether a job only gets digests for its next run. old may be nil.
func ChangesOnlyNextRun(old, next *manifest.Service) bool {
	return old != nil && (old.IsRefreshed() || next.IsRefreshed()) && isSameInGit(old, next) && deployment.ChangeOf(old, next) == 0
}
