package notify

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file moves an incident through its phases. Only returned, fire and vanished change the phase.

const (
	blipWindow = time.Hour
	maxReasons = 8 // remembered for the recoveries of one incident
	// unsentLevel is below that of every alert, so the next one is news although an earlier one is open.
	unsentLevel = -1
)

// incident is one problem, as one destination knows it. Its times are log times.
type incident struct {
	alerting.Origin
	Began   time.Time `json:"began,omitzero"`   // zero while a sent alert or a command explains it
	Pending time.Time `json:"pending,omitzero"` // since when there is something to send
	Absent  time.Time `json:"absent,omitzero"`  // since when its concern is gone
	Cleared time.Time `json:"cleared,omitzero"` // since when there is evidence of its end

	Sent    *problem  `json:"sent,omitempty"` // set while it is firing or clearing
	SentAt  time.Time `json:"sentAt,omitzero"`
	Reasons []string  `json:"reasons,omitempty"` // of all that was sent
	Level   int       `json:"level,omitempty"`   // see [alert.level]

	IsEffect    bool `json:"effect,omitempty"`   // a cause or a command has inhibited it
	IsBlip      bool `json:"blip,omitempty"`     // it counts as one, if it ends unsent
	HasRelapsed bool `json:"relapsed,omitempty"` // it has returned after more than a short gap
	// HasWorked is set if there was evidence of its end at some time since Absent.
	HasWorked bool `json:"worked,omitempty" since:"14"`
}

// phase is a set of the stages of an incident.
type phase int

const (
	pending  phase = 1 << iota // its concern exists, and nothing has been sent
	firing                     // it has been sent
	fading                     // its concern has gone before that
	clearing                   // its concern has gone afterward, and the recovery waits

	announced = firing | clearing
	gone      = fading | clearing
)

func (in incident) phase() phase {
	switch isSent, isPresent := in.Sent != nil, in.Absent.IsZero(); {
	case isPresent && isSent:
		return firing
	case isPresent:
		return pending
	case isSent:
		return clearing
	}
	return fading
}

func (in incident) is(phases phase) bool { return in.phase()&phases != 0 }

// advancePresent handles an incident whose concern exists.
func (p *pass) advancePresent(in incident, a *alert) incident {
	now := p.now.Log
	hasReturned := in.is(gone)
	if hasReturned {
		in = in.returned(a, now)
	}
	if in.is(firing) && !in.isChangedBy(a) {
		// The moments of restarts after kills for memory do not add up to an outage.
		if now.Sub(in.Pending) > p.to.delay()+alerting.MaxGap || a.Reason == catalog.TaskOOM {
			in.Pending = time.Time{}
		}
		return in
	}
	in.Began = cmp.Or(in.Began, now)
	if in.is(pending) {
		in.Origin = a.origin
		in.Level = max(in.Level, a.level)
	}
	if a.IsStall && a.Kind == api.ConcernDeployment && p.hasSentOutage(a.Stack, announced) {
		in.IsEffect = true // the stall outlasts its outage by a moment
	}
	if by := p.inhibitionOf(&in, a, hasReturned); by != notInhibited {
		return in.inhibited(by)
	}
	in.Pending = cmp.Or(in.Pending, now)
	graceEnd := a.graceEnd(in.Began)
	in.IsBlip = in.IsBlip || a.CanBeBlip && !in.IsEffect && !now.Before(graceEnd)
	if p.receives(a) && p.hasReached(p.dueTime(&in, a, graceEnd)) {
		return p.fire(in, a)
	}
	return in
}

// returned leads from fading to pending, and from clearing to firing.
func (in incident) returned(a *alert, now time.Time) incident {
	if gap := now.Sub(in.Absent); gap > alerting.MaxGap {
		in.HasRelapsed = true
		if !in.Pending.IsZero() {
			in.Pending = in.Pending.Add(gap) // it was frozen
		}
		if hasOutageEnded := in.is(clearing) && in.HasWorked && in.Sent.Kind == kindDegraded; hasOutageEnded {
			in.Level = unsentLevel
		}
	}
	if in.isFollowedByNewFault(a) {
		in.Began = now
	}
	in.Absent = time.Time{}
	in.Cleared = time.Time{}
	in.HasWorked = false
	return in
}

// vanished leads from pending to fading, and from firing to clearing. Without evidence of the end, its wait restarts.
func (in incident) vanished(now time.Time, hasEvidence bool) incident {
	in.Absent = cmp.Or(in.Absent, now)
	in.Cleared = cmp.Or(in.Cleared, now)
	in.HasWorked = in.HasWorked || hasEvidence
	if !hasEvidence {
		in.Cleared = time.Time{}
	}
	return in
}

// isFollowedByNewFault reports whether an alert that returns after a gap has a beginning of its own.
func (in incident) isFollowedByNewFault(a *alert) bool {
	isAfterDeployment := !in.SentAt.IsZero() && a.Deployment.After(in.SentAt)
	return (a.level > in.Level || isAfterDeployment) && in.Pending.IsZero() && !in.IsEffect
}

// isChangedBy reports whether an alert says more than what was sent. The reason of an outage changes with each restart.
func (in incident) isChangedBy(a *alert) bool {
	isMilder := a.level < in.Level && a.problem.Kind != kindBlocked
	isOther := a.problem.Fingerprint != in.Sent.Fingerprint && a.problem.Kind != kindDegraded
	return in.isOutdoneBy(a) || isOther && !isMilder
}

// isOutdoneBy reports whether an alert is news whatever the group window: it is worse than what was sent, or it has
// returned with a later deployment, which has stalled. The time of a message that an older release has sent is not known.
func (in incident) isOutdoneBy(a *alert) bool {
	hasReturned := !in.SentAt.IsZero() && in.Began.After(in.SentAt)
	return a.level > in.Level || hasReturned && a.IsStall && a.Deployment.After(in.SentAt)
}

func (in incident) inhibited(by inhibition) incident {
	in.Pending = time.Time{}
	in.IsEffect = true
	in.IsBlip = false
	if by == explained && in.is(pending) {
		in.Began = time.Time{}
		in.Level = 0
	}
	return in
}

func (p *pass) dueTime(in *incident, a *alert, graceEnd time.Time) time.Time {
	due := in.Pending
	if isOutcome := !in.Pending.After(a.OutcomeUntil) && !in.IsEffect; !isOutcome {
		if a.IsDelayed || in.IsEffect {
			due = due.Add(p.to.delay())
		}
		due = later(due, graceEnd)
	}
	if isGrouped := in.is(firing) && !in.isOutdoneBy(a) && !a.IsPause; isGrouped {
		due = later(due, in.SentAt.Add(p.to.window()))
	}
	return due
}

// fire leads from pending to firing, or sends the change of a firing incident.
func (p *pass) fire(in incident, a *alert) incident {
	sent := a.problem
	sent.notification = sent.sanitized()
	switch began := p.wallTime(in.Began); {
	case in.is(firing):
		sent.Time = in.Sent.Time
		if in.Began.After(in.SentAt) { // a worse fault has followed a gap
			sent.Time = began
		}
		in.Level = a.level
	case sent.Time.IsZero() || sent.Time.After(began):
		sent.Time = began
	}
	if !slices.Contains(in.Reasons, sent.Reason) && len(in.Reasons) < maxReasons {
		in.Reasons = slices.Concat(in.Reasons, []string{sent.Reason})
	}
	sent.Entry = entryKey(sent.Severity, a.key.part, 0)
	p.enqueue(a.key.subject, sent.notification)
	return incident{
		Origin: a.origin, Began: in.Began, Sent: &sent, SentAt: p.now.Log, Reasons: in.Reasons, Level: in.Level,
		HasRelapsed: in.HasRelapsed,
	}
}

// advanceAbsent handles an incident whose concern has gone.
func (p *pass) advanceAbsent(key incidentKey, in incident) (next incident, hasEnded bool) {
	ending := p.EndingOf(in.Origin)
	// A service that has so far crashed at once has recovered when it keeps running. A slow crash loop stays one outage.
	mayRelapse := ending == alerting.MayRelapse && (!in.is(announced) || in.HasRelapsed)
	hasEvidence := ending != alerting.Removed && ending != alerting.Unknown && !mayRelapse && !p.awaitsOutcome(&in)
	in = in.vanished(p.now.Log, hasEvidence)
	if hasEvidence && ending == alerting.Recovered && in.is(clearing) && p.endsWithOutcome(&in) {
		return in, true
	}
	if !hasEvidence || !p.hasReached(in.Cleared.Add(p.clearFor(&in, ending))) {
		return in, ending == alerting.Removed
	}
	if in.is(clearing) {
		p.sendRecovery(key.subject, &in)
	} else if in.IsBlip {
		p.countBlip(in.Subject, in.Reason)
	}
	return in, true
}

func (p *pass) clearFor(in *incident, ending alerting.Ending) time.Duration {
	switch {
	case in.is(fading):
		return alerting.MaxGap
	case ending == alerting.Doubtful:
		return alerting.MaxGrace
	}
	return min(in.Rule().ClearFor, max(p.to.delay(), alerting.MinClearFor))
}

// sendRecovery bypasses the severity filter, which the problem has passed. A webhook gets one for each reason.
func (p *pass) sendRecovery(subject string, in *incident) {
	isProgram := p.to.Type == api.NotifyWebhook
	if in.Sent.Recovery == "" || in.Rule().IsPause && !isProgram {
		return
	}
	n := p.recoveryOf(in)
	p.enqueue(subject, n)
	for _, reason := range in.Reasons {
		if n.Reason = reason; isProgram && reason != in.Sent.Reason {
			p.enqueue(subject, n)
		}
	}
}

func (p *pass) recoveryOf(in *incident) notification {
	n := in.Sent.notification
	n.Kind = kindRecovered
	n.Severity = api.NotifySeverityInfo
	n.IsDown = false
	if n.Reason == catalog.PolicyDenied { // another commit has ended it
		n.Commit = ""
	}
	n.Message = ""
	ended := p.wallTime(in.Cleared)
	if in.Sent.Kind == kindDegraded && !n.Time.IsZero() {
		ended = cmp.Or(p.ServedAgain(in.Origin, n.Time), ended)
		n.Message = "From " + n.Time.Format(time.RFC3339) + report.Margin(in.Sent.Margin) + " to " + ended.Format(time.RFC3339) + "."
	}
	n.Title = in.Sent.recoveryTitle(ended)
	n.Task = ""
	if at, isRolledBack := p.rollbacks[n.Stack]; isRolledBack && in.Sent.Kind == kindDegraded {
		if !n.Time.After(at.Add(alerting.ErrorMemory)) {
			n.Message += " It runs the previous version."
		}
	}
	return n
}

// blipPrefix starts the subject of a service's blips.
const blipPrefix = "blips/"

// noteCrash begins the incident of a crash that was over before a pass saw it.
func (p *pass) noteCrash(a *alert) {
	in := incident{Origin: a.origin, Began: p.now.Log, IsBlip: true}
	_, isKnown := p.topics[a.key.subject].Incidents[a.key.part]
	isExplained := p.now.Log.Before(a.graceEnd(in.Began)) || p.now.Log.Before(a.IntendedUntil)
	if !isKnown && !isExplained && a.CanBeBlip && p.receives(a) {
		in, _ = p.advanceAbsent(a.key, in)
		p.store(a.key, in)
	}
}

func (p *pass) countBlip(service, reason string) {
	t := p.topics[blipPrefix+service]
	t.Last = reason
	t.Blips = slices.Concat(t.Blips[max(0, len(t.Blips)+1-alerting.MinBlips):], []time.Time{p.now.Log})
	p.topics[blipPrefix+service] = t
}

// advanceBlips warns of a service that keeps failing briefly. It has recovered after a whole window without a blip.
func (p *pass) advanceBlips(subject string) {
	t := p.topics[subject]
	t.Blips = slices.DeleteFunc(slices.Clone(t.Blips), func(at time.Time) bool { return p.hasReached(at.Add(blipWindow)) })
	service := strings.TrimPrefix(subject, blipPrefix)
	stack, _, _ := strings.Cut(service, "/")
	details := api.Concern{Cause: titleOf("", state.Reason{ID: t.Last}), Now: "it works", Next: "see `gitopsctl logs " + service + "`"}
	why := state.Reason{ID: alerting.ReasonFlapping, Message: detailsOf(details)}
	n := describe(kindNotice, api.NotifySeverityWarning, stack, service+" has failed three times within an hour", why)
	ending := p.EndingOf(alerting.Origin{Kind: api.ConcernService, Subject: service, Stack: stack})
	switch {
	case ending == alerting.Removed:
		t = topic{Pending: t.Pending, Receipts: t.Receipts}
	case t.Open == nil && len(t.Blips) >= alerting.MinBlips && p.to.accepts(n):
		n.Entry = entryKey(n.Severity, "", 0)
		t.Open = &problem{notification: n}
		t.enqueue(subject, n, p.now)
	case t.Open != nil && len(t.Blips) == 0 && ending != alerting.Unknown && ending != alerting.MayRelapse:
		t.Open = nil
		why.Message = ""
		t.enqueue(subject, describe(kindRecovered, api.NotifySeverityInfo, stack, service+" is stable again", why), p.now)
	}
	p.topics[subject] = t
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
