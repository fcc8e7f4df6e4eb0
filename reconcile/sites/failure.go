package sites

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides when a failure counts, and whether a deployment may have caused it.

// minClientErrors is how many errors of clients count as a failure.
const minClientErrors = 5

func clearFailure(s *state.Site) {
	s.FailingSince = time.Time{}
	s.Confirmed = time.Time{}
	s.IsDown = false
	s.IsUnrelated = false
	s.Margin = 0
	s.Calls = ""
	s.Needs = ""
	s.IsProxyHung = false
}

func (r *round) recordFailure(t *discovery.Target, s *state.Site, w *watch) {
	now := r.now.Log
	a := r.activityOf(s)
	s.FailingSince = plan.Earlier(s.FailingSince, w.sent)
	if a.isBusy {
		w.busy = now
	}
	if own := endpoints.Find(r.v, endpoints.Observer{}, t.Service); len(endpoints.Ready(own.Tasks)) == 0 {
		w.unserved = now // the service reports that itself
	}
	failed := now
	if t.Kind == discovery.KindClients {
		failed = t.Fault.At
		if t.Fault.Value.Failed < minClientErrors {
			return
		}
	}
	quiet := plan.Later(plan.Later(s.FailingSince, w.busy), a.changed)
	grace := graceOf(s, r.hasNewImage(s), lookup.Service(r.v, t.Service).MayMigrate)
	isLasting := w.sent.After(quiet) && !failed.Before(quiet.Add(grace))
	hasUntilDeadline := now.Before(a.deadline) && !s.IsUnrelated && r.isStarting(t, s)
	if isLasting && !hasUntilDeadline && !r.mayBeRestarting(s) {
		s.Confirmed = plan.Earlier(s.Confirmed, now)
	} else {
		s.Confirmed = time.Time{}
	}
	isOverdue := s.Good != "" && failed.Sub(plan.Later(s.FailingSince, w.unserved)) >= deployment.NormalStart
	s.IsDown = s.IsDown || !s.Confirmed.IsZero() || isOverdue
	s.IsUnrelated = isUnrelated(t, s, w, &a)
	r.recordCauses(t, s)
}

// recordCauses notes what may have caused a failure that counts.
func (r *round) recordCauses(t *discovery.Target, s *state.Site) {
	s.Needs = ""
	s.IsProxyHung = false
	if s.IsDown && s.Grade == state.SiteFailing && !s.IsTrial {
		s.Needs = r.findNeeds(t, s)
		s.Calls = r.findCalls(t, s)
		s.IsProxyHung = r.isProxyHung(t, s)
	}
}

// findCalls returns [state.Site.Calls]. A host that a proxy serves itself needs none of the applications behind it.
func (r *round) findCalls(t *discovery.Target, s *state.Site) string {
	isBehind := func(other *state.Site) bool { return other.Proxy == t.Service && other.Service != s.Service }
	if t.IsNamedHost() && slices.ContainsFunc(r.groups.SitesOf(s.Stack), isBehind) {
		return ""
	}
	var names []string
	for _, key := range r.needs.CalledBy(s) {
		if name, isOwn := strings.CutPrefix(key, s.Stack+"/"); isOwn {
			names = append(names, name)
		}
	}
	return strings.Join(names, " ")
}

// isStarting reports whether a failure looks like a slow start, which may last until the progress deadline.
func (r *round) isStarting(t *discovery.Target, s *state.Site) bool {
	switch {
	case t.Kind == discovery.KindClients:
		return t.Fault.Value.IsUnavailable
	case s.Answer == unavailable, s.Answer == state.AnswerTimeout && r.hasNewImage(s):
		return true
	case s.Good != "" || !mayBeStarting(s.Answer):
		return false
	}
	direct := r.directOf(t, s)
	report := lookup.Report(r.v, direct.Task)
	isClosed := direct.Answer == state.AnswerRefused && report.Sockets != nil && report.Failures == 0
	return isClosed && converge.MayOpenLate(fmt.Sprint(direct.Port, "/tcp"), lookup.Service(r.v, t.Service).Baseline, report)
}

// isUnrelated returns [state.Site.IsUnrelated] for a site that has just failed.
func isUnrelated(t *discovery.Target, s *state.Site, w *watch, a *activity) bool {
	if a.hasNodeChanged && !a.hasOutage && !s.IsDown && a.isDuring(s.FailingSince) { // that explains the first failure
		return false
	}
	wasQuiet := !w.open.isChanging && !w.open.wasBusy && t.Kind != discovery.KindClients
	return s.IsUnrelated || wasQuiet || !s.Confirmed.IsZero() && (a.hasOutage || !w.open.isChanging)
}

// hasNewImage reports whether a site's service tries an image that may take longer to start than the stable one.
func (r *round) hasNewImage(s *state.Site) bool {
	svc, _ := r.v.Services.Get(state.ServiceKey(s.Stack, s.Service))
	stable := lookup.Stack(r.v, s.Stack).Stable
	if stable == nil {
		return s.Good == ""
	}
	old, next := r.v.FindSpec(lookup.Release(r.v, stable).Services[s.Service]), r.v.FindSpec(svc.Value.Target)
	return old != nil && next != nil && (old.Main().Reference() != next.Main().Reference() ||
		old.Main().TagCommit != next.Main().TagCommit)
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
func (r *round) haveClientsErrors(t *discovery.Target, s *state.Site) bool {
	fault := &t.Fault.Value
	a := r.activityOf(s)
	isOutdated := t.Fault.At.Before(a.changed)
	mayHaveEnded := isOutdated || s.Confirmed.IsZero()
	if fault.IsOfUnprovenPaths || mayHaveEnded && r.isAfter(t.Fault.At.Add(clientSilence)) {
		return false
	}
	began := t.Fault.At.Add(-fault.Lasted)
	s.Answer = state.AnswerErrors
	s.FailingSince = cmp.Or(s.FailingSince, began)
	s.IsUnrelated = s.IsUnrelated || s.Asked.IsZero() && t.Fault.At.Add(-fault.PathFailed).Before(a.opened)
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
