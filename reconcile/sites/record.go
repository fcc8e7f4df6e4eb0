package sites

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file writes an answer into the record of its site.

func (r *round) record(id string, t *discovery.Target) {
	s, w := r.sites[id], r.watches[id]
	if r.discardsEarly(t, s, w) || r.hasOnlyWaited(s, w) || r.awaitsNode(w) {
		return
	}
	before := *s
	s.Answer = r.interpret(t, w.open.answer)
	if t.Kind != discovery.KindClients {
		s.Detail = cmp.Or(r.describeRefusal(t, s), r.describeRefusalBehind(t, s), r.describeDistance(t, s))
	}
	r.recordGrade(t, s, &before, w)
	mayBeLeaving := t.Unknown.LooksLikeService && r.hasLeavingService(s)
	recordUpstream(s, t.Unknown, mayBeLeaving || w.open.isChanging && !r.hasSettled(t.Receiver()))
	siteID, _, _ := strings.Cut(id, "@")
	s.ServedBy = ""
	switch s.Grade {
	case state.SiteWorking:
		r.recordSuccess(id, t, &before)
	case "":
		clearFailure(s)
	default:
		if before.Grade == state.SiteWorking && s.FailingSince.IsZero() {
			s.Margin = manifest.Duration(w.sent.Sub(plan.Later(w.worked, before.Asked)).Truncate(time.Second))
		}
		r.recordFailure(t, s, w)
		r.recordRejection(t, s, r.sites[siteID])
	}
	if mayRecover := s.Grade == state.SiteFailing && !s.IsDown; !mayRecover && !s.IsTrial {
		s.Attempts = cmp.Or(w.attempts, s.Attempts)
	}
	if *s != before || !s.Asked.After(r.askAfter(s)) { // the same answer again is no news
		s.Changed = cmp.Or(s.Changed, s.Asked)
		s.Asked = w.sent
		if s.Answer != before.Answer {
			s.Changed = w.sent
		}
	}
}

// hasOnlyWaited reports whether a request has timed out while clients on the site's networks waited for an update. It is
// then repeated.
func (r *round) hasOnlyWaited(s *state.Site, w *watch) bool {
	own := lookup.Service(r.v, state.ServiceKey(s.Stack, s.Service))
	hasWaited := func(stack *state.Stack) bool {
		return lookup.HasService(r.v, stack.Name, func(svc *state.Service) bool {
			isBypassed := svc == own && s.Proxy == "" // a direct check never waits
			return svc.Gap.HasWaitedSince(w.sent) && !isBypassed
		})
	}
	isTimeout := w.open.answer == state.AnswerTimeout || w.open.answer == "504"
	if !isTimeout || !slices.ContainsFunc(r.groups.StacksOf(s), hasWaited) {
		return false
	}
	w.unknown = w.sent
	return true
}

// awaitsNode reports whether a node that has not answered gets more time.
func (r *round) awaitsNode(w *watch) bool {
	if w.open.answer == state.AnswerUnknown {
		w.unknown = plan.Earlier(w.unknown, w.sent)
		if r.now.Log.Before(w.unknown.Add(unknownWait)) {
			return true
		}
	}
	w.unknown = time.Time{}
	return false
}

// interpret corrects an answer by what is known about the site's proxy.
func (r *round) interpret(t *discovery.Target, answer state.SiteAnswer) state.SiteAnswer {
	isOfProxy := mayBeLogin(answer) || answer == state.AnswerTimeout || answer == badGateway || answer == "504"
	switch {
	case answer == state.AnswerNoRoute && !r.isFromProxy(t):
		return notFound
	case t.IsCutOff && isOfProxy:
		return state.AnswerCutOff
	}
	return answer
}

func (r *round) recordGrade(t *discovery.Target, s, before *state.Site, w *watch) {
	isWithoutHost := t.Kind == discovery.KindEntrance && t.Host == ""
	if isWithoutHost && s.Answer == state.AnswerDropped && before.Grade == state.SiteWorking && !w.open.isChanging {
		s.DropsLocalhost = true
	}
	s.IsOutside = t.Kind == discovery.KindProxied && isUpstreamDown(s, t.Unknown) && r.leadsOutside(t, s)
	s.Grade = r.gatherEvidence(t, s, before, w).grade()
	if s.Grade != state.SiteWorking && !s.IsTrial && r.isOnlyForTrials(t) {
		s.Grade = ""
	}
	s.IsOutside = s.IsOutside && s.Grade == state.SiteDoubted
	if before.Grade != state.SiteDoubted || s.Grade != state.SiteDoubted {
		s.ChangedBy = r.findChangedProxy(s)
	}
}

func (r *round) gatherEvidence(t *discovery.Target, s, before *state.Site, w *watch) *evidence {
	wasDoubted := before.Grade == state.SiteDoubted && before.Answer == s.Answer
	return &evidence{
		Site:            s,
		target:          t,
		isChanging:      w.open.isChanging,
		isPolled:        (w.open.phase == phaseConfirming || wasDoubted) && r.activityOf(s).opened.IsZero(),
		wasDoubted:      wasDoubted,
		isReconfigured:  s.Answer == state.AnswerDropped && r.isReconfigured(t),
		hasOtherHost:    t.IsOfProxy && r.hasTellingHost(t, s),
		isDroppedByTask: s.Answer == badGateway && r.directOf(t, s).Answer == state.AnswerDropped,
	}
}

// directOf returns the record of the request that a site's task gets without the proxy, or a zero one. Hosts with the
// same port share that request.
func (r *round) directOf(t *discovery.Target, s *state.Site) *state.Site {
	if t.Proxy == "" {
		return s
	}
	direct := r.twinOf(t, discovery.KindBehind)
	for i := 0; i < len(r.ids) && direct.URL == ""; i++ {
		other, site := r.targets[r.ids[i]], r.sites[r.ids[i]]
		if other != nil && site != nil && other.Kind == discovery.KindBehind && other.Service == t.Service {
			direct = site
		}
	}
	return direct
}

func (r *round) recordSuccess(id string, t *discovery.Target, before *state.Site) {
	s, w := r.sites[id], r.watches[id]
	siteID, _, _ := strings.Cut(id, "@")
	site := r.sites[siteID]
	if t.Proxy != "" { // the trial of a proxy says nothing about the task behind it
		site = s
	}
	if s.IsTrial || s.AddedBy != "" {
		site.WarmUp = r.warmUpOf(before, w)
	}
	hasServedItsPurpose := isSame(s.Good, s.Accepted) || !s.IsTrial && r.hasSettled(t.Service)
	if hasServedItsPurpose && !isSame(s.Answer, s.Accepted) { // it marks the answer while that lasts
		s.Accepted = ""
	}
	if before.Grade == state.SiteFailing && !s.IsTrial {
		r.doubtClientErrors(s, w.sent)
	}
	if r.isOfNewAttempt(s) {
		site.Rejected = ""
	}
	if before.IsDown {
		s.Recovered = w.sent
	}
	w.worked = w.sent
	s.ServedBy = w.open.attempt
	s.Good = s.Answer
	s.AddedBy = ""
	s.DropsLocalhost = false
	clearFailure(s)
}

// recordRejection keeps the answer that fails a deployment in its site, so that it can be accepted after the rollback.
func (r *round) recordRejection(t *discovery.Target, s, site *state.Site) {
	isRejected := s.Grade == state.SiteFailing && (s.IsTrial || !s.Confirmed.IsZero() && !s.IsUnrelated)
	isOfHalfCommit := !s.IsTrial && site.Rejected != "" && (!r.followsGit(t.Service) || !r.followsGit(t.Proxy))
	if isRejected && s.Answer != state.AnswerNoTask && !isOfHalfCommit {
		site.Rejected = s.Answer
	}
}

// findChangedProxy returns [state.Site.ChangedBy].
func (r *round) findChangedProxy(s *state.Site) string {
	proxy := lookup.Stack(r.v, lookup.StackName(s.Proxy))
	if s.Grade != state.SiteDoubted || !deployment.IsOpen(proxy) || deployment.IsOpen(lookup.Stack(r.v, s.Stack)) {
		return ""
	}
	return proxy.Name
}

// hasLeavingService reports whether a service on the networks of a site has left Git. It may still answer as an upstream.
func (r *round) hasLeavingService(s *state.Site) bool {
	for _, stack := range r.groups.StacksOf(s) {
		for key := range r.v.Services.Below(stack.Name + "/") {
			if change.DepartureOf(stack, r.v.AppliedRelease(stack), key[len(stack.Name)+1:]).HasLeftGit() {
				return true
			}
		}
	}
	return false
}

// hasSettled reports whether the stack of a service runs its new version, and awaits the last answers.
func (r *round) hasSettled(service string) bool {
	return !lookup.Stack(r.v, lookup.StackName(service)).Settled.IsZero() && r.followsGit(service)
}

// followsGit reports whether the stack of a service is neither pinned nor partly rolled back.
func (r *round) followsGit(service string) bool {
	stack := lookup.Stack(r.v, lookup.StackName(service))
	return !stack.IsRollback() && !deployment.HasRolledBackAny(r.v, stack)
}

// isReconfigured reports whether an open deployment changes more than the image of a site's proxy, or its labels.
func (r *round) isReconfigured(t *discovery.Target) bool {
	differs := func(key string, aspect func(manifest.Container) any) bool {
		name, service, _ := strings.Cut(key, "/")
		stack := lookup.Stack(r.v, name)
		old := r.v.ServiceSpec(lookup.Release(r.v, stack.Stable).Services[service])
		next := r.v.ServiceSpec(lookup.Service(r.v, key).Target)
		isEqual := func(a, b manifest.Container) bool { return reflect.DeepEqual(aspect(a), aspect(b)) }
		return deployment.IsOpen(stack) && !(slices.EqualFunc(old.Containers, next.Containers, isEqual) && maps.Equal(old.Labels, next.Labels))
	}
	settings := func(c manifest.Container) any {
		c.Image = ""
		c.Digest = ""
		return c
	}
	labels := func(c manifest.Container) any { return c.Labels }
	return (t.Kind == discovery.KindProxied || t.IsOfProxy) && (differs(t.Receiver(), settings) || differs(t.Service, labels))
}

// hasTellingHost reports whether the proxy of a port has a host that works, or whose own failure would count. A new task
// must have served one.
func (r *round) hasTellingHost(port *discovery.Target, s *state.Site) bool {
	for _, id := range r.ids {
		t := r.targets[id]
		other := r.sites[id]
		if t == nil || other == nil || !t.IsNamedHost() || t.Receiver() != port.Service || t.Task != port.Task || other.Asked.IsZero() {
			continue
		}
		if other.Good != "" && (!s.IsTrial || other.Grade == state.SiteWorking || other.Grade == state.SiteDoubted) {
			return true
		}
	}
	return false
}

// isOfNewAttempt reports whether an answer is the first in a deployment of its stack or proxy, or comes from a new task.
func (r *round) isOfNewAttempt(s *state.Site) bool {
	hasBegun := func(name string) bool {
		stack := lookup.Stack(r.v, name)
		return deployment.IsOpen(stack) && !stack.IsRollback() && s.Asked.Before(stack.Outcome.Started)
	}
	return s.IsTrial || hasBegun(s.Stack) || hasBegun(lookup.StackName(s.Proxy))
}

// isFromProxy tells Traefik's 404 page from that of any other program in Go.
func (r *round) isFromProxy(t *discovery.Target) bool {
	return t.Kind == discovery.KindProxied && t.Proxy != "" && r.twinOf(t, discovery.KindBehind).Answer != notFound
}

// describeRefusal names the ports of a task that has refused a request for another one, or returns "".
func (r *round) describeRefusal(t *discovery.Target, s *state.Site) string {
	task := r.v.Tasks.Ref(s.Task)
	report, _ := r.v.Reports.Get(s.Task)
	if s.Answer != state.AnswerRefused || t.Proxy != "" || task == nil || report.Value.Sockets == nil {
		return ""
	}
	request, _ := r.requestTo(t, &task.Value)
	port := fmt.Sprint(max(request.Port, request.TLSPort), "/tcp")
	open := report.Value.Sockets.Open
	if len(open) == 0 || slices.Contains(open, port) {
		return ""
	}
	return fmt.Sprintf("leads to port %s, but the task listens on %s", port, state.ListSome(open))
}

// describeRefusalBehind adds the ports of a task to the error of its proxy, or returns "".
func (r *round) describeRefusalBehind(t *discovery.Target, s *state.Site) string {
	if s.Answer != badGateway || t.Proxy == "" {
		return ""
	}
	if direct := r.directOf(t, s); direct.Answer == state.AnswerRefused && direct.Detail != "" {
		return "answers 502: it " + direct.Detail
	}
	return ""
}

// describeDistance names the nodes if a proxy fails to reach a task on the host network of another node, or returns "".
// A proxy calls such a task at an address of its own node. It also explains a site that is hidden from its proxy.
func (r *round) describeDistance(t *discovery.Target, s *state.Site) string {
	spec := r.v.FindSpec(lookup.Service(r.v, t.Service).Target)
	if t.IsHidden && s.Answer == state.AnswerCutOff && spec != nil {
		return "is unreachable, because its stack is listed for " + spec.Machine() + ", and the proxy for another node"
	}
	own, other := r.catalog.NodesOf(t.Service), r.catalog.NodesOf(t.Proxy)
	isApart := len(own) > 0 && len(other) > 0 && !discovery.Overlap(own, other)
	isUnreached := statusOf(s.Answer) >= 502 || s.Answer == state.AnswerTimeout
	if t.Kind != discovery.KindProxied || !isUnreached || !isApart || spec == nil || spec.NetworkMode != "host" {
		return ""
	}
	answer := strings.TrimPrefix(state.Site{Answer: s.Answer}.Describe(), " ")
	return fmt.Sprintf("%s: its task uses the host network of %s, but the proxy runs on %s; constrain both to one node",
		answer, r.v.NodeName(own[0]), r.v.NodeName(other[0]))
}

// warmUpOf returns how long a task that now answers has failed by itself.
func (r *round) warmUpOf(before *state.Site, w *watch) time.Duration {
	if before.FailingSince.IsZero() || !mayBeStarting(before.Answer) {
		return 0
	}
	quiet := plan.Later(plan.Later(before.FailingSince, w.busy), r.activityOf(before).changed)
	return min(max(w.sent.Sub(quiet), 0), longestWarmUp).Truncate(time.Second)
}
