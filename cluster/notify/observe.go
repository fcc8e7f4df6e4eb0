package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// observation is everything that can be reported, by subject, such as "health/shop".
type observation map[string]signal

// signal is the current state of one subject: a lasting problem or a list of past occurrences.
type signal struct {
	problem     *problem
	occurrences []occurrence // oldest first
	// unsettled keeps a reported problem open although it does not hold right now.
	unsettled bool
	// inherited marks a stack's copy of its source's problem, for destinations limited to stacks.
	inherited bool
}

// problem is reported when it appears and when its fingerprint changes.
type problem struct {
	notification
	Fingerprint string `json:"fingerprint,omitempty"`
	Recovery    string `json:"recovery,omitempty"` // title of the message when it ends; empty for none
}

// occurrence is reported once.
type occurrence struct {
	notification
	at       time.Time // log time
	sequence uint64    // increases within a subject
}

func observe(v *state.View, e api.Evidence) observation {
	o := observation{}
	for _, status := range e.Stacks {
		if api.IsPreviewSource(status.Source) { // its pull request shows the outcome
			continue
		}
		stack, _ := v.Stacks.Get(status.Name)
		o["deploy/"+status.Name] = signal{occurrences: outcomes(v, stack.Value)}
		// A stack whose fix is still rolling out has not recovered yet.
		o["health/"+status.Name] = signal{unsettled: status.Health == reconcile.Progressing}
		o["blocked/"+status.Name] = signal{}
	}
	for _, source := range e.Sources {
		if !api.IsPreviewSource(source.Name) {
			o["source/"+source.Name] = signal{}
		}
	}
	for _, node := range e.Nodes {
		o["node/"+node.ID] = signal{}
	}
	for _, c := range api.Concerns(e) {
		if !api.IsPreviewSource(c.Source) {
			o.addConcern(v, c)
		}
	}
	o.addEvents(v)
	return o
}

func describe(kind string, severity api.NotifySeverity, stack, title string, why state.Reason) notification {
	return notification{Kind: kind, Severity: severity, Stack: stack, Title: title, Reason: why.ID, Message: why.Message}
}

func outcomes(v *state.View, s state.Stack) (list []occurrence) {
	var previous, deployed state.Outcome
	for _, o := range slices.Backward(append([]state.Outcome{s.Outcome}, s.History...)) {
		var n notification
		failed := func(o state.Outcome) bool { return o.Kind == state.RolledBack || o.Kind == state.Aborted }
		completesRollback := failed(previous) && previous.To == o.Revision && o.Release == deployed.Release
		switch {
		case failed(o):
			title := fmt.Sprintf("%s: rolled back %s", s.Name, o.Revision)
			n = describe(kindRolledBack, api.NotifySeverityError, s.Name, title, o.Reason)
		case o.Kind == state.Deployed && !completesRollback:
			title := fmt.Sprintf("%s: deployed %s", s.Name, o.Revision)
			n = describe(kindDeployed, api.NotifySeverityInfo, s.Name, title, o.Reason)
			n.Message, deployed = summarizeDeployment(v, deployed, o), o
		}
		if previous = o; n.Kind != "" && !o.Ended.IsZero() {
			n.Commit = o.Revision.Commit
			list = append(list, occurrence{n, o.Ended, uint64(o.Ended.UnixNano())})
		}
	}
	return list
}

func summarizeDeployment(v *state.View, before, after state.Outcome) string {
	from, _ := v.Releases.Get(before.Release)
	to, _ := v.Releases.Get(after.Release)
	changed := slices.DeleteFunc(to.Value.Names(), func(name string) bool {
		return from.Value.Services[name] == to.Value.Services[name]
	})
	took := after.Ended.Sub(after.Started).Round(time.Second)
	if len(changed) == 0 {
		return fmt.Sprintf("Finished in %s.", took)
	}
	return fmt.Sprintf("Updated %s in %s.", strings.Join(changed, ", "), took)
}

// noticePrefix starts the subjects that exist only while their problem does.
const noticePrefix = "notice/"

// addConcern adds a concern to the problem of its subject. The most serious concern must come first.
func (o observation) addConcern(v *state.View, c api.Concern) {
	subject, p := problemOf(v, c)
	if subject == "" {
		return
	}
	if first := o[subject].problem; first != nil {
		first.Message += "\n" + p.Message
		if p.Fingerprint != "" {
			first.Fingerprint = shortHash(first.Fingerprint + p.Fingerprint)
		}
		return
	}
	o[subject] = signal{problem: &p, inherited: c.Inherited}
}

// problemOf formats a concern. It returns no subject for one that is not sent as a problem.
func problemOf(v *state.View, c api.Concern) (subject string, p problem) {
	severity := api.NotifySeverityWarning
	if c.Severity.AtLeast(api.SeverityError) {
		severity = api.NotifySeverityError
	}
	owner := cmp.Or(c.Stack, c.Subject)
	p.notification = describe(kindNotice, severity, c.Stack, owner+": "+c.Reason, c.AsReason())
	p.Node, p.Recovery = c.Node, owner+": recovered"
	switch {
	case c.Kind == api.ConcernRollback, c.Kind == api.ConcernDrift: // sent as occurrences
	case c.Severity == api.SeverityInfo && c.Kind != api.ConcernFeature, c.Reason == ReasonFailed,
		c.Reason == api.ReasonRoutePending:
	case c.Kind == api.ConcernService:
		subject, p.Kind, p.Title = "health/"+c.Stack, kindDegraded, owner+": degraded"
		p.Fingerprint = c.Subject + string(severity)
	case c.Kind == api.ConcernDeployment:
		stack, _ := v.Stacks.Get(c.Stack)
		subject, p.Kind, p.Title = "blocked/"+c.Stack, kindBlocked, owner+": deployment blocked"
		p.Commit, p.Fingerprint = stack.Value.Wanted.Revision.Commit, c.Reason+stack.Value.Wanted.Release
		p.Recovery = owner + ": no longer blocked"
		if c.Reason != reconcile.ReasonRender && stack.Value.Outcome.Kind != state.Stalled {
			p.Severity = api.NotifySeverityWarning // it is held on purpose
		}
	case c.Kind == api.ConcernSource:
		source, _ := v.Sources.Get(c.Source)
		subject, p.Kind, p.Title, p.Fingerprint = "source/"+c.Source, kindBlocked, owner+": failing", c.Reason
		if source.Value.Trouble == nil {
			p.Title, p.Severity, p.Commit = owner+": deployment blocked", api.NotifySeverityWarning, source.Value.Seen.Commit
			p.Fingerprint += p.Commit
		}
		if source.Value.Trouble == nil && len(source.Value.Waiting) == 0 && c.Severity == api.SeverityWarning {
			p.Kind, p.Title, p.Fingerprint = kindNotice, owner+": "+c.Reason, c.Reason
		}
	case c.Reason == reconcile.ReasonGone, c.Reason == reconcile.ReasonHeld:
		id, _ := api.FindGone(v, c.Node) // fails only if several lost nodes have the name; they then share a subject
		subject, p.Kind, p.Title = "node/"+id, kindNodeLost, owner+": lost"
	default:
		subject, p.Recovery = noticePrefix+c.Reason+"/"+c.Stack+c.Node, owner+": "+c.Reason+" is resolved"
		switch {
		case strings.HasPrefix(c.Reason, "backup."):
			p.Kind, p.Severity, p.Title = kindBackup, api.NotifySeverityError, owner+": backup problem"
		case strings.HasPrefix(c.Reason, "image"): // each new version is news; other messages vary with time
			p.Fingerprint, p.Recovery = shortHash(c.Message), ""
		}
	}
	return subject, p
}

// addEvents adds what leaves no other trace: corrected drift, removed stacks and deleted volumes.
func (o observation) addEvents(v *state.View) {
	isPreview := map[string]bool{}
	for _, e := range v.Events.All() {
		event := e.Value
		if event.Source != "" && event.Stack != "" {
			isPreview[event.Stack] = api.IsPreviewSource(event.Source)
		}
		var n notification
		switch isRemoval := event.Kind == string(reconcile.ActRemove) && !isPreview[event.Stack]; {
		case event.Kind == converge.EventDrift:
			n = describe(kindDrift, api.NotifySeverityWarning, event.Stack, event.Task+": drift", event.Reason)
		case event.Kind == api.EventSecurity && event.Stack != "":
			title := state.ServiceKey(event.Stack, event.Service) + ": " + event.Reason.ID
			n = describe(kindSecurity, api.NotifySeverityWarning, event.Stack, title, event.Reason)
		case isRemoval && event.Reason.ID == worker.ReasonVolumeRemoved:
			title := cmp.Or(event.Stack, "cluster") + ": volume deleted"
			n = describe(kindRemoved, api.NotifySeverityWarning, event.Stack, title, event.Reason)
		case isRemoval && event.Reason.ID == reconcile.ReasonPruned && event.Service == "" && v.Stacks.Ref(event.Stack) == nil:
			n = describe(kindRemoved, api.NotifySeverityInfo, event.Stack, event.Stack+": removed", event.Reason)
		default:
			continue
		}
		subject := n.Kind + "/" + event.Stack
		o[subject] = signal{occurrences: append(o[subject].occurrences, occurrence{n, e.At, e.Version})}
	}
}
