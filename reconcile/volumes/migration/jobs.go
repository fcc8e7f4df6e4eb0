package migration

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file keeps a version from starting on data that a restore has taken back to before its jobs.

// AwaitedJobsOn returns the keys of the jobs that the services of a stack await, if the job or the service uses some data
// itself or through a database. isUser reports whether a service mounts that data.
func AwaitedJobsOn(v *state.View, stack string, isUser func(key string) bool) (keys []string) {
	release := lookup.Applied(v, stack)
	uses := func(name string) bool {
		return isUser(state.ServiceKey(stack, name)) ||
			slices.ContainsFunc(DatabasesOf(v, stack, v.ServiceSpec(release.Services[name])), isUser)
	}
	for _, name := range release.Names() {
		for _, job := range images.AwaitedJobs(v, stack, name) {
			if uses(job) || uses(name) {
				keys = append(keys, state.ServiceKey(stack, job))
			}
		}
	}
	return keys
}

// UndoneJobOf returns a job with [state.Service.IsUndone] that must complete before a service or a later job runs, or "".
func UndoneJobOf(v *state.View, stack, service string) string {
	if !lookup.HasService(v, stack, func(svc *state.Service) bool { return svc.IsUndone }) {
		return ""
	}
	dependencies := lookup.WithDependencies(v, lookup.Applied(v, stack), service)
	for _, name := range slices.Concat(images.AwaitedJobs(v, stack, service), dependencies) {
		if name != service && lookup.Service(v, state.ServiceKey(stack, name)).IsUndone {
			return name
		}
	}
	return ""
}
