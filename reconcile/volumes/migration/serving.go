package migration

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file tells a broken build from a migration, by what the old version does on the same data.

// isBrokenBesideStable reports whether a new task has a confirmed error page while the old version serves. The data is
// then within the old version's reach, so a rollback needs no restore. Local data and a failure_action have their own rules.
func isBrokenBesideStable(v *state.View, svc *state.Service, t *state.Task) bool {
	hasOwnRule := v.ServiceSpec(svc.Target).Update.FailureAction != "" || MayHaveMigrated(v, t.Key(), svc)
	return !hasOwnRule && findErrorPage(v, t).ID != "" && isStableServing(v, svc, t)
}

// isStableServing reports whether a ready task of the stable version gets traffic beside a new one, and no site fails.
func isStableServing(v *state.View, svc *state.Service, next *state.Task) bool {
	serves := func(t rollout.Task) bool {
		isReachable := !nodes.IsAbsent(v, t.Node) && !nodes.IsUnheard(v, t.Node)
		getsTraffic := !slices.Contains(svc.Withheld, t.Gen) && !slices.Contains(svc.Aside, t.Spec)
		isReady := t.Desired == state.DesiredRun && imagecheck.ReportOf(v, &t.Task).Ready()
		return t.Spec != svc.Target && isReachable && getsTraffic && isReady
	}
	fails := func(site state.Site) bool { return site.Service == next.Service && site.Grade == state.SiteFailing }
	return slices.ContainsFunc(deployment.TasksOf(v, next.Key()), serves) && !slices.ContainsFunc(sites.Of(v, next.Stack), fails)
}
