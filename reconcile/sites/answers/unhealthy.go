package answers

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds out whether a task serves although it does not pass the health check of its image.

// evidence is what the sites and ports of such a task show.
type evidence struct {
	works     string // describes one that works
	isCurrent bool   // that was seen while the check did not pass
	hasOutage bool   // another one does not work
}

// findEvidence prefers answers to sockets, because a program that hangs still listens.
func findEvidence(v *state.View, t *state.Task) (e evidence) {
	r := lookup.Report(v, t.ID)
	svc := lookup.Service(v, t.Key())
	if slices.Contains(svc.Withheld, t.Gen) || nodes.IsAbsent(v, t.Node) {
		return e
	}
	spec := v.ServiceSpec(t.Spec)
	e.hasOutage = len(spec.Routes) > 0 // they lead only to ready tasks
	hasSite := e.addSites(v, t)
	isWaived := svc.WaivedCheck != ""
	isSocketEnough := isWaived && !e.hasOutage || !hasSite && imagecheck.HasFailed(r)
	if e.works != "" || !isSocketEnough || r.Sockets == nil {
		return e
	}
	for _, entrance := range converge.Entrances(spec, r) {
		if !entrance.IsRoute && slices.Contains(r.Sockets.Open, entrance.Port) {
			e.works = strings.TrimSuffix(entrance.Name, "/tcp") + " is open"
			e.isCurrent = true
		}
	}
	return e
}

// addSites adds the graded sites of a task's service, and reports whether it has any.
func (e *evidence) addSites(v *state.View, t *state.Task) (hasSite bool) {
	isUnhealthy := lookup.Report(v, t.ID).Health == state.HealthUnhealthy
	for _, site := range sites.Of(v, t.Stack) {
		if site.Service != t.Service || site.Grade == "" {
			continue
		}
		hasSite = true
		isCurrent := site.ServedBy == imagecheck.AttemptOf(v, t.ID)
		isBeingRepeated := site.Grade == state.SiteWorking && site.Proxy == "" && isUnhealthy
		if isCurrent || isBeingRepeated {
			e.works = site.Describe()
		}
		e.isCurrent = e.isCurrent || isCurrent
		e.hasOutage = e.hasOutage || site.Grade == state.SiteFailing
	}
	return hasSite
}

// ServesUnchecked reports whether clients can use a service whose only task does not pass the check of its image. The
// warning is set once that check has failed.
func ServesUnchecked(v *state.View, key string) (serves bool, warning state.Reason) {
	t := imagecheck.FindUnpassed(v, key)
	if t == nil {
		return false, warning
	}
	e := findEvidence(v, t)
	if e.works == "" || e.hasOutage {
		return false, warning
	}
	if imagecheck.HasFailed(lookup.Report(v, t.ID)) || lookup.Service(v, key).WaivedCheck != "" {
		warning = plan.Reasonf(catalog.TaskUnhealthy, "the health check of its image does not pass, but %s", e.works).
			Advise("%s; %s", imagecheck.AdviseDisabling, imagecheck.AdviseRestarting)
	}
	return true, warning
}

// WaivedCheck returns the next value of [state.Service.WaivedCheck].
func WaivedCheck(v *state.View, key string, svc *state.Service) string {
	unpassed := imagecheck.FindUnpassed(v, key)
	if unpassed == nil && svc.WaivedCheck == "" {
		return ""
	}
	isWaived := svc.WaivedCheck != ""
	switch {
	case !isBetweenDeployments(v, key, svc):
	case unpassed != nil:
		isWaived = isWaived || imagecheck.HasFailed(lookup.Report(v, unpassed.ID)) && findEvidence(v, unpassed).isCurrent
	case hasHealthyTask(v, key):
		isWaived = false
	}
	switch {
	case !isWaived:
		return ""
	case hasOnlyInheritedCheck(v.ServiceSpec(svc.Target)):
		return svc.Target
	}
	return svc.WaivedCheck // for a rollback
}

// HasServed returns the next value of [state.Service.HasServed].
func HasServed(v *state.View, key string, svc *state.Service) bool {
	if svc.HasServed || !imagecheck.MayBeWorker(v.ServiceSpec(svc.Target)) {
		return svc.HasServed
	}
	for id, t := range v.TasksOf(key) {
		r := lookup.Report(v, id)
		listens := r.Sockets != nil && len(r.Sockets.Open)+len(r.Sockets.Loopback)+len(r.Sockets.IPv6Only) > 0
		exposed, _ := state.ExposedPorts.Get(v, t.Value.Spec+"/"+key)
		if listens || len(exposed.Value) > 0 || r.PassesImageCheck || slices.ContainsFunc(sites.Of(v, t.Value.Stack), func(s state.Site) bool {
			return s.Service == t.Value.Service
		}) {
			return true
		}
	}
	stable := v.ServiceSpec(svc.Stable)
	return len(stable.Ports)+len(stable.Routes) > 0
}

func hasOnlyInheritedCheck(spec *manifest.Service) bool {
	return imagecheck.IsUnpassed(spec, &state.Report{Phase: state.PhaseRunning, Health: state.HealthStarting})
}

func hasHealthyTask(v *state.View, key string) bool {
	for id, t := range v.TasksOf(key) {
		if r := lookup.Report(v, id); t.Value.Desired == state.DesiredRun && r.Running() && r.Ready() {
			return true
		}
	}
	return false
}
