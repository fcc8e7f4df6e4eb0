package sites

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the answers that other tasks have given than those that run now, as after a crash or a reboot.

// taskSet describes the tasks of a site's stack and proxy. It is zero while one of them is not ready or is stopped,
// which its service reports.
type taskSet struct {
	attempts string    // see [state.Site.Attempts]
	reported time.Time // their newest report
}

func (g *Groups) tasksOf(s *state.Site) taskSet {
	scope := [2]string{s.Stack, s.Proxy}
	set, isKnown := g.tasks[scope]
	if isKnown {
		return set
	}
	keys := []string{s.Proxy}
	for key := range g.View.Services.Below(s.Stack + "/") {
		keys = append(keys, key)
	}
	if g.tasks == nil {
		g.tasks = map[[2]string]taskSet{}
	}
	g.tasks[scope] = readTasks(g.View, keys)
	return g.tasks[scope]
}

func readTasks(v *state.View, services []string) (set taskSet) {
	var attempts []string
	for _, key := range services {
		svc := lookup.Service(v, key)
		if key == "" || v.ServiceSpec(svc.Target).Job() {
			continue
		}
		if svc.Hold == state.HoldStopped || svc.Step == state.StepUpdating {
			return taskSet{}
		}
		for id, t := range v.TasksOf(key) {
			r, _ := v.Reports.Get(id)
			switch {
			case t.Value.Desired != state.DesiredRun || r.Value.HasEnded():
			case !imagecheck.ReportOf(v, &t.Value).Ready() || nodes.IsAbsent(v, t.Value.Node):
				return taskSet{}
			default:
				attempts = append(attempts, imagecheck.AttemptOf(v, id))
				set.reported = plan.Later(set.reported, r.At)
			}
		}
	}
	set.attempts = manifest.Hash(attempts)[:12]
	return set
}

// haveTasksChanged reports whether the tasks of a site have changed outside a deployment, which requests it itself.
func (g *Groups) haveTasksChanged(s *state.Site) bool {
	current := g.tasksOf(s).attempts
	return current != "" && current != s.Attempts && !slices.ContainsFunc(g.ActiveStacksOf(s), deployment.IsOpen)
}

// AwaitsAnswer reports whether a site of a stack is about to show whether it has survived a change of its tasks.
func (g *Groups) AwaitsAnswer(stack string) bool {
	if g.View.Format < state.PollingFormat { // status also reads the log of an older leader, which stores no attempts
		return false
	}
	return slices.ContainsFunc(Of(g.View, stack), func(s state.Site) bool {
		mayRecover := s.Grade == state.SiteFailing && !s.IsDown && s.Good != "" && s.Answer != state.AnswerErrors
		return (mayRecover || s.Grade == state.SiteWorking) && g.haveTasksChanged(&s)
	})
}

// isDueForTasks reports whether a site is requested because its tasks have changed.
func (r *round) isDueForTasks(t *discovery.Target, s *state.Site, w *watch) bool {
	if s.IsTrial || t.Kind == discovery.KindClients || !r.groups.haveTasksChanged(s) {
		return false
	}
	tasks := r.groups.tasksOf(s)
	isBeingRetried := w.attempts == tasks.attempts && (!s.FailingSince.IsZero() || !w.unknown.IsZero())
	return !isBeingRetried && r.isAfter(tasks.reported.Add(taskRest))
}

// mayBeRestarting reports whether changed tasks explain the answer of a site.
func (r *round) mayBeRestarting(s *state.Site) bool {
	isRecent := r.now.Log.Before(r.groups.tasksOf(s).reported.Add(deployment.NormalStart))
	return isRecent && mayBeStarting(s.Answer) && r.groups.haveTasksChanged(s)
}
