package images

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/dependency"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file runs the jobs that a service awaits before it gets a digest that no spec has: one that pull_policy: always
// has resolved. The old digest stays pinned until they have completed, so that a lost replica comes back as it was.

// ReasonResolving is given for a task that is prepared only to find the digest of a tag; see [Pulled].
const ReasonResolving = "task.resolving"

// AwaitedJobs returns the jobs that must complete before a service starts, directly or through its dependencies.
func AwaitedJobs(v *state.View, stack, service string) []string {
	return awaitedJobs(v, lookup.Applied(v, stack), service)
}

func awaitedJobs(v *state.View, release *state.Release, service string) (jobs []string) {
	if v.ServiceSpec(release.Services[service]).Job() {
		return nil
	}
	roots := []string{service}
	if h := release.Stack.Hooks; h != nil && h.PreDeploy != "" && !slices.Contains(lookup.WithDependencies(v, release, h.PreDeploy), service) {
		roots = append(roots, h.PreDeploy)
		jobs = append(jobs, h.PreDeploy)
	}
	for _, name := range lookup.WithDependencies(v, release, roots...) {
		for _, d := range v.ServiceSpec(release.Services[name]).DependsOn {
			if d.Condition == manifest.Completed {
				jobs = append(jobs, d.Service)
			}
		}
	}
	slices.Sort(jobs)
	return slices.DeleteFunc(slices.Compact(jobs), func(name string) bool {
		spec := v.FindSpec(release.Services[name])
		return !deployment.IsOneTimeJob(spec) || spec.Replicas == 0 && !spec.IsGlobal()
	})
}

// Wait is what keeps a service from its new digest.
type Wait struct {
	// Jobs have not completed with the digests that they should have.
	Jobs []string
	// Failure is that of one of them, unless it is about to run again.
	Failure state.Reason

	due []string // their last run had other digests, and they can start now
}

// WaitOf returns what a service waits for, given the new digests in its stack.
func WaitOf(v *state.View, stack, service string, refreshes []state.Refresh) (w Wait) {
	for _, name := range AwaitedJobs(v, stack, service) {
		key := state.ServiceKey(stack, name)
		job := lookup.Service(v, key)
		want := lookup.Applied(v, stack).Services[name]
		isRunning, failure := dependency.JobProgress(v, key, job)
		isPaused := job.Step == state.StepPaused
		switch {
		case job.Target != want && job.Bad != want, deployment.IsRollingOut(job.Step), isRunning && !isPaused:
		case hasOtherDigests(v, stack, job, refreshes):
			w.due = append(w.due, name)
		case isPaused:
			w.Failure = cmp.Or(w.Failure, plan.OfService(name, job.Reason))
		case failure != nil:
			w.Failure = cmp.Or(w.Failure, plan.OfService(name, plan.PassOn(catalog.JobFailed, name+" failed: ", *failure)))
		default:
			continue
		}
		w.Jobs = append(w.Jobs, name)
	}
	w.due = slices.DeleteFunc(w.due, func(name string) bool {
		isEarlier := func(other string) bool { return other != name && slices.Contains(w.Jobs, other) }
		return slices.ContainsFunc(lookup.WithDependencies(v, lookup.Applied(v, stack), name), isEarlier)
	})
	return w
}

// newestFor returns the last new digest of a container's image, or the zero value.
func newestFor(c *manifest.Container, refreshes []state.Refresh) state.Refresh {
	for _, r := range slices.Backward(refreshes) {
		if r.Image == c.Image {
			return r
		}
	}
	return state.Refresh{}
}

// lastRun returns the newest task of a job's current run, or the zero value.
func lastRun(v *state.View, stack string, job *state.Service) (last state.Task) {
	for _, t := range v.TasksOf(state.ServiceKey(stack, v.ServiceSpec(job.Target).Name)) {
		isCurrent := t.Value.Spec == job.Target && t.Value.Restart == job.Restart
		if isCurrent && t.Value.Gen > last.Gen {
			last = t.Value
		}
	}
	return last
}

// hasOtherDigests reports whether the next run of a job would have other images than its last one.
func hasOtherDigests(v *state.View, stack string, job *state.Service, refreshes []state.Refresh) bool {
	spec := v.ServiceSpec(job.Target)
	last := lastRun(v, stack, job)
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		refresh := newestFor(&c, refreshes)
		ran := digestOfTask(v, &last, c.Name)
		if ran == "" { // its tasks have gone with their node, or it could not start
			return job.Started.Before(refresh.At)
		}
		return !c.IsBuilt() && ran != cmp.Or(refresh.Digest, PinOf(v, stack, job.Target, c.Name), ran)
	})
}

// Pulled returns the tags that the update of a service resolves again, without those that prove to be unchanged. A
// digest is empty until a node has resolved it. It returns none once a task of the update may have started, and
// none if neither a job nor a rolled-back digest makes the update wait for the result.
func Pulled(v *state.View, s *state.Stack, svc *state.Service, digestOf func(container string) string) (all []state.Refresh) {
	if svc.Stable == svc.Target || s.Pinned != nil {
		return nil
	}
	spec := v.ServiceSpec(svc.Target)
	for i := range spec.Containers {
		c := &spec.Containers[i]
		old := v.ServiceSpec(svc.Stable).Container(c.Name)
		if old == nil || old.Image != c.Image || !FollowsTag(c) || c.IsBuilt() {
			continue
		}
		if digest := digestOf(c.Name); digest != PinOf(v, s.Name, svc.Stable, c.Name) {
			all = append(all, state.Refresh{Service: spec.Name, Container: c.Name, Image: c.Image, Digest: digest, At: svc.Started})
		}
	}
	mayBeRolledBack := slices.ContainsFunc(all, func(r state.Refresh) bool { return mayResolveRolledBack(s, r.Image) })
	if len(all) == 0 || !mayBeRolledBack && len(AwaitedJobs(v, s.Name, spec.Name)) == 0 {
		return nil
	}
	for _, t := range v.TasksOf(state.ServiceKey(s.Name, spec.Name)) {
		if t.Value.Spec == svc.Target && t.Value.Desired == state.DesiredRun {
			return nil
		}
	}
	return all
}

// Incoming returns the new digests of a stack that its pull policies have resolved, and that no task has yet.
func Incoming(v *state.View, s *state.Stack) (all []state.Refresh) {
	if s.Outcome.Kind != "" && s.Outcome.Kind != state.Stalled {
		return nil
	}
	applied := lookup.Release(v, s.Applied)
	for key, e := range v.Services.Below(s.Name + "/") {
		if target := e.Value.Target; target == applied.Services[key[len(s.Name)+1:]] {
			all = append(all, Pulled(v, s, &e.Value, func(container string) string { return PinOf(v, s.Name, target, container) })...)
		}
	}
	slices.SortStableFunc(all, func(a, b state.Refresh) int { return a.At.Compare(b.At) })
	return slices.DeleteFunc(all, func(r state.Refresh) bool { return r.Digest == "" })
}

// StartDueJobs returns the changes that run the jobs of a stack again with the [Incoming] digests.
func StartDueJobs(v *state.View, s *state.Stack, now time.Time) (item state.Item) {
	incoming := Incoming(v, s)
	var due []string
	for _, r := range incoming {
		due = append(due, WaitOf(v, s.Name, r.Service, incoming).due...)
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(due))) {
		item = append(item, restartWith(v, s.Name, name, incoming, now)...)
	}
	return item
}

// restartWith pins the new digests of a job's images, and runs it again.
func restartWith(v *state.View, stack, name string, refreshes []state.Refresh, now time.Time) (item state.Item) {
	key := state.ServiceKey(stack, name)
	e, _ := v.Services.Get(key)
	svc := e.Value
	spec := v.ServiceSpec(svc.Target)
	for _, c := range spec.Containers {
		if r := newestFor(&c, refreshes); r.Digest != "" && r.Digest != PinOf(v, stack, svc.Target, c.Name) {
			item = append(item, state.Set(PinKey(stack, svc.Target, c.Name), state.Image{Ref: r.Image, Digest: r.Digest}))
		}
	}
	deployment.Restart(&svc, now)
	if svc.Bad != "" { // it still explains the rollback
		svc.Reason = e.Value.Reason
	}
	return append(item, state.Put(key, e.Version, svc))
}
