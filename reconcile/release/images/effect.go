package images

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file compares specs by the digests that run, so that writing one down or building it again restarts nothing.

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

// restate returns a stored spec with the references of next, wherever those name the tag and digest that it runs, or a
// build that has given that digest.
func restate(v *state.View, stack, hash string, next *manifest.Service) (spec manifest.Service, isRestated bool) {
	spec = *v.ServiceSpec(hash)
	for i := range spec.Containers {
		was := &spec.Containers[i]
		c := next.Container(was.Name)
		if c == nil || isSameTag(was, c) && was.Digest == c.Digest {
			continue
		}
		tag, written, _ := strings.Cut(c.Image, "@")
		digest := cmp.Or(written, c.Digest, builds.Of(v, stack, c).Digest)
		isSameSource := tag == was.Image || was.IsBuilt() && c.IsBuilt()
		if digest == "" || !isSameSource || !runsDigest(v, stack, hash, was, digest) {
			continue
		}
		spec.Containers = slices.Clone(spec.Containers)
		spec.Containers[i].Image = c.Image
		spec.Containers[i].Digest = c.Digest
		spec.Containers[i].Builds = c.Builds
		isRestated = true
	}
	return spec, isRestated
}

// runsDigest reports whether a container has a digest in each current task of a spec. Without tasks, its build
// or its pin decides.
func runsDigest(v *state.View, stack, hash string, c *manifest.Container, digest string) bool {
	key := state.ServiceKey(stack, v.ServiceSpec(hash).Name)
	restarts := lookup.Service(v, key).Restart
	isJob := v.ServiceSpec(hash).Job()
	hasTask := false
	for _, e := range v.TasksOf(key) {
		t := &e.Value
		if isEarlierRun := isJob && t.Restart < restarts; t.Spec != hash || t.Desired == state.DesiredStop || isEarlierRun {
			continue
		}
		if digestOfTask(v, t, c.Name) != digest {
			return false
		}
		hasTask = true
	}
	return hasTask || cmp.Or(builds.Of(v, stack, c).Digest, PinOf(v, stack, hash, c.Name)) == digest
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
		isExact := func(c manifest.Container) bool { return c.IsBuilt() || strings.Contains(c.Image, "@") }
		namesDigest = namesDigest || isRestated && slices.ContainsFunc(next.Containers, isExact)
	}
	return namesDigest && len(applied.Services) == len(stable.Services)
}

// IsSameImage reports whether two containers of a stack name the same image, or have builds that gave the same digest.
func IsSameImage(v *state.View, stack string, a, b *manifest.Container) bool {
	if digest := builds.Of(v, stack, a).Digest; digest != "" {
		return digest == builds.Of(v, stack, b).Digest
	}
	return a.Reference() == b.Reference() && a.TagCommit == b.TagCommit && reflect.DeepEqual(a.Builds, b.Builds)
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
