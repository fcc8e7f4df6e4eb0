package notify

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
)

// This file converts the topics of the releases up to 0.9.0, which stored one open problem for each subject.

// formerFields were only written by those releases.
type formerFields struct {
	Began      time.Time `json:"began,omitzero" since:"11"`
	FlapsUntil time.Time `json:"flapsUntil,omitzero" since:"11"`
}

// partMark returns the entry of [topic.Outages] for a problem.
func partMark(p *problem) string { return "open:" + shortHash("part "+p.Fingerprint) }

// adoptOpenProblem turns a problem that was stored without an incident into a firing one. The other services that it
// covers are firing too, but it gets only one recovery.
func (p *pass) adoptOpenProblem(subject string) {
	t := p.topics[subject]
	if t.Open == nil || strings.HasPrefix(subject, blipPrefix) {
		return
	}
	for _, in := range t.Incidents {
		if in.Sent != nil { // 0.10.0 and 0.11.0 store it as both
			return
		}
	}
	open := *t.Open
	switch {
	case open.Kind == kindBlocked && open.Recovery == "":
		open.Recovery = open.Title + " is resolved"
	case open.Reason == api.ReasonSiteUnproven && open.Recovery == resolvedPrefix+open.Title:
		open.Recovery = "" // 0.8.0 also sent the note of an outside upstream this way
	}
	key, origin := originOf(subject, &open)
	p.adopt(key, origin, open)
	open.Recovery = ""
	for _, a := range p.alerts {
		if a.key.subject == key.subject && a.key != key && slices.Contains(t.Outages, partMark(&a.problem)) {
			p.adopt(a.key, a.origin, open)
		}
	}
}

func (p *pass) adopt(key incidentKey, origin alerting.Origin, open problem) {
	in := incident{Origin: origin, Began: p.now.Log, Sent: &open, Reasons: []string{open.Reason}, Level: open.Severity.Rank()}
	if a := p.byKey[key]; a != nil && a.problem.Severity == open.Severity {
		in.Level = a.level
		if a.CausedBy != "" || open.Kind == kindDegraded {
			open.Fingerprint = a.problem.Fingerprint
		}
	} else if open.Kind == kindDegraded && open.Severity == api.NotifySeverityError {
		in.Level = outageLevel
	}
	p.store(key, in)
}

func originOf(subject string, open *problem) (incidentKey, alerting.Origin) {
	key := incidentKey{subject: subject}
	o := alerting.Origin{Kind: api.ConcernFeature, Subject: cmp.Or(open.Stack, "cluster"), Reason: open.Reason, Stack: open.Stack}
	switch source, isOfSource := strings.CutPrefix(subject, sourcePrefix); {
	case open.Kind == kindDegraded:
		o.Kind = api.ConcernService
		o.Subject, _, _ = strings.Cut(open.Recovery, " ")
		key = incidentKey{healthPrefix + open.Stack, o.Subject}
	case isOfSource:
		o.Kind = api.ConcernSource
		o.Subject = "source " + source
	case open.Kind == kindBlocked:
		o.Kind = api.ConcernDeployment
		key.subject = blockedPrefix + open.Stack
	case open.Node != "":
		o.Kind = api.ConcernNode
		o.Subject = "node " + open.Node
	}
	return key, o
}
