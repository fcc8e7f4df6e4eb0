package manifest

import (
	"cmp"
	"time"
)

// The defaults that [Resolve] writes into each service. They follow "deploy" in the Compose specification and SwarmKit,
// unless noted.
const (
	DefaultStopGrace   = Duration(10 * time.Second)
	DefaultMonitor     = Duration(5 * time.Second)
	DefaultDeadline    = Duration(5 * time.Minute) // Swarm has no deadline
	DefaultDelay       = Duration(time.Second)     // base of the restart backoff; Swarm waits a fixed 5s
	DefaultInterval    = Duration(30 * time.Second)
	DefaultTimeout     = Duration(30 * time.Second)
	DefaultStartPoll   = Duration(5 * time.Second)  // start_interval
	DefaultReadiness   = Duration(10 * time.Second) // interval and timeout; Compose has no readiness probes
	DefaultRetries     = 3
	DefaultPids        = 4096
	DefaultLogMaxSize  = Bytes(10 << 20)
	DefaultLogMaxFile  = 5
	DefaultPruneBudget = 50 // percent

	DefaultHistory      = 3 // Kubernetes' successfulJobsHistoryLimit
	DefaultBackoffLimit = 6 // Kubernetes' backoffLimit, for runs of a schedule
)

// Resolve writes the defaults of this version into a service, so that an accepted spec stays the same when defaults
// change. An unset failure action stays empty: it depends on whether there is a stable revision when a rollout fails.
func Resolve(s *Service) {
	if s.StopGrace == 0 {
		s.StopGrace = DefaultStopGrace
	}
	if s.Restart.Condition == "" {
		s.Restart.Condition = RestartAny
	}
	if s.Restart.Delay == 0 && s.Restart.Condition != RestartNever {
		s.Restart.Delay = DefaultDelay
	}
	if sched := s.Schedule; sched != nil {
		if sched.History == 0 {
			sched.History = DefaultHistory
		}
		// A run that never ends would block all later runs.
		if s.Restart.MaxAttempts == 0 && s.Restart.Condition != RestartNever {
			s.Restart.MaxAttempts = DefaultBackoffLimit
		}
	}
	for _, u := range []*UpdatePolicy{&s.Update, &s.Rollback} {
		if u.Monitor == 0 {
			u.Monitor = DefaultMonitor
		}
		if u.Deadline == 0 {
			u.Deadline = DefaultDeadline
		}
	}
	for i := range s.Containers {
		c := &s.Containers[i]
		if c.Probe != nil {
			c.Probe.Timing = c.Probe.Timing.WithDefaults(nil)
		}
		if c.Readiness != nil { // Kubernetes' timing, with more frequent checks during the start
			t := &c.Readiness.Timing
			t.Interval, t.Timeout, t.StartInterval = cmp.Or(t.Interval, DefaultReadiness),
				cmp.Or(t.Timeout, DefaultReadiness), cmp.Or(t.StartInterval, Duration(time.Second))
			*t = t.WithDefaults(nil)
		}
		if c.Resources.Pids == 0 {
			c.Resources.Pids = DefaultPids
		}
		if c.Logging.MaxSize == 0 {
			c.Logging.MaxSize = DefaultLogMaxSize
		}
		if c.Logging.MaxFile == 0 {
			c.Logging.MaxFile = DefaultLogMaxFile
		}
	}
}

// WithDefaults fills in the unset fields from the image's check, as Docker does, or else from Compose's defaults.
// [Resolve] leaves a container's check as written, because only the node knows the image.
func (h Health) WithDefaults(image *Health) Health {
	if image == nil {
		image = &Health{}
	}
	if len(h.Test) == 0 {
		h.Test = image.Test
	}
	h.Interval = cmp.Or(h.Interval, image.Interval, DefaultInterval)
	h.Timeout = cmp.Or(h.Timeout, image.Timeout, DefaultTimeout)
	h.StartPeriod = cmp.Or(h.StartPeriod, image.StartPeriod)
	h.StartInterval = cmp.Or(h.StartInterval, image.StartInterval, DefaultStartPoll)
	h.Retries = cmp.Or(h.Retries, image.Retries, DefaultRetries)
	return h
}
