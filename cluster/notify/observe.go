package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/internal/verdict"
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
	// isAftermath marks the problem of a service whose dependency has only just returned. It does not replace an open one.
	isAftermath bool
	// inherited marks a problem that follows from one outside the stack, for destinations limited to stacks.
	inherited bool
	// doubts are set for the subjects with [stackPrefix].
	doubts doubts
	// parts has the fingerprint of each service in a problem of several.
	parts []string
	// outages names what is down, and change what was deployed last. Together they are the causes of a critical problem.
	outages []string
	change  string
	// remark is the text of a recovery that happens now.
	remark string
	// remarkAt is the wall time of what remark is about. It is left out for a problem that began later.
	remarkAt time.Time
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
	identity string    // if set, the occurrence is not reported twice in a row
}

func observe(v *state.View, e api.Evidence) observation {
	o := observation{}
	concerns, verdicts := api.Assess(v, e)
	for i, status := range e.Stacks {
		if api.IsPreviewSource(status.Source) { // its pull request shows the outcome
			continue
		}
		stack, _ := v.Stacks.Get(status.Name)
		health := healthOf(&e.Stacks[i], verdicts[i])
		o[stackPrefix+status.Name] = signal{doubts: doubtsOf(&e.Stacks[i], &verdicts[i], concerns, e.Now)}
		o["deploy/"+status.Name] = signal{occurrences: outcomes(v, stack.Value, verdicts[i])}
		o["health/"+status.Name], o[effectPrefix+status.Name] = health, health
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
	all := slices.DeleteFunc(concerns, func(c api.Concern) bool { return api.IsPreviewSource(c.Source) })
	all = o.withoutDepartures(all, e)
	all = o.withoutStarts(v, all, e)
	for _, c := range api.Causes(all) {
		o.addConcern(v, c)
	}
	for i, status := range e.Stacks {
		o.deferStall(&e.Stacks[i], &verdicts[i], e.Now)
		if s := o["health/"+status.Name]; s.problem != nil {
			s.isAftermath = isAftermath(status, all, e.Now)
			hasEnded := verdicts[i].Applied != ""
			s.unsettled = s.unsettled || s.isAftermath && hasEnded && hasRestartedDependency(&e.Stacks[i], e.Now)
			s.change = status.Revision.Commit + status.Outcome.Release
			o["health/"+status.Name] = s
		}
	}
	for _, c := range all {
		if c.CausedBy != "" && c.Severity != api.SeverityInfo {
			o.addEffect(v, c)
		}
	}
	o.addEvents(v)
	o.addStandstills(v)
	return o
}

// healthOf returns the signal of a stack without a problem.
func healthOf(status *reconcile.StackStatus, result api.Verdict) (health signal) {
	if result.End == api.EndRolledBack && result.StillNew == "" {
		health.remark = "It runs the previous version."
		health.remarkAt = status.Outcome.Ended
	}
	return health
}

// returnGrace is how long a service may fail after one that it needs has returned.
const returnGrace = 2 * time.Minute

// isAftermath reports whether all failing services of a stack need one that has just returned.
func isAftermath(stack reconcile.StackStatus, all []api.Concern, now time.Time) bool {
	var returned, recovering []string
	for _, svc := range stack.Services {
		isNew := func(t reconcile.TaskStatus) bool {
			return t.Report.Ready() && now.Sub(time.Unix(t.Report.StartedUnix, 0)) < returnGrace
		}
		if slices.ContainsFunc(svc.Tasks, isNew) {
			returned = append(returned, svc.Name)
		}
	}
	for _, svc := range stack.Services {
		if slices.ContainsFunc(svc.DependsOn, func(name string) bool { return slices.Contains(returned, name) }) {
			recovering = append(recovering, state.ServiceKey(stack.Name, svc.Name))
		}
	}
	return !slices.ContainsFunc(all, func(c api.Concern) bool {
		isRecovering := c.MayLackDependency() && slices.Contains(recovering, c.Subject)
		return c.Stack == stack.Name && c.Kind == api.ConcernService && c.CausedBy == "" && !isRecovering
	})
}

// keepOpen prevents the recovery of a stack whose problem is reported elsewhere, or not yet.
func (o observation) keepOpen(stack string) {
	for _, subject := range []string{"health/" + stack, effectPrefix + stack, "blocked/" + stack} {
		if s := o[subject]; s.problem == nil {
			s.unsettled = true
			o[subject] = s
		}
	}
}

// effectPrefix starts the subject of what a stack suffers from a node or another stack.
const effectPrefix = "effect/"

// addEffect adds a concern that follows from another one. Only destinations that cannot get the cause receive it.
func (o observation) addEffect(v *state.View, c api.Concern) {
	stack, _, _ := strings.Cut(c.CausedBy, "/")
	if stack == c.Stack {
		return
	}
	_, p := problemOf(v, c)
	if o[effectPrefix+c.Stack].problem == nil {
		p.Fingerprint = c.CausedBy
		o[effectPrefix+c.Stack] = signal{problem: &p, inherited: true}
	}
	o.keepOpen(c.Stack)
}

// deferOverlay withholds the overlay's faults, and their end, while a node that is going down explains them.
func (o observation) deferOverlay(v *state.View, unheard []string) {
	isDown := func(name string) bool {
		return slices.ContainsFunc(unheard, func(id string) bool { return v.NodeName(id) == name })
	}
	isOwnFault := func(f reconcile.OverlayFault) bool { return !isDown(f.From) && !isDown(f.To) }
	if len(unheard) > 0 && !slices.ContainsFunc(reconcile.OverlayFaults(v), isOwnFault) {
		o[noticePrefix+reconcile.ReasonOverlayUnreachable+"/"] = signal{unsettled: true}
	}
}

// detailsOf returns the lines below the title of a concern.
func detailsOf(c api.Concern) string {
	c.Cause = truncate(c.Cause, max(maxText/4, maxText/2-len(c.Update)-len(c.Now))) // leaves room for the next step
	c.Commit = ""                                                                   // the notification has it
	var lines []string
	for _, d := range report.Details(c) {
		lines = append(lines, d.Label+": "+d.Text)
	}
	return strings.Join(lines, "\n")
}

func describe(kind string, severity api.NotifySeverity, stack, title string, why state.Reason) notification {
	return notification{
		Kind: kind, Severity: severity, Stack: stack, Title: title, Reason: why.ID, Message: api.ShortCommits(why.Message),
	}
}

func outcomes(v *state.View, s state.Stack, result api.Verdict) (list []occurrence) {
	var previous, deployed api.Deployment
	for i, o := range slices.Backward(api.DeploymentsOf(s)) {
		var n notification
		p := o.Progress
		change := cmp.Or(p.Change, report.Commit(o.Revision))
		completesRollback := previous.Progress.End == api.EndRolledBack && previous.To == o.Revision &&
			o.Release == deployed.WorkingRelease() && p.Change == ""
		switch {
		case p.End == api.EndRolledBack || p.End == api.EndAborted:
			if i == 0 {
				p.StillNew, p.Update, p.Now = result.StillNew, result.Update, result.Now
				p.Versions = result.Versions
			}
			label := strings.ToLower(cmp.Or(p.Label, "rolled back"))
			n = describe(kindRolledBack, api.NotifySeverityError, s.Name, s.Name+": "+label+" "+change, o.Reason)
			n.Message = detailsOf(p.Explained())
			n.Task = o.Reason.Task(s.Name)
		case p.End == api.EndDeployed && !completesRollback:
			n = describe(kindDeployed, api.NotifySeverityInfo, s.Name, s.Name+": deployed "+change, o.Reason)
			n.Message = summarizeDeployment(v, deployed, o)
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
			identity := "" // a deployment that stalls later and recovers ends a second time
			if n.Kind == kindDeployed && !o.Started.IsZero() {
				identity = fmt.Sprint(o.Started.UnixNano())
			}
			list = append(list, occurrence{n, o.Ended, uint64(o.Ended.UnixNano()), identity})
		}
	}
	return list
}

// addShortcomings adds to the notification of a deployment what does not work, and what it has left out.
func (n *notification) addShortcomings(result api.Verdict) {
	if result.Failure != nil {
		n.Severity = api.NotifySeverityWarning
		n.Title += ", but it does not work"
		n.Message = result.Failure.Title
	}
	if result.LeftOut != "" {
		n.Message += "\nLeft out: " + result.LeftOut + "."
	}
}

func summarizeDeployment(v *state.View, before, after api.Deployment) string {
	from, _ := v.Releases.Get(before.WorkingRelease())
	to, _ := v.Releases.Get(after.WorkingRelease())
	var changed []string
	for _, name := range to.Value.Names() {
		old, next := v.FindSpec(from.Value.Services[name]), v.FindSpec(to.Value.Services[name])
		switch {
		case from.Value.Services[name] == to.Value.Services[name]:
		case old != nil && next != nil && old.Main().Image != next.Main().Image:
			changed = append(changed, name+" to "+verdict.FamiliarName(next.Main().Image))
		default:
			changed = append(changed, name)
		}
	}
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
	subject, p := problemOf(v, withWaitingCommit(v, c))
	if subject == "" {
		return
	}
	s := o[subject]
	if c.Kind == api.ConcernService {
		s.parts = append(s.parts, p.Fingerprint)
		if c.Severity == api.SeverityCritical {
			s.outages = append(s.outages, outageOf(c))
		}
		o[subject] = s
	}
	if first := s.problem; first != nil {
		first.Message += "\n\n" + p.Title + "\n" + p.Message
		if p.Fingerprint != "" {
			first.Fingerprint = shortHash(first.Fingerprint + p.Fingerprint)
		}
		return
	}
	o[subject] = signal{problem: &p, inherited: c.Inherited, outages: s.outages, parts: s.parts}
}

// withWaitingCommit turns the note of a manual rollback into a warning, once the pin holds back a new release.
func withWaitingCommit(v *state.View, c api.Concern) api.Concern {
	if c.Reason != reconcile.ReasonPinned || c.Severity != api.SeverityInfo {
		return c
	}
	stack, _ := v.Stacks.Get(c.Stack)
	s := &stack.Value
	isWanted := func(o state.Outcome) bool { return o.Release == s.Wanted.Release }
	if s.Wanted.Decision == state.DecisionAccepted && !isWanted(s.Outcome) && !slices.ContainsFunc(s.History, isWanted) {
		c.Severity = api.SeverityWarning
		c.Title = c.Stack + " is pinned, so " + report.Commit(s.Wanted.Revision) + " is not deployed"
	}
	return c
}

// isProblem reports whether a concern is sent as a problem.
func isProblem(c api.Concern) bool {
	switch {
	case c.Kind == api.ConcernRollback, c.Kind == api.ConcernDrift: // sent as occurrences
		return false
	case c.Reason == ReasonFailed, c.Reason == api.ReasonRoutePending, c.Reason == verdict.ReasonProxyStopped:
		return false
	case c.Severity == api.SeverityInfo: // a newer image is news, but an outside upstream may be off on purpose
		return c.Kind == api.ConcernFeature && c.Reason != api.ReasonSiteUnproven
	}
	return true
}

// outageOf names what a critical concern says is down. It ignores the reason of a task, which changes with each restart.
func outageOf(c api.Concern) string {
	if verdict.IsSiteOutage(c) {
		return c.Subject + " " + c.Reason
	}
	return c.Subject
}

// problemOf formats a concern. It returns no subject for one that is not sent as a problem.
func problemOf(v *state.View, c api.Concern) (subject string, p problem) {
	severity := api.NotifySeverityWarning
	if c.Severity.AtLeast(api.SeverityError) {
		severity = api.NotifySeverityError
	}
	p.notification = describe(kindNotice, severity, c.Stack, c.Title, state.Reason{ID: c.Reason, Message: detailsOf(c)})
	p.Node, p.Recovery = c.Node, c.Subject+" is back"
	p.Commit, p.Task = c.Commit, c.Task
	switch {
	case !isProblem(c):
	case c.Kind == api.ConcernService:
		subject, p.Kind, p.Fingerprint = "health/"+c.Stack, kindDegraded, c.Subject+string(severity)
		p.Time = c.Since.UTC()
		if c.Severity != api.SeverityCritical {
			p.Recovery = c.Subject + " is healthy again"
		}
	case c.Kind == api.ConcernDeployment:
		stack, _ := v.Stacks.Get(c.Stack)
		subject, p.Kind = "blocked/"+c.Stack, kindBlocked
		p.Commit, p.Fingerprint = cmp.Or(c.Commit, lastCommitOf(&stack.Value)), c.Reason+stack.Value.Wanted.Release
		p.Recovery = c.Stack + " is no longer blocked"
		if c.Reason != reconcile.ReasonRender && !isStalled(stack.Value) {
			p.Severity = api.NotifySeverityWarning // it is held on purpose
		}
	case c.Kind == api.ConcernSource:
		source, _ := v.Sources.Get(c.Source)
		subject, p.Kind, p.Fingerprint, p.Recovery = "source/"+c.Source, kindBlocked, c.Reason, c.Subject+" has recovered"
		if source.Value.Trouble == nil {
			p.Severity, p.Commit = api.NotifySeverityWarning, source.Value.Seen.Commit
			p.Fingerprint += p.Commit
		}
		if source.Value.Trouble == nil && len(source.Value.Waiting) == 0 && c.Severity == api.SeverityWarning {
			p.Kind, p.Fingerprint = kindNotice, c.Reason
		}
	case c.Reason == reconcile.ReasonGone, c.Reason == reconcile.ReasonHeld:
		id, _ := api.FindGone(v, c.Node) // fails only if several lost nodes have the name; they then share a subject
		subject, p.Kind, p.Time = "node/"+id, kindNodeLost, c.Since.UTC()
		if severity != api.NotifySeverityError { // drained; it is news if a service turns out to need it
			p.Fingerprint = string(severity)
		}
	default:
		subject, p.Recovery = noticePrefix+c.Reason+"/"+c.Stack+c.Node, resolvedPrefix+c.Title
		p.Fingerprint = c.Occurrence
		switch {
		case c.Reason == api.ReasonSiteUnproven: // the title names no site
			p.Recovery = resolvedPrefix + truncate(c.Cause, maxTitle*3/4)
		case strings.HasPrefix(c.Reason, "backup."):
			p.Kind, p.Severity = kindBackup, api.NotifySeverityError
		case c.Reason == api.ReasonRestoreFailed: // it also ends by time
			p.Fingerprint, p.Recovery = shortHash(c.Message), ""
		case strings.HasPrefix(c.Reason, "image"): // each new version is news; other messages vary with time
			p.Fingerprint, p.Recovery = shortHash(c.Message), ""
		}
	}
	return subject, p
}

// lastCommitOf returns the commit that has changed or removed a stack.
func lastCommitOf(s *state.Stack) string {
	if s.Removing {
		return s.Outcome.Revision.Commit
	}
	return s.Wanted.Revision.Commit
}

func isStalled(s state.Stack) bool {
	all := api.DeploymentsOf(s)
	return len(all) > 0 && all[0].Progress.End == api.EndStalled
}

// addEvents adds what leaves no other trace: corrected drift, removed stacks and deleted volumes.
func (o observation) addEvents(v *state.View) {
	isPreview := map[string]bool{}
	lastPrune := map[string]uint64{} // a stack has an event when its removal starts, and one when it ends
	for _, e := range v.Events.All() {
		if isStackRemoval(e.Value) {
			lastPrune[e.Value.Stack] = e.Version
		}
	}
	for _, e := range v.Events.All() {
		event := e.Value
		if event.Source != "" && event.Stack != "" {
			isPreview[event.Stack] = api.IsPreviewSource(event.Source)
		}
		var n notification
		switch isRemoval := event.Kind == string(reconcile.ActRemove) && !isPreview[event.Stack]; {
		case event.Kind == converge.EventDrift:
			n = describe(kindDrift, api.NotifySeverityWarning, event.Stack, titleOf(event.Task, event.Reason), event.Reason)
			// Grouping can delay the message until after the repair.
			n.Message = fmt.Sprintf("Found at %s UTC: %s\n`gitopsctl diff %s` shows whether it has been corrected since.",
				event.Time.UTC().Format(time.TimeOnly), n.Message, event.Stack)
		case event.Kind == api.EventSecurity && event.Stack != "":
			title := titleOf(state.ServiceKey(event.Stack, event.Service), event.Reason)
			n = describe(kindSecurity, api.NotifySeverityWarning, event.Stack, title, event.Reason)
		case isRemoval && event.Reason.ID == worker.ReasonVolumeRemoved:
			title := cmp.Or(event.Stack, "cluster") + ": volume deleted"
			n = describe(kindRemoved, api.NotifySeverityWarning, event.Stack, title, event.Reason)
		case isRemoval && isStackRemoval(event) && e.Version == lastPrune[event.Stack] && v.Stacks.Ref(event.Stack) == nil:
			n = describe(kindRemoved, api.NotifySeverityInfo, event.Stack, event.Stack+": removed", event.Reason)
		default:
			continue
		}
		subject := n.Kind + "/" + event.Stack
		o[subject] = signal{occurrences: append(o[subject].occurrences, occurrence{notification: n, at: e.At, sequence: e.Version})}
	}
}

func isStackRemoval(e state.Event) bool {
	return e.Kind == string(reconcile.ActRemove) && e.Reason.ID == reconcile.ReasonPruned && e.Service == ""
}

func titleOf(subject string, why state.Reason) string {
	return api.Concern{Subject: subject, Reason: why.ID}.Described().Title
}
