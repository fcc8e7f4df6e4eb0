package alerting

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// addLastFailure sets [Alert.Failed] and [Alert.IsServing].
func (s *Assessment) addLastFailure(a *Alert) {
	const rounding = 2 // seconds between a restart and its event
	svc := s.service(a.Subject)
	if run := status.LastRun(svc.Tasks); a.Reason == catalog.JobFailed && run != nil && run.Report.Phase == state.PhaseFailed {
		a.Failed = run.Since.UTC()
	}
	at := slices.IndexFunc(svc.Tasks, func(t status.TaskStatus) bool { return t.ID == a.Task })
	if at < 0 || a.Kind != api.ConcernService || a.Site != "" {
		return
	}
	o := svc.Tasks[at].Report.Outage
	isCurrent := o.EndedUnix == 0 || a.IsCrash() && o.EndedUnix+rounding >= a.Since.Unix()
	if isCurrent && o.BeganUnix != 0 {
		a.Failed = time.Unix(max(o.BeganUnix, o.LatestUnix), 0).UTC()
		a.IsServing = o.EndedUnix != 0 && svc.Ready >= svc.Desired
	}
}

// ListenedAt returns when a task of a service last reported its open ports, or zero. Without a health check, a task is
// ready before that, so isOpening is set while all have just started, and a port or site awaits them.
func (s *Assessment) ListenedAt(o Origin) (last time.Time, isOpening bool) {
	svc := s.service(o.Subject)
	for i := range svc.Tasks {
		switch t := &svc.Tasks[i]; {
		case !t.Report.Ready():
		case t.Report.Sockets == nil: // its node has yet to look, or does not
			isOpening = isOpening || s.now.Wall.Sub(startOf(t)) < MinClearFor
		case len(t.Report.Sockets.Open) == 0:
			isOpening = isOpening || s.now.Wall.Sub(startOf(t)) < MaxGrace
		case t.Since.After(last):
			last = t.Since.UTC()
		}
	}
	hasSite := slices.ContainsFunc(s.stacks[o.Stack].Sites, func(site state.Site) bool { return site.Service == svc.Name })
	return last, isOpening && last.IsZero() && (hasSite || len(svc.Ports) > 0 || s.hasListened(o.Subject))
}

func (s *Assessment) hasListened(service string) bool {
	e, _ := s.view.Services.Get(service)
	return e.Value.Baseline != nil && len(e.Value.Baseline.Open) > 0
}

// IsFailing reports whether `status` has an error about a service.
func (s *Assessment) IsFailing(service string) bool {
	return slices.ContainsFunc(s.concerns, func(c api.Concern) bool {
		return c.Kind == api.ConcernService && c.Subject == service && c.Severity.AtLeast(api.SeverityError)
	})
}

// IsMeantToStop reports whether a command has stopped a service. The pause for a backup says nothing about its health.
func (s *Assessment) IsMeantToStop(service string) bool {
	return !s.stoppedSince(service).IsZero() && s.service(service).Reason.ID != catalog.VolumeHeld
}

// ServedAgain returns the wall time at which a service and its sites last recovered, or zero if none has since began.
func (s *Assessment) ServedAgain(o Origin, began time.Time) time.Time {
	ends := []time.Time{{}}
	tasks, sites := s.service(o.Subject).Tasks, s.stacks[o.Stack].Sites
	for i := range tasks {
		ends = append(ends, time.Unix(tasks[i].Report.Outage.EndedUnix, 0))
	}
	for i := range sites {
		if state.ServiceKey(o.Stack, sites[i].Service) == o.Subject {
			ends = append(ends, sites[i].Recovered)
		}
	}
	if last := slices.MaxFunc(ends, time.Time.Compare); last.Unix() > 0 && !last.Before(began) {
		return last.UTC()
	}
	return time.Time{}
}
