package sites

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file locates the failure of a site behind a proxy. Its task is requested directly. If that answers while the
// proxy is silent, another host of the proxy shows whether the proxy hangs.

// suspicions has the times after which further sites must answer, because one has begun to fail through its proxy.
type suspicions struct {
	ofService map[string]time.Time      // for its direct requests
	ofHost    map[*state.Site]time.Time // for another host of the proxy

	byStack   map[string][]*state.Site
	receivers map[*state.Site]string // the tasks that get their requests
}

func (r *round) findSuspicions() {
	r.ofService = map[string]time.Time{}
	r.ofHost = map[*state.Site]time.Time{}
	r.receivers = map[*state.Site]string{}
	for _, id := range r.ids {
		t, s := r.targets[id], r.sites[id]
		if t == nil || s == nil || !failsAtProxy(s) || s.IsUnrelated && !s.Answer.IsSilence() {
			continue
		}
		r.ofService[t.Service] = plan.Later(r.ofService[t.Service], s.FailingSince)
		if witness := r.findWitness(t, s); witness != nil {
			r.ofHost[witness] = plan.Later(r.ofHost[witness], s.FailingSince)
		}
	}
}

func failsAtProxy(s *state.Site) bool {
	return s.Proxy != "" && !s.IsTrial && s.Grade == state.SiteFailing && s.Answer != state.AnswerNoTask
}

// suspectedSince returns the time after which the failure of another site needs an answer of this one, or zero.
func (r *round) suspectedSince(s *state.Site) time.Time {
	if s.Proxy != "" || s.IsTrial || s.Answer == state.AnswerErrors {
		return r.ofHost[s]
	}
	return plan.Later(r.ofHost[s], r.ofService[state.ServiceKey(s.Stack, s.Service)])
}

// AnswersDirectly reports whether the task of a site has answered since the site began to fail through its proxy.
// others must include the sites of its service.
func AnswersDirectly(site *state.Site, others []*state.Site) bool {
	hasAnswered := func(o *state.Site) bool {
		isAnswer := o.Grade == state.SiteWorking || o.Answer == badRequest // it may trust only its proxy
		return isDirect(o, site) && isAnswer && o.Asked.After(site.FailingSince)
	}
	return site.Proxy != "" && slices.ContainsFunc(others, hasAnswered) && !failsDirectly(site, others)
}

func failsDirectly(site *state.Site, others []*state.Site) bool {
	return slices.ContainsFunc(others, func(o *state.Site) bool {
		return isDirect(o, site) && (o.Grade == state.SiteFailing || o.Answer == state.AnswerTimeout && o.Good != "")
	})
}

// isDirect reports whether a record is that of a request which the task of a site gets without a proxy.
func isDirect(record, site *state.Site) bool {
	return isOfSameService(record, site) && record.Proxy == "" && !record.IsTrial && record.Answer != state.AnswerErrors
}

// neighborsOf returns the records of a site's stack.
func (r *round) neighborsOf(s *state.Site) []*state.Site {
	if r.byStack == nil {
		r.byStack = map[string][]*state.Site{}
		for _, id := range r.ids {
			if site := r.sites[id]; site != nil {
				r.byStack[site.Stack] = append(r.byStack[site.Stack], site)
			}
		}
	}
	return r.byStack[s.Stack]
}

// accusesProxy reports whether a site gets no answer at all from its proxy, while its task answers directly.
func (r *round) accusesProxy(s *state.Site) bool {
	return failsAtProxy(s) && s.Answer.IsSilence() && AnswersDirectly(s, r.neighborsOf(s))
}

// otherHosts returns the other hosts that are requested at the same task of a site's proxy.
func (r *round) otherHosts(t *discovery.Target, s *state.Site) (hosts []*state.Site) {
	for _, id := range r.ids {
		target, other := r.targets[id], r.sites[id]
		isHost := target != nil && other != nil && other != s && !other.IsTrial && target.Kind == discovery.KindProxied
		if isHost && target.Receiver() == t.Proxy && r.receiverOf(target, other) == r.receiverOf(t, s) {
			hosts = append(hosts, other)
		}
	}
	return hosts
}

func (r *round) receiverOf(t *discovery.Target, s *state.Site) string {
	task, isKnown := r.receivers[s]
	if !isKnown {
		to, _ := r.prepare(t, new(*s))
		task = to.Task
		r.receivers[s] = task
	}
	return task
}

// isReaction reports whether an answer shows that a proxy is alive.
func isReaction(answer state.SiteAnswer) bool {
	return statusOf(answer) != 0 || answer == state.AnswerNoRoute || answer == state.AnswerLoop
}

// hasReactedSince reports whether one of some hosts has answered after a site began to fail.
func hasReactedSince(hosts []*state.Site, s *state.Site) bool {
	return slices.ContainsFunc(hosts, func(o *state.Site) bool { return isReaction(o.Answer) && o.Asked.After(s.FailingSince) })
}

// findWitness returns the host that shows whether the proxy of a site hangs. It returns nil if there is none, or if
// that is known.
func (r *round) findWitness(t *discovery.Target, s *state.Site) (witness *state.Site) {
	if s.IsProxyHung || !r.accusesProxy(s) {
		return nil
	}
	hosts := r.otherHosts(t, s)
	if hasReactedSince(hosts, s) || slices.ContainsFunc(hosts, r.accusesProxy) {
		return nil
	}
	isIdeal := func(o *state.Site) bool { return !isOfSameService(o, s) && !isDenial(o.Answer) }
	for _, other := range hosts {
		isUsable := isReaction(other.Answer) && whyUnpolled(r.v, other) == ""
		if isUsable && (witness == nil || isIdeal(other) && !isIdeal(witness)) {
			witness = other
		}
	}
	return witness
}

// isProxyHung returns [state.Site.IsProxyHung]. A site whose task gets no direct request follows the other hosts.
func (r *round) isProxyHung(t *discovery.Target, s *state.Site) bool {
	if t.Proxy == "" || !s.Answer.IsSilence() || failsDirectly(s, r.neighborsOf(s)) {
		return false
	}
	hosts := r.otherHosts(t, s)
	return !hasReactedSince(hosts, s) && (r.accusesProxy(s) || slices.ContainsFunc(hosts, r.accusesProxy))
}
