package imagecheck

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file recognizes a worker that shares the image of a web service, and so a health check that is not meant for it.

// MayBeWorker reports whether a service replaces the command of its image but not its check, and declares no way in.
func MayBeWorker(spec *manifest.Service) bool {
	if spec.Job() || len(spec.Ports)+len(spec.Routes) > 0 || spec.NetworkMode == "host" || !leavesCheckToImage(spec) {
		return false
	}
	c := spec.Main()
	return (c.Command != nil || c.Entrypoint != nil) && !slices.ContainsFunc(spec.Containers, hasOwnCheck)
}

// IsWorker reports whether a task may be one, and no version of its service has shown otherwise.
func IsWorker(v *state.View, svc *state.Service, t *state.Task) bool {
	return v.Format >= state.WorkersFormat && !svc.HasServed && MayBeWorker(v.ServiceSpec(t.Spec))
}

// IsForeign reports whether only such a check keeps a task from being ready. A first version has the check's retries to
// show that it is no worker.
func IsForeign(v *state.View, svc *state.Service, t *state.Task, r *state.Report) bool {
	return awaitsCheck(r) && (svc.Stable != "" || HasFailed(r)) && IsWorker(v, svc, t)
}
