package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reasons of concerns about nodes.
const (
	ReasonNodeStuck = "node.stuck"
	ReasonDiskFull  = "node.disk-full"
)

func nodeConcerns(n NodeInfo, e Evidence) []Concern {
	c := Concern{Kind: ConcernNode, Subject: "node " + n.Name, Node: n.Name, Severity: SeverityError}
	switch presence := n.Presence(); presence {
	case NodeGone, NodeHeld:
		c.Reason, c.Since, c.Action = reconcile.ReasonGone, n.Gone.Since, "check the machine, its agent and its network"
		c.Message = fmt.Sprintf("%s has been unreachable for %s", c.Subject, max(0, e.Now.Sub(c.Since)).Round(time.Second))
		c.Title = c.Subject + " is unreachable"
		if presence == NodeHeld {
			c.Reason = reconcile.ReasonHeld
			c.Action = "if it is down, run `gitopsctl node confirm-gone " + n.Name + "` to replace its tasks"
		}
		if n.Availability == state.Drained { // planned maintenance
			c.Severity = SeverityWarning
		}
	case NodeStuck:
		c.Reason, c.Severity = ReasonNodeStuck, SeverityCritical
		if n.StuckBy() == state.CauseRuntime {
			c.Reason = reconcile.ReasonRuntime
		}
		namesCause := func(o Notice) bool { return o.Node == n.Name && (o.ID == c.Reason || o.ID == ReasonDiskFull) }
		if slices.ContainsFunc(e.Notices, namesCause) {
			return nil
		}
		c.Title = c.Subject + " is stuck"
		c.quote(c.Title+": ", reconcile.StuckReason(n.Stuck))
	default:
		return nil
	}
	return []Concern{c}
}

// revisionWaits returns why the whole revision waits. The holds of single stacks are concerns of those stacks.
func (s SourceStatus) revisionWaits() []state.Reason {
	if len(s.Waiting) > 0 && s.Waiting[0].Is(state.ClassHold) {
		return nil
	}
	return s.Waiting
}

func sourceConcerns(s SourceStatus) (out []Concern) {
	add := func(severity Severity, why state.Reason) {
		c := newConcern(ConcernSource, "source "+s.Name, severity, why)
		c.Source, c.Message = s.Name, c.Subject+": "+why.Message
		c.Action = state.TraitsOf(why.ID).Next(s.Name)
		out = append(out, c)
	}
	if s.Trouble != nil {
		add(SeverityError, *s.Trouble)
	}
	for _, why := range s.revisionWaits() {
		add(SeverityError, why)
	}
	for _, p := range s.Problems {
		if s.Trouble != nil && s.Trouble.Message == p.String() {
			continue
		}
		severity := map[manifest.Severity]Severity{manifest.Error: SeverityError, manifest.Warn: SeverityWarning}
		add(cmp.Or(severity[p.Severity], SeverityInfo),
			state.Reason{ID: p.Rule, Message: strings.TrimSuffix(p.String(), " ["+p.Rule+"]")})
	}
	return out
}

// rulesOfConcerns are the warnings of a stack that also concern those who did not read its plan.
var rulesOfConcerns = []string{
	manifest.RuleExposed, manifest.RuleClosed, manifest.RuleSecretPending, manifest.RuleDataUnseen,
}

func stackConcerns(s reconcile.StackStatus, sources []SourceStatus) (out []Concern) {
	var stated []state.Reason // the reasons of services that have a concern
	for _, svc := range s.Services {
		if c, ok := serviceConcern(s, svc); ok {
			out, stated = append(out, c), append(stated, svc.Reason)
		}
	}
	if why := s.Down; why.ID != "" && !s.Removing {
		key := state.ServiceKey(s.Name, why.Cause.Service)
		c := newConcern(ConcernService, key, SeverityCritical, why)
		c.Stack, c.Message, c.Action = s.Name, key+": "+why.Message, state.TraitsOf(why.ID).Next(s.Name)
		c.Title = key + " answers with errors"
		c.Since = s.DownSince
		c.site = why.Cause.Site
		if why.ID == reconcile.ReasonErrorsRose { // some requests succeed, and the message has the next step
			c.Severity = SeverityError
			c.Action = ""
		}
		if s.Outcome.Kind == state.Stalled && s.Outcome.Reason.ID == why.ID {
			c.quote(key+": ", s.Outcome.Reason)
			c.Action = ""
		}
		out = append(out, c)
	}
	out = append(out, siteConcerns(s)...)
	for _, p := range s.Problems {
		if slices.Contains(rulesOfConcerns, p.Rule) {
			c := newConcern(ConcernFeature, s.Name, SeverityWarning, state.Reason{ID: p.Rule, Message: p.Message})
			c.Stack, c.Message = s.Name, s.Name+": "+p.Message
			out = append(out, c)
		}
	}
	if s.Ready {
		isKept := func(why state.Reason) bool { return why.ID == reconcile.ReasonPruned }
		if i := slices.IndexFunc(s.Reasons, isKept); i >= 0 { // Git no longer has it, or one of its services
			c := newConcern(ConcernDeployment, s.Name, SeverityInfo, s.Reasons[i])
			c.Stack, c.Message = s.Name, s.Name+": "+c.Message
			out = append(out, c)
		}
		return out
	}
	var ofSource []state.Reason
	if i := slices.IndexFunc(sources, func(o SourceStatus) bool { return o.Name == s.Source }); i >= 0 {
		ofSource = slices.Clip(sources[i].revisionWaits())
		if sources[i].Trouble != nil {
			ofSource = append(ofSource, *sources[i].Trouble)
		}
	}
	add := func(kind ConcernKind, severity Severity, why state.Reason) {
		c := newConcern(kind, s.Name, severity, why)
		c.Stack, c.Message, c.Inherited = s.Name, s.Name+": "+why.Message, slices.Contains(ofSource, why)
		c.Task, c.Title = why.Task(s.Name), stackTitle(s, kind, severity)
		c.awaitsStack = converge.OfStack(why)
		c.isDependent = c.awaitsStack
		if why.ID == rollout.ReasonPolicy {
			c.Action = adviseOnDenial(why, s.Problems)
		}
		if kind == ConcernRollback {
			c.Hint = describeStillNew(s.Name, state.ListSome(s.StillNew))
		}
		if kind == ConcernRollback || why == s.Outcome.Reason {
			c.Since = s.Outcome.Ended
		}
		out, stated = append(out, c), append(stated, why)
	}
	isDown := func(c Concern) bool { return c.Severity.AtLeast(SeverityError) }
	isRejected := s.Sync == reconcile.Blocked || s.Sync == reconcile.Failed
	for i, why := range s.Reasons {
		isStated := func(r state.Reason) bool {
			return r.ID == why.ID && (why.Repeats(r) || r.Repeats(why))
		}
		isOutcome := s.Outcome.Reason.ID != "" && why.Repeats(s.Outcome.Reason)
		switch {
		case isRejected && (i == 0 || why.ID == s.Reasons[0].ID || why.Is(state.ClassHold) || slices.Contains(ofSource, why)):
			add(ConcernDeployment, SeverityError, why)
		case why.ID == state.ReasonNodeAbsent:
			add(ConcernDeployment, absentNodeSeverity(&s), why)
		case why.ID == reconcile.ReasonRollingBack:
			add(ConcernRollback, SeverityError, why)
		case s.Outcome.Kind == state.Stalled && why == s.Outcome.Reason:
			// A failing service has the current cause, but only the outcome may say how to continue.
			hasID := func(r state.Reason) bool { return r.ID == why.ID }
			at := indexOfOutage(out, state.ServiceKey(s.Name, why.Cause.Service))
			if at < 0 || reconcile.AwaitsData(why) && !slices.ContainsFunc(stated, hasID) {
				add(ConcernDeployment, SeverityError, why)
			} else if !slices.ContainsFunc(stated, hasID) || out[at].Reason != why.ID || why.Cause.Code == reconcile.CauseMigrated {
				_, out[at].Next = SplitReason(why)
			}
		case (s.Outcome.Kind == state.RolledBack || s.Outcome.Kind == state.Aborted) && isOutcome,
			why.ID == reconcile.ReasonRolledBack: // the whole stack has gone back
			if !slices.ContainsFunc(out, func(c Concern) bool { return c.Kind == ConcernRollback }) {
				add(ConcernRollback, rollbackSeverity(s.Outcome), why)
			}
		case !slices.ContainsFunc(stated, isStated):
			add(ConcernDeployment, SeverityInfo, why)
		}
	}
	// These states fail `status` even if no reason explains them.
	if !slices.ContainsFunc(out, isDown) {
		switch {
		case s.Outcome.Kind == state.Stalled:
			add(ConcernDeployment, SeverityError,
				cmp.Or(s.Outcome.Reason, state.Reason{ID: rollout.ReasonPaused, Message: "the rollout is stalled"}))
		case isRejected, s.Health == reconcile.Missing:
			add(ConcernDeployment, SeverityError, state.Reason{ID: ReasonStackMissing, Message: "it is not deployed"})
		}
	}
	addHints(out, s.Problems)
	if s.Outcome.Kind == state.Stalled {
		adviseRetry(out, s.Name)
	}
	if isRejected {
		return mergeFindings(out)
	}
	return out
}

// adviseOnDenial names the rule of the finding behind a policy denial.
func adviseOnDenial(why state.Reason, findings []manifest.Problem) string {
	rule := why.ID
	isCause := func(p manifest.Problem) bool { return why.Repeats(state.Reason{ID: why.ID, Message: p.String()}) }
	if at := slices.IndexFunc(findings, isCause); at >= 0 {
		rule = findings[at].Rule
	}
	return "run `gitopsctl explain " + rule + "` for the fix or an exemption"
}

// adviseRetry adds advice on a stalled deployment to the services whose tasks have failed, unless they have some.
func adviseRetry(concerns []Concern, stack string) {
	for i := range concerns {
		c := &concerns[i]
		if c.Kind == ConcernService && hasTaskFailed(c.Reason) && !c.isDependent && c.Next == "" && c.advice == "" {
			c.Next = adviseOnStall(stack)
		}
	}
}

// mergeFindings replaces the concerns that keep a stack's revision from being deployed with one that lists them.
func mergeFindings(all []Concern) (out []Concern) {
	at := -1
	for _, c := range all {
		isFinding := c.Kind == ConcernDeployment && c.Severity == SeverityError && !c.Inherited
		if !isFinding || at < 0 {
			if isFinding {
				at = len(out)
			}
			out = append(out, c)
			continue
		}
		first := &out[at]
		if first.Findings == nil {
			described := first.Described()
			first.Findings = []string{described.Cause}
			first.Next = described.Next
		}
		c = c.Described()
		first.Findings = append(first.Findings, clip(c.Cause, maxConcernMessage))
		first.Cause = state.Count(len(first.Findings), "finding")
		first.Next = joinAdvice(first.Next, c.Next)
		first.Message += "; " + strings.TrimPrefix(c.Message, c.Subject+": ")
	}
	return out
}

// rollbackSeverity ranks a finished rollback. No commit corrects a stored value, so that needs an operator.
func rollbackSeverity(o state.Outcome) Severity {
	if o.Trigger.IsValue() {
		return SeverityError
	}
	return SeverityWarning
}

// indexOfOutage finds the error of a service, or else the first one of any. It returns -1 if there is none.
func indexOfOutage(all []Concern, service string) int {
	isDown := func(c Concern) bool { return c.Severity.AtLeast(SeverityError) }
	if i := slices.IndexFunc(all, func(c Concern) bool { return c.Subject == service && isDown(c) }); i >= 0 {
		return i
	}
	return slices.IndexFunc(all, isDown)
}

// stackTitle is the headline of a concern about a whole stack, or "" if its reason says more.
func stackTitle(s reconcile.StackStatus, kind ConcernKind, severity Severity) string {
	switch {
	case kind == ConcernRollback && s.Outcome.Kind == "":
		return s.Name + " is being rolled back"
	case kind == ConcernRollback:
		return s.Name + " was rolled back"
	case severity == SeverityInfo:
		return ""
	case s.Sync == reconcile.Failed:
		return s.Name + " cannot be deployed"
	case s.Sync == reconcile.Blocked:
		return s.Name + " is blocked"
	case s.Outcome.Kind == state.Stalled:
		return s.Name + " has stalled"
	}
	return s.Name + " is not deployed"
}

// ReasonRestoreFailed is the notice that the latest restore of a stack has failed.
const ReasonRestoreFailed = "volume.restore-failed"

// RuleVariableUnset is the problem of a variable without a value.
const RuleVariableUnset = "variable-unset"

// addHints points from the failures of a stack's tasks to its unset variables, which programs rarely name.
func addHints(concerns []Concern, problems []manifest.Problem) {
	at := slices.IndexFunc(problems, func(p manifest.Problem) bool { return p.Rule == RuleVariableUnset })
	for i := range concerns {
		if c := &concerns[i]; at >= 0 && (c.IsCrash() || c.Task != "" && !c.IsWaiting() && !c.isDependent) {
			what, _ := SplitAdvice(problems[at].Message)
			c.Hint = what + " (" + Location(problems[at]) + ")"
		}
	}
}

// Location returns the file and line of a problem, or else its stack.
func Location(p manifest.Problem) string {
	if p.File != "" && p.Line > 0 {
		return fmt.Sprintf("%s:%d", p.File, p.Line)
	}
	return cmp.Or(p.File, p.Stack)
}

// serviceConcern returns the most serious concern of a service.
func serviceConcern(stack reconcile.StackStatus, svc reconcile.ServiceStatus) (Concern, bool) {
	if stack.Removing || svc.Reason.ID == reconcile.ReasonPruned || svc.Health == reconcile.Suspended {
		return Concern{}, false
	}
	key := state.ServiceKey(stack.Name, svc.Name)
	c := newConcern(ConcernService, key, SeverityWarning, svc.Reason)
	c.Stack, c.Task, c.Message = stack.Name, svc.Reason.Task(stack.Name), key+": "+svc.Reason.Message
	task := failingTask(svc)
	isUnknown := task != nil && task.Report.Reason.ID == reconcile.ReasonRuntime
	isDown := isUnknown || svc.Ready == 0 && svc.Desired > 0 && !isJobStatus(svc) && !svc.NotStarted
	isUnhealthy := svc.Health == reconcile.Degraded || svc.Health == reconcile.Missing
	cannotStart := svc.Reason.ID == reconcile.ReasonNoPlace && svc.Health != reconcile.Healthy ||
		task != nil && (task.Report.Retry || task.Report.Phase == state.PhaseUnknown)
	isExplained := svc.Step == state.StepPaused && isDown // the reason of the pause says more
	switch {
	case svc.Down.ID != "" && svc.Down.ID != reconcile.ReasonPortUnused && !isExplained:
		why := svc.Down
		if svc.Step == state.StepPaused {
			why = svc.Reason
		}
		c.Severity = SeverityCritical
		c.Reason = why.ID
		c.Task = why.Task(stack.Name)
		c.quote(key+": ", why)
		c.Title = key + " is down"
	case isUnhealthy, cannotStart: // a rollout that cannot start a task is Progressing until its deadline
		if isDown {
			c.Severity = SeverityCritical
		} else if isUnhealthy {
			c.Severity = SeverityError
		}
		describeOutage(&c, svc, task)
		c.Title = key + " " + outageState(svc, isUnknown, isDown)
		why := svc.Reason
		if task != nil && c.Reason == task.Report.Reason.ID {
			why = task.Report.Reason
		}
		c.isDependent = svc.NotStarted || converge.Gated(why) && why.ID == c.Reason && why.ID != converge.ReasonSuperseded
		c.awaitsStack, c.blamedTask = c.isDependent && converge.OfStack(why), why.Task(stack.Name)
	case svc.Reason.Is(state.ClassStep):
		c.Kind = ConcernDeployment
		if c.Reason == rollout.ReasonFailing {
			c.Severity = SeverityError
		}
	case svc.Drifted > 0:
		c.Kind, c.Action = ConcernDrift, "see `gitopsctl diff "+stack.Name+"`"
	case svc.Reason.ID == reconcile.ReasonUnmeasured:
	case svc.Down.ID != "":
		c.Reason = svc.Down.ID
		c.quote(key+": ", svc.Down)
	case svc.Reason.ID == converge.ReasonUnhealthy && svc.Health == reconcile.Healthy: // it has recovered
		c.Severity = SeverityInfo
		c.Title = key + " was restarted"
	default:
		return Concern{}, false
	}
	return c, true
}

// outageState says in a few words how a service fails.
func outageState(svc reconcile.ServiceStatus, isUnknown, isDown bool) string {
	switch {
	case isUnknown:
		return "may be down"
	case isDown:
		return "is down"
	case svc.NotStarted:
		return "has not started"
	case isJobStatus(svc):
		return "did not complete"
	case svc.Ready < svc.Desired:
		return "is partly down"
	case svc.Step == state.StepDone:
		return "is failing"
	}
	return "cannot finish its update"
}

// IsCrash reports whether a concern is about a service whose tasks keep ending or failing their health check.
func (c Concern) IsCrash() bool {
	return c.Kind == ConcernService && c.Severity.AtLeast(SeverityError) && c.is(state.ClassCrash)
}

// IsOutage reports whether a concern fails a deployment. A task that exited with code 0 may have been meant to.
func (c Concern) IsOutage() bool {
	return c.Severity == SeverityCritical && c.Reason != reconcile.ReasonStopped || c.IsCrash()
}

// failingTask returns the task that best explains why a service is not healthy, or nil.
func failingTask(svc reconcile.ServiceStatus) *reconcile.TaskStatus {
	var found *reconcile.TaskStatus
	for i := range svc.Tasks {
		t := &svc.Tasks[i]
		r := t.Report
		isFailing := r.Reason.ID == converge.ReasonCrashLoop || r.Reason.ID == converge.ReasonReload ||
			!r.Ready() && (r.Reason.ID != "" || r.Failures > 0)
		if !isFailing || t.Earlier || t.Desired == state.DesiredStop || svc.Schedule != nil {
			continue
		}
		if r.Reason.ID == reconcile.ReasonRuntime {
			return t
		}
		if found == nil || r.Failures > found.Report.Failures {
			found = t
		}
	}
	return found
}

// describeOutage words the concern of a service whose tasks fail or are missing.
func describeOutage(c *Concern, svc reconcile.ServiceStatus, task *reconcile.TaskStatus) {
	key := c.Subject
	switch {
	case svc.NotStarted:
		c.Reason, c.Message = ReasonStackMissing, "no task is running for "+key+": the stack's rollout is stalled"
		c.Action = "fix the service that it waits for"
		return
	case svc.Health == reconcile.Missing:
		c.Reason = cmp.Or(c.Reason, ReasonStackMissing)
		c.Message = strings.TrimSuffix("no task is running for "+key+": "+svc.Reason.Message, ": ")
		return
	case task != nil && (c.Reason == "" || !isJobStatus(svc) && isBetterExplained(svc, task.Report)):
		describeTask(c, task)
	case c.Reason == "":
		c.Reason, c.Message = rollout.ReasonMissing, key+" is waiting for its tasks to start"
	}
	if svc.Ready > 0 && svc.Ready < svc.Desired {
		c.Message = fmt.Sprintf("%s (%d of %d ready)%s", key, svc.Ready, svc.Desired, strings.TrimPrefix(c.Message, key))
	}
}

// isBetterExplained reports whether a task's report says more than its service's reason. That is not so if the
// service waits for something else, such as a user's decision.
func isBetterExplained(svc reconcile.ServiceStatus, r state.Report) bool {
	why := svc.Reason
	isAboutTask := strings.HasPrefix(why.ID, "rollout.") || why.ID == r.Reason.ID || why.ID == r.Ended.ID
	awaitsUser := svc.NeedsDecision || why.Is(state.ClassStep)
	return r.Reason.ID == reconcile.ReasonRuntime || isAboutTask && !awaitsUser
}

// describeTask words a concern after a task's report. The reason of a crashing task is that of its last exit, so that
// it does not change with every start.
func describeTask(c *Concern, t *reconcile.TaskStatus) {
	key, r := c.Subject, t.Report
	why, logs := cmp.Or(r.Reason, r.Ended), "see `gitopsctl logs "+key+"`"
	c.Reason = why.ID
	c.Task = t.ID
	c.Since = t.Since
	c.quote(key+": ", why)
	isBetweenCrashes := why.ID == r.Ended.ID || why.ID == converge.ReasonCrashLoop || why.ID == converge.ReasonStarting
	switch {
	case isBetweenCrashes && r.Failures >= converge.CrashLoopFailures && r.Ended.ID != "" && !t.Over():
		c.Reason, c.Action = r.Ended.ID, logs
		restarts := state.Count(max(1, r.Restarts()), "restart")
		switch {
		case why.ID == converge.ReasonCrashLoop:
			c.Message = key + " " + why.Message
		case r.Ended.ID == converge.ReasonExit:
			c.Message = fmt.Sprintf("%s keeps exiting with code %d (%s)", key, r.ExitCode, restarts)
		default:
			c.quote(fmt.Sprintf("%s keeps failing (%s): it ", key, restarts), r.Ended)
		}
	case why.ID == converge.ReasonExit, why.ID == converge.ReasonOOM, why.ID == converge.ReasonUnhealthy,
		why.ID == converge.ReasonUnready, why.ID == converge.ReasonAttempts:
		c.Message, c.Action = key+" "+why.Message, logs
	case why.ID == converge.ReasonStarting:
		c.Message = key + " " + why.Message
	}
	c.Action = cmp.Or(state.TraitsOf(c.Reason).Next(key), c.Action)
}
