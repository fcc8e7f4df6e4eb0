package ties

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file orders a commit: on each network, new services start before the updates.

// listenWait is how long an update waits for a new service to listen. It may have no port.
const listenWait = deployment.NormalStart

// AwaitedNewcomer returns the key of a new service that is starting on a network of an updated one, or "".
func (c *Checker) AwaitedNewcomer(s *state.Stack, updated *manifest.Service, now time.Time) string {
	if c.newcomers == nil {
		c.newcomers = []data.User{}
		for name := range c.View.Stacks.All() {
			c.addNewcomers(lookup.Stack(c.View, name), now)
		}
	}
	if slices.ContainsFunc(c.newcomers, func(n data.User) bool { return c.mayNeed(n, s, updated) }) {
		return ""
	}
	for _, n := range c.newcomers {
		other := lookup.Stack(c.View, n.Stack)
		isOfCommit := other.Source == s.Source && !deployment.StartOf(other).After(s.Outcome.Started.Add(time.Second))
		if isOfCommit && c.canCall(n.Spec, updated) {
			return state.ServiceKey(n.Stack, n.Spec.Name)
		}
	}
	return ""
}

func (c *Checker) canCall(a, b *manifest.Service) bool {
	if c.sight == nil && !change.MayShareMachine(a, b) {
		c.sight = c.View.OverlayNetworks()
	}
	return c.sight.CanCall(a, b)
}

// mayNeed reports whether a new service waits for an update: it depends on it, takes something from it, or comes after
// a job that waits for it.
func (c *Checker) mayNeed(n data.User, s *state.Stack, updated *manifest.Service) bool {
	own := lookup.Stack(c.View, n.Stack)
	release := c.releaseUnderWay(own)
	needs := []string{n.Spec.Name}
	if hooks := n.Declarations.Hooks; hooks != nil {
		needs = append(needs, hooks.PreDeploy)
	}
	needs = lookup.WithDependencies(c.View, release, needs...)
	for _, name := range needs[1:] {
		spec := c.View.FindSpec(release.Services[name])
		if RunsOnce(spec) && c.canCall(spec, updated) && c.isChanging(own, release, spec.Name) {
			return true
		}
	}
	isDeclared := slices.Contains(n.Declarations.DependsOn, s.Name) || n.Stack == s.Name && slices.Contains(needs, updated.Name)
	return isDeclared || change.MayHandOver(c.View, s, updated, n)
}

// addNewcomers adds the new services of a stack that are on their way. Waiting serves no purpose once a predecessor has
// stopped.
func (c *Checker) addNewcomers(s *state.Stack, now time.Time) {
	release := c.releaseUnderWay(s)
	if release == nil || c.hasStoppedPredecessor(s) {
		return
	}
	if verdict := c.Check(s, false); verdict.Culprit != "" && (verdict.IsHeld || verdict.MustReturn) {
		return
	}
	for _, name := range change.Added(c.View, s, release) {
		spec := c.View.FindSpec(release.Services[name])
		if spec != nil && !spec.Job() && !deployment.IsStopped(c.View, s.Name, name) && c.isStarting(s, release, spec, now) {
			c.newcomers = append(c.newcomers, data.User{Stack: s.Name, Declarations: &release.Stack, Spec: spec})
		}
	}
}

// isStarting reports whether a new service does not listen yet, and has met no obstacle, which an update may remove.
func (c *Checker) isStarting(s *state.Stack, release *state.Release, spec *manifest.Service, now time.Time) bool {
	key := state.ServiceKey(s.Name, spec.Name)
	e, isKnown := c.View.Services.Get(key)
	if !isKnown || e.Value.Target != release.Services[spec.Name] {
		return !RunsOnce(spec)
	}
	return e.Value.Step != state.StepPaused && slices.ContainsFunc(deployment.TasksOf(c.View, key), func(t rollout.Task) bool {
		r := &t.Report
		if t.Spec != e.Value.Target || r.HasEnded() || r.Failures > 0 || r.Retry || nodes.IsAbsent(c.View, t.Node) {
			return false
		}
		if !r.Running() {
			return true
		}
		if r.Sockets == nil || len(r.Sockets.Open) > 0 {
			return !r.Ready() && now.Before(t.Since.Add(listenWait))
		}
		hasPorts := func(f manifest.Frontend) bool { return len(f.Ports) > 0 }
		declaresPort := len(r.Exposed) > 0 || slices.ContainsFunc(spec.Frontends, hasPorts)
		mayListen := declaresPort || e.Value.Baseline != nil || s.Ties != nil || e.Value.Step != state.StepDone
		return mayListen && now.Before(t.Since.Add(listenWait))
	})
}

func (c *Checker) hasStoppedPredecessor(s *state.Stack) bool {
	hasStopped := func(stack string) bool { return lookup.HasService(c.View, stack, change.WasHandedOver) }
	return hasStopped(s.Name) || slices.ContainsFunc(lookup.Ties(s).Takes, hasStopped)
}
