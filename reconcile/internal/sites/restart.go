package sites

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file finds the answers that a restart has outdated, as after a crash or a reboot.

// restartRest is how long restarted tasks must stay ready before their sites are requested. A proxy loads its routes in
// that time, and one that keeps crashing raises only its own alarm.
const restartRest = 3 * time.Second

// AwaitsAnswer reports whether a site of a stack is about to show whether it has survived a restart.
func (g *Groups) AwaitsAnswer(stack string) bool {
	return slices.ContainsFunc(Of(g.View, stack), func(s state.Site) bool {
		mayRecover := s.Grade == state.SiteFailing && !s.IsDown && s.Good != "" && s.Answer != state.AnswerErrors
		return mayRecover && !lastRestart(g.View, &s).IsZero() || !g.recheckAfter(&s).IsZero()
	})
}

// recheckAfter returns when a working site is due because of a restart, or zero. Open deployments request it themselves.
func (g *Groups) recheckAfter(s *state.Site) time.Time {
	mayHaveOlderLeader := g.View.Format < state.MachinesFormat // commands would wait for a request that it never sends
	if s.Grade != state.SiteWorking || s.IsTrial || mayHaveOlderLeader {
		return time.Time{}
	}
	restarted := lastRestart(g.View, s)
	if !restarted.After(s.Asked) || slices.ContainsFunc(g.ActiveStacksOf(s), deployment.IsOpen) {
		return time.Time{}
	}
	return restarted.Add(restartRest)
}

// lastRestart returns the time of the newest report of a restarted task in the stack of a site, or of its proxy. It is
// zero while one of their tasks is not ready, which its service reports.
func lastRestart(v *state.View, s *state.Site) (at time.Time) {
	keys := []string{s.Proxy}
	for key := range v.Services.Below(s.Stack + "/") {
		keys = append(keys, key)
	}
	for _, key := range keys {
		if key == "" || v.ServiceSpec(lookup.Service(v, key).Target).Job() {
			continue
		}
		for id, t := range v.TasksOf(key) {
			r := v.Reports.Ref(id)
			switch {
			case t.Value.Desired != state.DesiredRun || r == nil || r.Value.HasEnded():
			case !imagecheck.ReportOf(v, &t.Value).Ready():
				return time.Time{}
			case r.Value.Attempt > 1:
				at = plan.Later(at, r.At)
			}
		}
	}
	return at
}
