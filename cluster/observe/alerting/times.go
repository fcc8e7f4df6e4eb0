package alerting

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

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
