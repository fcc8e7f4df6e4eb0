package reconcile

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/builds"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// waitReason returns what the wanted release waits for: approval, then its builds, then a window.
func (s *stackRun) waitReason(rel *state.Release) *state.Reason {
	var why *state.Reason
	if rel.Stack.Gated() {
		why = s.gateReason(rel)
	}
	if why != nil && why.ID == ReasonApproval {
		return why
	}
	return cmp.Or(s.buildReason(), why)
}

func (s *stackRun) buildReason() *state.Reason {
	var waiting []string
	for _, c := range builds.BuiltContainers(s.v, builds.SpecsOfRelease(s.v, s.next.Wanted.Release)...) {
		e, _ := Builds.Get(s.v, builds.Name(s.name, c))
		switch b := &e.Value; {
		case b.Phase == BuildFailed:
			return new(plan.Reasonf(ReasonBuildFailed, "the build of %s failed: %s", c.Name, b.Error).
				Advise("see `gitopsctl build logs %s/%s`", s.name, b.Container))
		case b.Phase == BuildPending && len(b.Builders(s.v)) == 0:
			return new(plan.Reasonf(ReasonNoBuilder, "%s must be built, but no server has BuildKit", c.Name).
				Advise("install buildkitd and buildctl in the PATH of gitopsd on a server"))
		case b.Phase != BuildSucceeded:
			waiting = append(waiting, c.Name)
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	return new(plan.Reasonf(ReasonBuilding, "building %s", strings.Join(waiting, ", ")))
}

// recordBuildPlatforms restricts the wanted services to the platforms that they were built for.
func (s *stackRun) recordBuildPlatforms() {
	for hash, c := range builds.BuiltContainers(s.v, builds.SpecsOfRelease(s.v, s.next.Wanted.Release)...) {
		build, _ := Builds.Get(s.v, builds.Name(s.name, c))
		spec, _ := s.v.Specs.Get(hash)
		if only := []string{build.Value.Platform}; c.Platform == "" && !slices.Equal(spec.Value.Platforms, only) {
			spec.Value.Platforms = only
			s.plan.Items = append(s.plan.Items, state.Item{state.Set(hash, spec.Value)})
		}
	}
}
