package decide

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file opens the published ports of a starting task one by one while no other task serves. The task may need one of
// them to become ready, as the host's own DNS server does.

// openEarlyPorts updates [state.Service.Early]. Without a reason to delay, a port opens as soon as the task listens on it.
func (s *serviceDraft) openEarlyPorts() {
	since := s.svc.Early.Since
	s.svc.Early = state.EarlyPorts{}
	hasReadiness := slices.ContainsFunc(s.target.Containers, func(c manifest.Container) bool { return c.Readiness != nil })
	if len(s.target.Ports) == 0 || hasReadiness || s.v.Format < state.ReplacementsFormat || s.svc.Hold == state.HoldStopped {
		return
	}
	var ports []string
	isDelayed := false
	for _, e := range s.v.TasksOf(s.key) {
		t := &e.Value
		report := imagecheck.ReportOf(s.v, t)
		if t.Desired != state.DesiredRun || !report.Running() || report.Sockets == nil {
			continue
		}
		if report.Ready() && !slices.Contains(s.svc.Withheld, t.Gen) {
			return
		}
		ports = append(ports, s.portsWithoutSite(t, report)...)
		isDelayed = isDelayed || !report.Ready() || len(state.CopiesOfTask(s.v, s.name, t.ID)) > 0
	}
	if len(ports) == 0 || state.UndoOf(s.v, s.key, s.svc).IsPending() {
		return
	}
	since = cmp.Or(since, s.now.Log)
	slices.Sort(ports)
	isClosed := func(port string) bool {
		if strings.HasSuffix(port, "/tcp") && s.svc.Gap.HasWaitedSince(since) {
			return s.svc.Gap.Waits
		}
		return !s.hasReached(since.Add(probation.CallerDelay))
	}
	ports = slices.DeleteFunc(slices.Compact(ports), func(port string) bool { return isDelayed && isClosed(port) })
	s.svc.Early = state.EarlyPorts{Since: since, Open: append([]string(nil), ports...)}
}

// portsWithoutSite returns the published ports on which a task listens, apart from those whose answers decide about it.
func (s *serviceDraft) portsWithoutSite(t *state.Task, report *state.Report) (ports []string) {
	var checked []string
	isProxy := false
	for _, e := range state.Sites.All(s.v) {
		site := &e.Value
		isProxy = isProxy || site.Proxy == s.key
		if site.Stack == s.name && site.Service == s.service {
			checked = append(checked, endpoints.SocketName(site.Port, "tcp"))
		}
	}
	entrances := converge.Entrances(s.v.ServiceSpec(t.Spec), report)
	for _, e := range entrances {
		isRouted := slices.ContainsFunc(entrances, func(o converge.Entrance) bool { return o.IsRoute && o.Port == e.Port })
		isProxyPort := isProxy && strings.HasSuffix(e.Port, "/tcp")
		hasSite := isRouted || slices.Contains(checked, e.Port) || isProxyPort
		if !hasSite && slices.Contains(report.Sockets.Open, e.Port) {
			ports = append(ports, e.Port)
		}
	}
	return ports
}
