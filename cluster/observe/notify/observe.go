package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// observation is everything that can be reported at one time.
type observation struct {
	*alerting.Assessment
	now         plan.Now
	alerts      []*alert // causes before effects
	crashes     []*alert
	standstills []occurrence // also the short ones, which have no sequence
	byKey       map[incidentKey]*alert
	byCause     map[string][]*alert     // a cause and its effects, by the subject of its concern
	occurrences map[string][]occurrence // by subject, such as "deploy/shop"; oldest first
	outcomes    []occurrence            // of all stacks
	accepted    map[string]string       // the commit of each source, by its subject
	rollbacks   map[string]time.Time    // when each stack that runs its previous version went back to it
	isDeploying map[string]bool         // by commit
}

// occurrence is reported once.
type occurrence struct {
	notification
	at       time.Time // log time
	sequence uint64    // increases within a subject
	identity string    // if set, the occurrence is not reported twice in a row
	// concern and length describe a rollback or a standstill for the record.
	concern *api.Concern
	length  time.Duration
	// summarize, if set, returns the start of the message. It compares specs, which is too slow for every pass.
	summarize func() string
}

// complete returns the notification with its whole message.
func (o *occurrence) complete() notification {
	n := o.notification
	if o.summarize != nil {
		n.Message = o.summarize() + n.Message
	}
	return n
}

func observe(v *state.View, e api.Evidence, logTime time.Time) *observation {
	o := &observation{
		now:   plan.Now{Log: logTime, Wall: e.Now},
		byKey: map[incidentKey]*alert{}, byCause: map[string][]*alert{}, occurrences: map[string][]occurrence{},
		rollbacks: map[string]time.Time{}, isDeploying: map[string]bool{}, accepted: map[string]string{},
	}
	for name, source := range v.Sources.All() {
		o.accepted["source "+name] = source.Value.Accepted.Commit
	}
	requests := recentRequests(v)
	slices.SortFunc(requests, func(a, b state.Entry[state.Event]) int { return a.At.Compare(b.At) })
	o.Assessment = alerting.Assess(v, e, o.now)
	for i := range e.Stacks {
		status := &e.Stacks[i]
		if api.IsPreviewSource(status.Source) || status.AwaitsAdoption { // a pull request shows the outcome of a preview
			continue
		}
		stack, _ := v.Stacks.Get(status.Name)
		result := o.Verdicts[i]
		list := outcomes(v, stack.Value, result, requests...)
		o.outcomes = append(o.outcomes, list...)
		if ended := status.Outcome.Ended; mayHaveRecovered(status, result) && logTime.Sub(ended) < maxRecoveryWait {
			list = slices.DeleteFunc(list, func(n occurrence) bool { return n.Kind == kindDeployed && n.at.Equal(ended) })
		}
		o.occurrences[deployPrefix+status.Name] = list
		if result.End == api.EndRolledBack && result.StillNew == "" {
			o.rollbacks[status.Name] = status.Outcome.Ended
		}
		if result.End == "" && status.Outcome.Revision.Commit != "" {
			o.isDeploying[status.Outcome.Revision.Commit] = true
		}
	}
	for _, a := range o.Alerts {
		o.addAlert(newAlert(v, a))
	}
	for _, a := range o.Crashes {
		o.crashes = append(o.crashes, newAlert(v, a))
	}
	o.addEvents(v)
	o.addStandstills(v)
	return o
}

// addAlert merges the alerts of one incident. The most serious must come first.
func (o *observation) addAlert(a *alert) {
	first := o.byKey[a.key]
	switch {
	case first == nil:
		o.byKey[a.key] = a
		o.alerts = append(o.alerts, a)
		root := cmp.Or(a.CausedBy, a.Subject)
		o.byCause[root] = append(o.byCause[root], a)
	case a.CausedBy == "":
		first.problem.Message += "\n\n" + a.problem.Title + "\n" + a.problem.Message
		if a.problem.Fingerprint != "" {
			first.problem.Fingerprint = shortHash(first.problem.Fingerprint + a.problem.Fingerprint)
		}
		if a.IsPause {
			first.level += a.level
		}
	}
}

func describe(kind string, severity api.NotifySeverity, stack, title string, why state.Reason) notification {
	return notification{
		Kind: kind, Severity: severity, Stack: stack, Title: title, Reason: why.ID, Message: api.ShortCommits(why.Message),
	}
}

func outcomes(v *state.View, s state.Stack, result api.Verdict, requests ...state.Entry[state.Event]) (list []occurrence) {
	var previous, deployed api.Deployment
	for i, o := range slices.Backward(api.DeploymentsOf(s)) {
		n := occurrence{at: o.Ended, sequence: uint64(o.Ended.UnixNano()), length: o.Ended.Sub(o.Started)}
		p := o.Progress
		request := requestOf(requestsAround(requests, &o.Outcome), s.Name, &o.Outcome)
		title := s.Name + ": " + describeOutcome(o, i == 0 && isPinnedByUser(&s), request)
		completesRollback := previous.Progress.End == api.EndRolledBack && previous.To == o.Revision &&
			o.Release == deployed.WorkingRelease() && p.Change == ""
		switch {
		case p.End == api.EndRolledBack || p.End == api.EndAborted:
			if i == 0 {
				p.StillNew, p.Update, p.Now = result.StillNew, result.Update, result.Now
				p.Versions = result.Versions
			}
			n.notification = describe(kindRolledBack, api.NotifySeverityError, s.Name, title, o.Reason)
			n.concern = new(p.Explained())
			n.concern.Kind = api.ConcernRollback
			n.Message = detailsOf(*n.concern)
			n.Task = o.Reason.Task(s.Name)
		case p.End == api.EndDeployed && !completesRollback:
			n.notification = describe(kindDeployed, api.NotifySeverityInfo, s.Name, title, state.Reason{ID: o.Reason.ID})
			before, after, took := deployed.WorkingRelease(), o.WorkingRelease(), n.length.Round(time.Second)
			n.summarize = func() string { return summarizeDeployment(v, before, after, took) }
			if o.Reason.ID == catalog.ImageEarlierDigest {
				n.Message += "\nNote: " + api.ShortCommits(o.Reason.Message) + "."
			}
			if i == 0 {
				n.addShortcomings(result)
			}
		}
		if o.WorkingRelease() != "" {
			deployed = o
		}
		previous = o
		if n.Kind != "" && !o.Ended.IsZero() {
			if p.Change == "" { // otherwise the commit and its author have no part in it
				n.Commit = o.Revision.Commit
			}
			if request.Actor != "" {
				n.Message += "\nRequested by " + toLine(request.Actor, maxAuthor) + "."
			}
			if n.Kind == kindDeployed && !o.Started.IsZero() { // one that stalls later and recovers ends a second time
				n.identity = fmt.Sprint(o.Started.UnixNano())
			}
			list = append(list, n)
		}
	}
	return list
}

// requestsAround returns those of the requests, oldest first, that are close enough to a deployment to be its cause.
func requestsAround(requests []state.Entry[state.Event], o *state.Outcome) []state.Entry[state.Event] {
	compareTime := func(e state.Entry[state.Event], at time.Time) int { return e.At.Compare(at) }
	first, _ := slices.BinarySearchFunc(requests, o.Started.Add(-requestLag), compareTime)
	end, _ := slices.BinarySearchFunc(requests, later(o.Started, o.Ended).Add(time.Second), compareTime)
	return requests[first:end]
}

func isPinnedByUser(s *state.Stack) bool {
	return s.IsRollback() && s.Pinned.ID == catalog.StackPinned
}

func describeOutcome(o api.Deployment, isPinned bool, request state.Event) string {
	p := o.Progress
	isAskedBack := isPinned || request.Kind == string(api.OpRollback) // its pin may have ended
	change := cmp.Or(p.Change, report.Commit(o.Revision))
	switch {
	case p.End == api.EndDeployed && isAskedBack && p.Change == "":
		return "rolled back to " + change + " as requested"
	case p.End == api.EndDeployed:
		return "deployed " + change
	case o.Reason.ID == catalog.RolloutAborted:
		return "aborted " + change + " as requested"
	}
	return strings.ToLower(cmp.Or(p.Label, "rolled back")) + " " + change
}

// addShortcomings adds to the notification of a deployment what does not work, and what it has left out.
func (o *occurrence) addShortcomings(result api.Verdict) {
	if result.Failure != nil {
		o.Severity = api.NotifySeverityWarning
		o.Title += ", but it does not work"
		o.Message = result.Failure.Title
		o.summarize = nil
	}
	if result.LeftOut != "" {
		o.Message += "\nLeft out: " + result.LeftOut + "."
	}
}

func summarizeDeployment(v *state.View, before, after string, took time.Duration) string {
	from, _ := v.Releases.Get(before)
	to, _ := v.Releases.Get(after)
	var changed []string
	for _, name := range to.Value.Names() {
		old, next := v.FindSpec(from.Value.Services[name]), v.FindSpec(to.Value.Services[name])
		switch {
		case from.Value.Services[name] == to.Value.Services[name]:
		case old != nil && next != nil && manifest.EffectOf(old, next) != manifest.Replace:
			changed = append(changed, name+" (no restart)")
		case old != nil && next != nil && next.Main().IsBuilt():
			changed = append(changed, name+describeBuild(v, to.Value.Stack.Name, old.Main(), next.Main()))
		case old != nil && next != nil && old.Main().Image != next.Main().Image:
			changed = append(changed, name+" to "+verdict.FamiliarName(next.Main().Image))
		default:
			changed = append(changed, name)
		}
	}
	if len(changed) == 0 {
		return fmt.Sprintf("Finished in %s.", took)
	}
	return fmt.Sprintf("Updated %s in %s.", strings.Join(changed, ", "), took)
}

// addEvents adds what leaves no other trace: corrected drift, new images, removed stacks and deleted volumes.
func (o *observation) addEvents(v *state.View) {
	isPreview := map[string]bool{}
	lastPrune := map[string]uint64{} // a stack has an event when its removal starts, and one when it ends
	removedBy := map[string]string{} // only the first of them has the commit
	for _, e := range v.Events.All() {
		if isStackRemoval(e.Value) {
			lastPrune[e.Value.Stack] = e.Version
			removedBy[e.Value.Stack] = cmp.Or(e.Value.Revision.Commit, removedBy[e.Value.Stack])
		} else if e.Value.Kind == string(plan.ActAccept) {
			delete(removedBy, e.Value.Stack) // it has returned
		}
	}
	for _, e := range v.Events.All() {
		event := e.Value
		if event.Source != "" && event.Stack != "" {
			isPreview[event.Stack] = api.IsPreviewSource(event.Source)
		}
		var n notification
		switch isRemoval := event.Kind == string(plan.ActRemove) && !isPreview[event.Stack]; {
		case event.Kind == converge.EventDrift:
			n = describe(kindDrift, api.NotifySeverityWarning, event.Stack, titleOf(event.Task, event.Reason), event.Reason)
			// Grouping can delay the message until after the repair.
			n.Message = fmt.Sprintf("Found at %s UTC: %s\n`gitopsctl diff %s` shows whether it has been corrected since.",
				event.Time.UTC().Format(time.TimeOnly), n.Message, event.Stack)
		case event.Kind == api.EventSecurity && event.Stack != "":
			title := titleOf(state.ServiceKey(event.Stack, event.Service), event.Reason)
			n = describe(kindSecurity, api.NotifySeverityWarning, event.Stack, title, event.Reason)
		case event.Reason.ID == catalog.ImageAvailable:
			n = describe(kindNotice, api.NotifySeverityWarning, event.Stack, titleOf(event.Stack, event.Reason), event.Reason)
		case event.Reason.ID == api.ReasonPolicyLoosened:
			n = describe(kindSecurity, api.NotifySeverityInfo, "", "the policy was loosened", event.Reason)
		case isRemoval && event.Reason.ID == worker.ReasonVolumeRemoved:
			title := cmp.Or(event.Stack, "cluster") + ": volume deleted"
			n = describe(kindRemoved, api.NotifySeverityWarning, event.Stack, title, event.Reason)
		case isRemoval && isStackRemoval(event) && e.Version == lastPrune[event.Stack] && v.Stacks.Ref(event.Stack) == nil:
			n = describe(kindRemoved, api.NotifySeverityInfo, event.Stack, event.Stack+": removed", event.Reason)
			n.Commit = removedBy[event.Stack]
		default:
			continue
		}
		subject := n.Kind + "/" + event.Stack
		o.occurrences[subject] = append(o.occurrences[subject], occurrence{notification: n, at: e.At, sequence: e.Version})
	}
}

func isStackRemoval(e state.Event) bool {
	return e.Kind == string(plan.ActRemove) && e.Reason.ID == catalog.ReasonPrune && e.Service == ""
}

func titleOf(subject string, why state.Reason) string {
	return api.Concern{Subject: subject, Reason: why.ID}.Described().Title
}

// describeBuild says if a built container has kept its image. The image's name would tell a reader nothing.
func describeBuild(v *state.View, stack string, old, next *manifest.Container) string {
	was, _ := builds.Builds.Get(v, builds.Name(stack, old))
	now, _ := builds.Builds.Get(v, builds.Name(stack, next))
	if was.Value.Digest != "" && was.Value.Digest == now.Value.Digest {
		return " (same image)"
	}
	return ""
}
