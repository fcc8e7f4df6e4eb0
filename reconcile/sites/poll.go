package sites

import (
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file requests sites between deployments. A poll that sees no change writes nothing.

// Mode says how a request is sent.
type Mode string

// The modes.
const (
	ModeCheck     Mode = ""          // as a new visitor
	ModePoll      Mode = "poll"      // with the cookies of the last poll, so that it starts no further session
	ModeHandshake Mode = "handshake" // only the TLS handshake, which is no failed login and reaches no upstream
	ModeConnect   Mode = "connect"   // the same without TLS: an empty connection, which only a hung server leaves open
)

// nextSlot returns when the sites of a service are polled next.
func nextSlot(service string, now time.Time) time.Time {
	hash, _ := strconv.ParseUint(manifest.Hash(service)[:4], 16, 16)
	offset := time.Duration(hash) * pollSlot % pollPeriod
	return now.Add(-offset).Truncate(pollPeriod).Add(pollPeriod + offset)
}

// poll sends the periodic request of a site, if that is due.
func (r *round) poll(id string, t *discovery.Target) {
	s, w := r.sites[id], r.watches[id]
	if s.IsTrial || t.Kind == discovery.KindClients || s.Asked.IsZero() {
		return
	}
	if w.nextPoll.IsZero() {
		w.nextPoll = nextSlot(t.Service, r.now.Log.Add(pollSlot)) // a new leader first learns which nodes have booted
	}
	mode := ModeHandshake
	isDue := s.CertificateWarning() != "" && r.isAfter(w.contacted.Add(problemPeriod))
	if r.isAfter(w.nextPoll) {
		w.nextPoll = nextSlot(t.Service, r.now.Log)
		switch periodic, isPolled := r.pollModeOf(t, s); {
		case !isPolled:
		case r.isDisturbed(t, s):
			w.nextPoll = r.now.Log.Truncate(pollSlot).Add(pollSlot)
		default:
			mode = periodic
			isDue = true
		}
		r.isAfter(w.nextPoll) // for the wake time
	}
	if !isDue {
		return
	}
	if to, answer := r.prepare(t, s); answer == "" && max(to.Port, to.TLSPort) != 0 {
		r.open(s, w, &request{mode: mode})
		r.Requests[id] = to
		r.Modes[id] = mode
		r.Services[id] = t.Service
	}
}

// pollModeOf returns what a site gets in each period, if anything.
func (r *round) pollModeOf(t *discovery.Target, s *state.Site) (mode Mode, isPolled bool) {
	switch {
	case whyUnpolled(r.v, s) != "":
		return "", false
	case !s.FailingSince.IsZero(), r.findUnready(t) != nil: // it is being requested already
	case t.Kind == discovery.KindDeclared, t.Kind == discovery.KindEntrance && s.Answer == state.AnswerIdle:
		return ModePoll, true
	case t.Kind == discovery.KindBehind && statusOf(r.twinOf(t, discovery.KindProxied).Answer)/100 == 2: // that reaches it
	case canPoll(s) && !r.leadsOutside(t, s):
		return ModePoll, true
	}
	if s.Certificate.Status != "" {
		return ModeHandshake, true
	}
	return ModeConnect, s.Grade == state.SiteWorking && statusOf(s.Answer) >= 400 && !r.leadsOutside(t, s)
}

// canPoll reports whether the request for a site may be repeated forever. Applications lock out a client that keeps
// failing their login, and proxies ban one that gets many errors.
func canPoll(s *state.Site) bool {
	status := statusOf(s.Good)
	return status >= 200 && status < 400 || status/100 == 4 && !isDenial(s.Good) && s.Proxy == ""
}

func isDenial(answer state.SiteAnswer) bool { return answer == "401" || answer == "403" }

// leadsOutside reports whether the upstream of a site is another machine.
func (r *round) leadsOutside(t *discovery.Target, s *state.Site) bool {
	u := t.Unknown
	return u.Address != "" && !u.IsLoopback && !r.groups.mayBeServedInside(s, u.Port, u.PortOnNode(r.v) != 0)
}

// isDisturbed reports whether a poll could fail for a reason that is intended, or that is reported elsewhere.
func (r *round) isDisturbed(t *discovery.Target, s *state.Site) bool {
	a := r.activityOf(s)
	isBeingDeployed := a.isBusy && r.now.Log.Before(a.changed.Add(longestPause)) && !a.opened.IsZero()
	if isBeingDeployed || a.isInterrupted || len(offStacks(r.v, s, absentNodes(r.v))) > 0 {
		return true
	}
	return !r.isSteady(t.Service) || !r.isSteady(t.Receiver())
}

// isSteady reports whether a service has a running task that is neither new nor on a node that has just booted.
func (r *round) isSteady(service string) bool {
	for _, t := range r.v.TasksOf(service) {
		node, _ := r.v.Nodes.Get(t.Value.Node)
		report := imagecheck.ReportOf(r.v, &t.Value)
		isNew := r.now.Wall.Sub(time.Unix(report.StartedUnix, 0)).Abs() < deployment.NormalStart
		if report.Running() && report.Ready() && !isNew && !node.Value.HasJustBooted(r.now.Log) {
			return true
		}
	}
	return false
}

// receive handles the answer to a request. A change that a poll has seen counts once a request without cookies sees it.
func (r *round) receive(id string, t *discovery.Target) {
	s, w := r.sites[id], r.watches[id]
	q := w.open
	hasChanged := false
	switch {
	case q.mode == ModeCheck, q.mode == ModePoll && q.answer == state.AnswerTimeout: // a repeat would take too long
		r.record(id, t)
	case q.answer == state.AnswerUnknown, q.answer == tooManyRequests: // neither says anything about the site
	case q.mode == ModeHandshake:
		hasChanged = q.certificate == nil && s.FailingSince.IsZero() && !r.leadsOutside(t, s)
	case q.mode == ModeConnect:
		hasChanged = q.answer == state.AnswerTimeout
	default:
		if hasChanged = r.interpret(t, q.answer) != s.Answer; !hasChanged && s.Grade == state.SiteWorking {
			w.worked = w.sent
		}
	}
	if hasChanged {
		w.phase = phaseConfirming
	}
	if q.mode != ModeConnect {
		r.recordCertificate(s, w)
	}
	w.open = nil
}
