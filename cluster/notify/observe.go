package notify

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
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

func observe(v *state.View, notices []api.Notice) observation {
	o := observation{}
	for name, e := range v.Stacks.All() {
		if api.IsPreviewSource(e.Value.Source) { // its pull request shows the outcome
			continue
		}
		status, _ := reconcile.StatusOf(v, name)
		o["deploy/"+name] = signal{occurrences: outcomes(v, e.Value)}
		o["health/"+name] = healthSignal(status)
		o["blocked/"+name] = blockedSignal(v, status)
	}
	for name, e := range v.Sources.All() {
		if !api.IsPreviewSource(name) {
			o["source/"+name] = signal{problem: sourceProblem(e.Value)}
		}
	}
	for id, e := range v.Nodes.All() {
		o["node/"+id] = signal{problem: nodeProblem(e.Value)}
	}
	o.addDrift(v)
	o.addNotices(notices)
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

func healthSignal(s reconcile.StackStatus) signal {
	isDown := s.Health == reconcile.Degraded || (s.Health == reconcile.Missing && s.Outcome.Kind != "")
	if !isDown {
		return signal{unsettled: s.Health == reconcile.Progressing || s.Health == reconcile.Missing}
	}
	n := describe(kindDegraded, api.NotifySeverityError, s.Name, s.Name+": degraded", state.Reason{})
	for _, svc := range s.Services {
		if svc.Health == reconcile.Degraded || svc.Health == reconcile.Missing {
			n.Reason = svc.Reason.ID
			n.Message += fmt.Sprintf("%s (%d of %d ready): %s\n", svc.Name, svc.Ready, svc.Desired, svc.Reason.Message)
		}
	}
	return signal{problem: &problem{notification: n, Recovery: s.Name + ": recovered"}}
}

func blockedSignal(v *state.View, s reconcile.StackStatus) signal {
	var why state.Reason
	severity := api.NotifySeverityWarning
	promotion := slices.IndexFunc(s.Reasons, func(r state.Reason) bool { return r.ID == rollout.ReasonPromote })
	switch {
	case s.Sync == reconcile.Failed && len(s.Reasons) > 0:
		why, severity = s.Reasons[0], api.NotifySeverityError
	case s.Sync == reconcile.Blocked && len(s.Reasons) > 0:
		why = s.Reasons[0]
	case s.Outcome.Kind == state.Stalled:
		why, severity = s.Outcome.Reason, api.NotifySeverityError
	case promotion >= 0:
		why = s.Reasons[promotion]
	default:
		return signal{}
	}
	stack, _ := v.Stacks.Get(s.Name)
	source, _ := v.Sources.Get(s.Source)
	n := describe(kindBlocked, severity, s.Name, s.Name+": deployment blocked", why)
	n.Commit = stack.Value.Wanted.Revision.Commit
	ofSource := sourceProblem(source.Value)
	return signal{
		problem:   &problem{notification: n, Fingerprint: why.ID + stack.Value.Wanted.Release},
		inherited: ofSource != nil && ofSource.Message == why.Message,
	}
}

func sourceProblem(s state.Source) *problem {
	name := "source " + s.Name
	switch {
	case s.Trouble != nil:
		n := describe(kindBlocked, api.NotifySeverityError, "", name+": failing", *s.Trouble)
		return &problem{notification: n, Fingerprint: n.Reason, Recovery: name + ": recovered"}
	case len(s.Waiting) > 0:
		n := describe(kindBlocked, api.NotifySeverityWarning, "", name+": deployment blocked", s.Waiting[0])
		n.Commit = s.Seen.Commit
		return &problem{notification: n, Fingerprint: n.Reason + n.Commit}
	}
	return nil
}

func nodeProblem(node state.Node) *problem {
	if node.Gone == nil || node.Joining() {
		return nil
	}
	why := state.Reason{ID: "node.gone", Message: "The node is unreachable. See `gitopsctl node ls`."}
	n := describe(kindNodeLost, api.NotifySeverityError, "", "node "+node.Name+": lost", why)
	n.Node = node.Name
	return &problem{notification: n, Recovery: "node " + node.Name + ": recovered"}
}

// addDrift reads events, because corrected drift leaves no other trace.
func (o observation) addDrift(v *state.View) {
	for _, e := range v.Events.All() {
		if event := e.Value; event.Kind == converge.EventDrift {
			n := describe(kindDrift, api.NotifySeverityWarning, event.Stack, event.Task+": drift", event.Reason)
			subject := "drift/" + event.Stack
			o[subject] = signal{occurrences: append(o[subject].occurrences, occurrence{n, e.At, e.Version})}
		}
	}
}

// noticePrefix starts the subjects of status notices. They exist only while the notice does.
const noticePrefix = "notice/"

func (o observation) addNotices(notices []api.Notice) {
	for _, notice := range notices {
		if notice.ID == ReasonFailed {
			continue
		}
		subject := noticePrefix + notice.ID + "/" + notice.Stack
		p := o[subject].problem
		if p == nil {
			p = noticeProblem(notice)
			o[subject] = signal{problem: p}
		} else {
			p.Message += "\n" + notice.Message
		}
		if strings.HasPrefix(notice.ID, "image") { // each new version is news; other messages vary with time
			p.Fingerprint = shortHash(p.Message)
		}
	}
}

func noticeProblem(notice api.Notice) *problem {
	owner := notice.Stack
	if owner == "" {
		owner = "cluster"
	}
	if strings.HasPrefix(notice.ID, "backup.") {
		n := describe(kindBackup, api.NotifySeverityError, notice.Stack, owner+": backup problem", notice.Reason)
		return &problem{notification: n, Recovery: owner + ": " + notice.ID + " is resolved"}
	}
	n := describe(kindNotice, api.NotifySeverityWarning, notice.Stack, owner+": "+notice.ID, notice.Reason)
	return &problem{notification: n}
}
