package sites

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file writes an answer into the record of its site.

func (r *round) record(id string, t *target) {
	s, w := r.sites[id], r.watches[id]
	w.isOpen = false
	if r.discardsEarly(t, s, w) {
		return
	}
	if w.answer == state.AnswerUnknown {
		w.unknown = plan.Earlier(w.unknown, w.sent)
		if r.now.Log.Before(w.unknown.Add(unknownWait)) {
			return
		}
	}
	w.unknown = time.Time{}
	before := *s
	s.Answer = w.answer
	if s.Answer == state.AnswerNoRoute && !r.isFromProxy(t) {
		s.Answer = notFound
	}
	isOfProxy := mayBeLogin(s.Answer) || s.Answer == state.AnswerTimeout || s.Answer == "502" || s.Answer == "504"
	if t.isCutOff && isOfProxy {
		s.Answer = state.AnswerCutOff
	}
	if t.kind != kindClients {
		s.Detail = cmp.Or(r.describeRefusal(t, s), r.describeDistance(t, s))
	}
	s.IsOutside = t.kind == kindProxied && t.unknown.explains(s) && !r.mayBeServedInside(s, t.unknown)
	wasClosed := before.Grade == state.SiteDoubted && before.Answer == s.Answer
	s.Grade = t.grade(s, circumstances{
		isChanging:   w.isChanging,
		mayBeClosed:  s.Answer == state.AnswerDropped && (wasClosed || r.isReconfigured(t)),
		hasOtherHost: t.isOfProxy && r.hasTellingHost(t, s),
	})
	if s.Grade != state.SiteWorking && !s.IsTrial && r.isOnlyForTrials(t) {
		s.Grade = ""
	}
	s.IsOutside = s.IsOutside && s.Grade == state.SiteDoubted
	if before.Grade != state.SiteDoubted || s.Grade != state.SiteDoubted {
		s.ChangedBy = r.findChangedProxy(s)
	}
	mayBeLeaving := t.unknown.looksLikeService && r.hasLeavingService(s)
	t.unknown.record(s, mayBeLeaving || w.isChanging && !r.hasSettled(t.receiver()))
	siteID, _, _ := strings.Cut(id, "@")
	site := r.sites[siteID]
	if t.proxy != "" { // the trial of a proxy says nothing about the task behind it
		site = s
	}
	s.ServedBy = ""
	switch s.Grade {
	case state.SiteWorking:
		s.ServedBy = w.attempt
		if s.IsTrial || s.AddedBy != "" {
			site.WarmUp = r.warmUpOf(&before, w)
		}
		if isSame(s.Answer, s.Accepted) || !s.IsTrial && r.hasSettled(t.service) {
			s.Accepted = ""
		}
		if before.Grade == state.SiteFailing && !s.IsTrial {
			r.doubtClientErrors(s, w.sent)
		}
		s.Good = s.Answer
		s.AddedBy = ""
		clearFailure(s)
	case "":
		clearFailure(s)
	default:
		r.recordFailure(t, s, w)
		isRejected := s.Grade == state.SiteFailing && (s.IsTrial || !s.Confirmed.IsZero() && !s.IsUnrelated)
		own := r.sites[siteID]
		isOfHalfCommit := !s.IsTrial && own.Rejected != "" && (r.isUndone(t.service) || r.isUndone(t.proxy))
		if isRejected && s.Answer != state.AnswerNoTask && !isOfHalfCommit {
			own.Rejected = s.Answer
		}
	}
	if s.Grade == state.SiteWorking && r.isOfNewAttempt(s) {
		site.Rejected = ""
	}
	if *s != before || !s.Asked.After(r.askAfter(s)) { // the same answer again is no news
		s.Asked = w.sent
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
	return !lookup.Stack(r.v, lookup.StackName(service)).Settled.IsZero() && !r.isUndone(service)
}

// isUndone reports whether any of the stack of a service has gone back.
func (r *round) isUndone(service string) bool {
	stack := lookup.Stack(r.v, lookup.StackName(service))
	isRolledBack := func(svc *state.Service) bool { return deployment.HasJustFailed(stack, svc) }
	return stack.Pinned != nil || lookup.HasService(r.v, stack.Name, isRolledBack)
}

// isReconfigured reports whether an open deployment changes more than the image of a site's proxy, or its labels.
func (r *round) isReconfigured(t *target) bool {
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
		return c
	}
	labels := func(c manifest.Container) any { return c.Labels }
	return (t.kind == kindProxied || t.isOfProxy) && (differs(t.receiver(), settings) || differs(t.service, labels))
}

// hasTellingHost reports whether the proxy of a port has a host that works, or whose own failure would count. A new task
// must have served one.
func (r *round) hasTellingHost(port *target, s *state.Site) bool {
	for _, id := range r.ids {
		t := r.targets[id]
		other := r.sites[id]
		if t == nil || other == nil || !t.isNamedHost() || t.receiver() != port.service || t.Task != port.Task || other.Asked.IsZero() {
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
		return deployment.IsOpen(stack) && stack.Pinned == nil && s.Asked.Before(stack.Outcome.Started)
	}
	return s.IsTrial || hasBegun(s.Stack) || hasBegun(lookup.StackName(s.Proxy))
}

// isFromProxy tells Traefik's 404 page from that of any other program in Go.
func (r *round) isFromProxy(t *target) bool {
	return t.kind == kindProxied && t.proxy != "" && r.twinOf(t, kindBehind).Answer != notFound
}

// describeRefusal names the ports of a task that has refused a request for another one, or returns "".
func (r *round) describeRefusal(t *target, s *state.Site) string {
	task := r.v.Tasks.Ref(s.Task)
	report, _ := r.v.Reports.Get(s.Task)
	if s.Answer != state.AnswerRefused || t.proxy != "" || task == nil || report.Value.Sockets == nil {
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

// describeDistance names the nodes if a proxy fails to reach a task on the host network of another node, or returns "".
// A proxy calls such a task at an address of its own node. It also explains a site that is hidden from its proxy.
func (r *round) describeDistance(t *target, s *state.Site) string {
	spec := r.v.FindSpec(lookup.Service(r.v, t.service).Target)
	if t.isHidden && s.Answer == state.AnswerCutOff && spec != nil {
		return "is unreachable, because its stack is listed for " + spec.Machine() + ", and the proxy for another node"
	}
	own, other := r.catalog.nodes[t.service], r.catalog.nodes[t.proxy]
	isApart := len(own) > 0 && len(other) > 0 && !overlap(own, other)
	isUnreached := statusOf(s.Answer) >= 502 || s.Answer == state.AnswerTimeout
	if t.kind != kindProxied || !isUnreached || !isApart || spec == nil || spec.NetworkMode != "host" {
		return ""
	}
	answer := strings.TrimPrefix(state.Site{Answer: s.Answer}.Describe(), " ")
	return fmt.Sprintf("%s: its task uses the host network of %s, but the proxy runs on %s; constrain both to one node",
		answer, r.v.NodeName(own[0]), r.v.NodeName(other[0]))
}

// warmUpOf returns how long a task that now answers has failed by itself.
func (r *round) warmUpOf(before *state.Site, w *watch) time.Duration {
	const longest = 5 * time.Minute
	if before.FailingSince.IsZero() || !mayBeStarting(before.Answer) {
		return 0
	}
	quiet := plan.Later(plan.Later(before.FailingSince, w.busy), r.activityOf(before).changed)
	return min(max(w.sent.Sub(quiet), 0), longest).Truncate(time.Second)
}

func clearFailure(s *state.Site) {
	s.FailingSince = time.Time{}
	s.Confirmed = time.Time{}
	s.IsDown = false
	s.IsUnrelated = false
}

func (r *round) recordFailure(t *target, s *state.Site, w *watch) {
	now := r.now.Log
	a := r.activityOf(s)
	s.FailingSince = plan.Earlier(s.FailingSince, w.sent)
	if a.isBusy {
		w.busy = now
	}
	if own := endpoints.Find(r.v, endpoints.Observer{}, t.service); len(endpoints.Ready(own.Tasks)) == 0 {
		w.unserved = now // the service reports that itself
	}
	quiet := plan.Later(plan.Later(s.FailingSince, w.busy), a.changed)
	failed := now
	isStarting := s.Answer == unavailable || s.Answer == state.AnswerTimeout && r.hasNewImage(s)
	if t.kind == kindClients {
		failed = t.fault.At
		isStarting = t.fault.Value.IsUnavailable
		if t.fault.Value.Failed < minClientErrors {
			return
		}
	}
	grace := graceOf(s, r.hasNewImage(s), lookup.Service(r.v, t.service).MayMigrate)
	isLasting := w.sent.After(quiet) && !failed.Before(quiet.Add(grace))
	mayBeRestarting := a.opened.IsZero() && mayBeStarting(s.Answer) && now.Before(lastRestart(r.v, s).Add(normalStart))
	isExcused := isStarting && now.Before(a.deadline) && !s.IsUnrelated || mayBeRestarting
	if isLasting && !isExcused {
		s.Confirmed = plan.Earlier(s.Confirmed, now)
	} else {
		s.Confirmed = time.Time{}
	}
	isConfirmed := !s.Confirmed.IsZero()
	s.IsDown = s.IsDown || isConfirmed || s.Good != "" && failed.Sub(plan.Later(s.FailingSince, w.unserved)) >= normalStart
	isOlder := !w.isChanging && !w.wasBusy && t.kind != kindClients
	s.IsUnrelated = s.IsUnrelated || isOlder || isConfirmed && (a.hasOutage || !w.isChanging)
	if a.hasRestart && !a.hasOutage && !s.IsDown && a.isDuring(s.FailingSince) { // that explains the first failure
		s.IsUnrelated = false
	}
}

// hasNewImage reports whether a site's service tries an image that may take longer to start than the stable one.
func (r *round) hasNewImage(s *state.Site) bool {
	svc, _ := r.v.Services.Get(state.ServiceKey(s.Stack, s.Service))
	stable := lookup.Stack(r.v, s.Stack).Stable
	if stable == nil {
		return s.Good == ""
	}
	old, next := r.v.FindSpec(lookup.Release(r.v, stable).Services[s.Service]), r.v.FindSpec(svc.Value.Target)
	return old != nil && next != nil && old.Main().Image != next.Main().Image
}

// doubtClientErrors ends the alarm for the errors of clients when a site of their service recovers, because the counts
// of the ingress lag behind. Errors that go on raise it again.
func (r *round) doubtClientErrors(recovered *state.Site, at time.Time) {
	for _, id := range state.Keys(r.sites) {
		s := r.sites[id]
		isOfService := s.Stack == recovered.Stack && s.Service == recovered.Service
		if isOfService && s.Answer == state.AnswerErrors && s.IsDown {
			s.FailingSince = at
			s.Confirmed = time.Time{}
			s.IsDown = false
		}
	}
}

// haveClientsErrors reports whether the errors that the ingress has counted make a site fail, and describes them.
func (r *round) haveClientsErrors(t *target, s *state.Site) bool {
	fault := &t.fault.Value
	a := r.activityOf(s)
	isOutdated := t.fault.At.Before(a.changed)
	mayHaveEnded := isOutdated || s.Confirmed.IsZero()
	if fault.IsOfUnprovenPaths || mayHaveEnded && r.isAfter(t.fault.At.Add(clientSilence)) {
		return false
	}
	began := t.fault.At.Add(-fault.Lasted)
	s.Answer = state.AnswerErrors
	s.FailingSince = cmp.Or(s.FailingSince, began)
	s.IsUnrelated = s.IsUnrelated || s.Asked.IsZero() && t.fault.At.Add(-fault.PathFailed).Before(a.opened)
	if fault.HasAnswered {
		s.Good = "200"
	}
	if !s.IsDown { // new counts are no news
		s.Detail = fmt.Sprintf("failed %d of its last %d requests", fault.Failed, fault.Requests)
		if fault.Path != "" {
			s.Detail += ", such as one for " + fault.Path
		}
	}
	return true
}
