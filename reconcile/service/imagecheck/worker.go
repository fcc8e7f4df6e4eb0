package imagecheck

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file recognizes a worker that shares the image of a web service, and so a health check that is not meant for it.

// MayBeWorker reports whether a service replaces the command of its image but not its check, and declares no way in.
func MayBeWorker(spec *manifest.Service) bool {
	if spec.Job() || !leavesCheckToImage(spec) || looksLikeServer(spec) {
		return false
	}
	return !slices.ContainsFunc(spec.Containers, hasOwnCheck)
}

// looksLikeServer reports whether a service declares a way in, or runs the command for which its image was made.
func looksLikeServer(spec *manifest.Service) bool {
	c := spec.Main()
	return len(spec.Ports)+len(spec.Routes) > 0 || c.Command == nil && c.Entrypoint == nil
}

// IsWorker reports whether a task may be one, and no version of its service has shown otherwise. The worker and
// status also ask under an older leader, which does not record that.
func IsWorker(v *state.View, svc *state.Service, t *state.Task) bool {
	return v.Format >= state.WorkersFormat && !svc.HasServed && MayBeWorker(v.ServiceSpec(t.Spec))
}

// IsForeign reports whether only such a check keeps a task from being ready. A server that fails to start looks the same,
// so it takes a deployed version that has not listened, or else the service that the check is meant for.
func IsForeign(v *state.View, svc *state.Service, t *state.Task, r *state.Report) bool {
	if !awaitsCheck(r) || !IsWorker(v, svc, t) {
		return false
	}
	spec := v.ServiceSpec(t.Spec)
	showsSockets := spec.NetworkMode != "host"
	return svc.Stable != "" && showsSockets || sharesImageWithServer(v, t.Stack, spec)
}

// sharesImageWithServer reports whether a stack runs the image of a worker in a server. Another worker does not count.
func sharesImageWithServer(v *state.View, stack string, worker *manifest.Service) bool {
	release := lookup.Applied(v, stack)
	for _, name := range release.Names() {
		other := v.ServiceSpec(release.Services[name])
		isServer := !other.Job() && (looksLikeServer(other) || lookup.Service(v, state.ServiceKey(stack, name)).HasServed)
		if isServer && other.Main().Image == worker.Main().Image {
			return true
		}
	}
	return false
}
