package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the old and new tasks of a service from holding exclusive data at the same time.
//
// Data is exclusive if it is an anonymous volume or a writable mount on a path that the image
// declares as VOLUME. The leader updates such a service stop-first. It learns the VOLUME paths from
// task reports, which is too late if only the new image declares them. Each node therefore also
// delays the start of a conflicting task ([DataGates]), and the leader then stops the old one.

// startsFirst reports whether a replacement may start before the task it replaces has stopped.
func (s *serviceRun) startsFirst(target *manifest.Service) bool {
	return target.Update.StartFirst && !target.Single() && s.exclusion == rollout.ExcludeNone
}
