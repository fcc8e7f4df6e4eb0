package builder

import (
	"errors"
	"regexp"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
)

// This file decides whether and when a failed build is repeated.

const (
	maxFailures = 3
	// The pause grows by pauseStep with each attempt, up to maxPause.
	pauseStep, maxPause = 30 * time.Second, 2 * time.Minute
	// quietWaits attempts take about five minutes, after which a registry that is away is reported.
	quietWaits = 4
	// missingWaits attempts take about an hour, for which a pull also waits for CI to push an image.
	missingWaits = 32
)

var (
	errBaseImage = errors.New("base image")
	errTimeout   = errors.New("timed out")
	// invalidDockerfile matches the errors of BuildKit that only a commit can end.
	invalidDockerfile = regexp.MustCompile(`^(dockerfile parse error|failed to (parse|process)|base name)`)
)

// recordFailure queues a build again, unless its attempts are used up. Only one that awaits a registry has no error.
func recordFailure(b *builds.Build, failure error, message string) {
	isAway := errors.Is(failure, errBaseImage) && errors.Is(failure, runtime.ErrUnavailable)
	isLate := errors.Is(failure, runtime.ErrImageMissing) && b.Waits < missingWaits
	b.Phase, b.Awaits = builds.BuildPending, ""
	if isAway || isLate {
		b.Waits++
	} else {
		b.Failures++
	}
	if isAway && b.Waits <= quietWaits && b.Error == "" {
		b.Awaits = message
		return
	}
	b.Error = message
	if b.Failures >= maxFailures || errors.Is(failure, errTimeout) || invalidDockerfile.MatchString(message) {
		b.Phase = builds.BuildFailed
	}
}

// isPausing reports whether a build is not to be repeated yet. since is when this node first saw the record.
func isPausing(b *builds.Build, since time.Time) bool {
	return time.Since(since) < min(time.Duration(b.Failures+b.Waits)*pauseStep, maxPause)
}
