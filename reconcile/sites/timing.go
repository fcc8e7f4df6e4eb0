package sites

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file has all durations of the package.

// When a site is requested.
const (
	pollPeriod = 5 * time.Minute
	// pollSlot spreads the polls of a period over ten batches, so that an idle leader wakes only for those.
	pollSlot = pollPeriod / 10
	// longestPause is how long polls wait for a deployment or a backup.
	longestPause = 30 * time.Minute
	// problemPeriod is the longest time until the end of a reported problem is noticed.
	problemPeriod = time.Minute
	// taskRest is how long changed tasks must stay ready before their sites are requested. A proxy loads its routes in
	// that time, and one that keeps crashing raises only its own alarm.
	taskRest = 3 * time.Second
	// unreadyInterval is the longest time between two requests to a task that is not ready. Nothing else would show
	// that the program hangs.
	unreadyInterval = 15 * time.Second
	// unknownRetry is the time between two requests to a node that the leader does not reach.
	unknownRetry = time.Second
)

// When an answer counts.
const (
	// A failure is confirmed when it has lasted this long while nothing changed:
	errorGrace   = 10 * time.Second // the program itself answers
	gatewayGrace = 20 * time.Second // a proxy may not have noticed a task; Traefik polls Swarm every 15 seconds

	longestWarmUp = 5 * time.Minute  // limits [state.Site.WarmUp]
	restartTime   = 20 * time.Second // after a change of a node or of the leader, tasks may be starting again
	unknownWait   = 30 * time.Second // for a node that the leader does not reach
	clientSilence = 10 * time.Second // the errors of clients count if they are this recent
	mismatchGrace = 2 * time.Minute  // a proxy may serve its default certificate while it starts
)

// graceOf returns how long a site must fail while nothing changes.
func graceOf(s *state.Site, hasNewImage, mayMigrate bool) time.Duration {
	switch {
	case s.Answer == notFound && hasNewImage: // some programs answer so between their migrations and their readiness
		return deployment.NormalStart
	case s.Answer == serverError && hasNewImage && mayMigrate: // its tables may not exist yet
		return deployment.NormalStart
	case !mayBeStarting(s.Answer):
		return errorGrace
	case s.IsDown: // it has had its time before a rollback
		return max(errorGrace, 2*s.WarmUp)
	case s.Good == "":
		return deployment.NormalStart
	}
	return max(gatewayGrace, 2*s.WarmUp)
}

// retryDelay returns the time between the requests for a site that has not worked for some time.
func retryDelay(s *state.Site, lasted time.Duration, isAwaited bool) time.Duration {
	isUnrouted := s.Answer == state.AnswerNoRoute && s.AddedBy != ""
	switch {
	case s.Grade == state.SiteDoubted && (s.Answer == notFound || s.DropsLocalhost || isUnrouted):
		return min(max(lasted/2, time.Second), problemPeriod)
	case s.Grade == state.SiteDoubted:
		return min(max(lasted/2, time.Second), time.Hour)
	case isAwaited, !s.IsDown && lasted < errorGrace: // many uneven tries tell an outage from occasional errors
		return min(max(lasted/5, 100*time.Millisecond), time.Second)
	case s.IsDown:
		return min(max(lasted/5, time.Second), problemPeriod)
	}
	return min(max(lasted/20, time.Second), problemPeriod)
}

// unreadyDelay returns the time between the requests to a task that has not been ready for some time.
func unreadyDelay(lasted time.Duration) time.Duration {
	return min(max(lasted/4, time.Second), unreadyInterval)
}
