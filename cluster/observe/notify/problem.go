package notify

import (
	"cmp"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file words a concern, and assigns it to an incident.

// The prefixes of subjects.
const (
	healthPrefix  = "health/"
	blockedPrefix = "blocked/"
	sourcePrefix  = "source/"
	noticePrefix  = "notice/"
)

// resolvedPrefix starts the stored recovery of a notice.
const resolvedPrefix = "Resolved: "

// outageLevel is the level of a service that is completely down. It is above those of all severities.
const outageLevel = 3

// incidentKey identifies an incident. The services of a stack share a subject, and each is a part of it.
type incidentKey struct{ subject, part string }

type alert struct {
	alerting.Alert
	key     incidentKey
	origin  alerting.Origin
	problem problem
	// level rises with the severity, and with each pause of a rollout. A higher one is sent whatever the group window.
	level int
}

// problem is reported when it appears and when its fingerprint changes. Its time is when it began.
type problem struct {
	notification
	Fingerprint string            `json:"fingerprint,omitempty"`
	Recovery    string            `json:"recovery,omitempty"`         // title of the message when it ends; empty for none
	Margin      manifest.Duration `json:"margin,omitzero" since:"14"` // see [api.Concern]
}

func newAlert(v *state.View, from alerting.Alert) *alert {
	a := &alert{Alert: from, origin: from.Origin()}
	a.key.subject, a.problem = problemOf(v, a.Concern)
	a.level = a.problem.Severity.Rank()
	if a.Site != "" {
		a.problem.Title = a.Site + ": " + a.problem.Title
	}
	switch {
	case a.Kind == api.ConcernService:
		a.key.part = a.Subject
		if a.Severity == api.SeverityCritical {
			a.level = outageLevel
		}
	case a.IsPause:
		service, _ := v.Services.Get(a.Subject)
		a.level += service.Value.Stage
	}
	return a
}

// graceEnd returns the log time at which the last grace of an alert ends.
func (a *alert) graceEnd(began time.Time) (end time.Time) {
	for _, grace := range a.Graces {
		end = later(end, grace.End(began))
	}
	return end
}

func (p *problem) recoveryTitle(ended time.Time) string {
	after := ""
	if !p.Time.IsZero() { // older versions did not store it
		after = " after " + formatSpan(ended.Sub(p.Time))
	}
	if fault, isNotice := strings.CutPrefix(p.Recovery, resolvedPrefix); isNotice {
		return "Resolved" + after + " (was: " + fault + ")"
	}
	return p.Recovery + after
}

// problemOf formats a concern.
func problemOf(v *state.View, c api.Concern) (subject string, p problem) {
	severity := api.NotifySeverityWarning
	if c.Severity.AtLeast(api.SeverityError) {
		severity = api.NotifySeverityError
	}
	p.notification = describe(kindNotice, severity, c.Stack, c.Title, state.Reason{ID: c.Reason, Message: detailsOf(c)})
	p.Node, p.Recovery = c.Node, c.Subject+" is back"
	p.Commit, p.Task = c.Commit, c.Task
	p.IsDown = c.Severity == api.SeverityCritical
	p.Margin = c.Margin
	switch row := catalog.Lookup(c.Reason); {
	case c.Kind == api.ConcernService:
		subject, p.Kind, p.Fingerprint = healthPrefix+c.Stack, kindDegraded, c.Subject+string(severity)
		p.Time = c.Since.UTC()
		if c.Severity == api.SeverityError {
			p.Recovery = c.Subject + " is healthy again"
		} else if c.Severity != api.SeverityCritical { // it may have been healthy all along, as in an update that cannot finish
			p.Recovery = resolvedPrefix + c.Title
		}
	case c.Kind == api.ConcernDeployment:
		stack, _ := v.Stacks.Get(c.Stack)
		subject, p.Kind = blockedPrefix+c.Stack, kindBlocked
		p.Commit, p.Fingerprint = cmp.Or(c.Commit, lastCommitOf(v, &stack.Value)), c.Reason+stack.Value.Wanted.Release
		p.Recovery = c.Stack + " is no longer blocked"
		if c.Reason != catalog.RenderFailed && !isStalled(stack.Value) {
			p.Severity = api.NotifySeverityWarning // it is held on purpose
		}
	case c.Kind == api.ConcernSource:
		subject = sourcePrefix + c.Source
		p.describeSource(v, c)
	case row.Kind == kindNodeLost:
		id, _ := api.FindGone(v, c.Node) // fails only if several lost nodes have the name; they then share a subject
		subject, p.Kind, p.Time = "node/"+id, kindNodeLost, c.Since.UTC()
		if severity != api.NotifySeverityError { // drained; it is news if a service turns out to need it
			p.Fingerprint = string(severity)
		}
	default:
		subject, p.Recovery = noticePrefix+c.Reason+"/"+c.Stack+c.Node, resolvedPrefix+c.Title
		p.Fingerprint = c.Occurrence
		if c.Repository != "" && c.Stack == "" { // it stays one incident when a backup fails
			subject = noticePrefix + c.Subject
		}
		switch {
		case c.Reason == api.ReasonSiteUnproven: // the title names no site
			p.Title = c.Subject + ": " + c.Cause
			p.Recovery = resolvedPrefix + clip.Fitted(c.Cause, maxTitle*3/4)
		case row.Kind == kindBackup:
			p.Kind, p.Severity = kindBackup, api.NotifySeverityError
		case row.Repeats && c.Occurrence == "": // other messages vary with time
			p.Fingerprint, p.Recovery = shortHash(c.Message), ""
		}
	}
	return subject, p
}

// describeSource completes the problem of a source's concern.
func (p *problem) describeSource(v *state.View, c api.Concern) {
	p.Kind = kindBlocked
	if awaitsChecks := c.Commit != ""; awaitsChecks {
		p.Fingerprint = c.Commit
		p.Recovery = resolvedPrefix + c.Title
		return
	}
	p.Fingerprint = c.Reason
	p.Recovery = c.Subject + " has recovered"
	source, _ := v.Sources.Get(c.Source)
	if source.Value.Trouble != nil {
		return
	}
	p.Severity = api.NotifySeverityWarning
	p.Commit = source.Value.Seen.Commit
	if isNotice := len(source.Value.Waiting) == 0 && c.Severity == api.SeverityWarning; isNotice {
		p.Kind = kindNotice
		return
	}
	p.Fingerprint += p.Commit
}

// lastCommitOf returns the commit that has changed or removed a stack, or that of the policy that denies what it runs.
func lastCommitOf(v *state.View, s *state.Stack) string {
	if s.Wanted.Verdict.Deny && s.Applied != nil && s.Wanted.Release == s.Applied.Release {
		return recentPolicyCommit(v)
	}
	if s.Removing {
		return s.Outcome.Revision.Commit
	}
	return s.Wanted.Revision.Commit
}

// recentPolicyCommit returns "" unless a commit has just changed the policy. An exemption can also expire.
func recentPolicyCommit(v *state.View) string {
	for _, e := range v.Sources.All() {
		if e.Value.Policy && v.At.Sub(e.At) < alerting.MaxGrace {
			return e.Value.Accepted.Commit
		}
	}
	return ""
}

func isStalled(s state.Stack) bool {
	all := api.DeploymentsOf(s)
	return len(all) > 0 && all[0].Progress.End == api.EndStalled
}

// detailsOf returns the lines below the title of a concern.
func detailsOf(c api.Concern) string {
	c.Cause = clip.Fitted(c.Cause, max(maxText/4, maxText/2-len(c.Update)-len(c.Now))) // leaves room for the next step
	c.Commit = ""                                                                      // the notification has it
	var lines []string
	for _, d := range report.Details(c) {
		lines = append(lines, d.Label+": "+d.Text)
	}
	return strings.Join(lines, "\n")
}
