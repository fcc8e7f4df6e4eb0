package verdict

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides how far a stack is with a change.

// facts are what the rules know about one stack.
type facts struct {
	state.Stack
	view    *state.View
	source  *state.Source
	status  *status.StackStatus
	awaited string       // the release whose result is wanted
	first   state.Reason // of the status
}

// endRules are checked in order, and the first that applies decides. One without a result leaves the stack in progress.
var endRules = []struct {
	name    string
	applies func(*facts) bool
	result  func(*facts, *Progress)
}{
	{"removal broke a site", func(f *facts) bool { return f.Removing && f.first.ID == catalog.RouteErrors }, endAs(EndStalled)},
	{"being removed", func(f *facts) bool { return f.Removing }, nil},
	{"returning after its successor failed", (*facts).isReturning, nil},
	{"source held", func(f *facts) bool { return SourceHold(f.source.Waiting, f.source.Trouble).End != "" }, (*facts).endWithSource},
	{"still in Docker", (*facts).isRejectedInDocker, (*facts).endInDocker},
	{"not rendered", func(f *facts) bool { return f.Wanted.Decision == state.DecisionFailed }, endAs(EndFailed)},
	{"blocked", func(f *facts) bool { return f.Wanted.Decision == state.DecisionBlocked }, endAs(EndBlocked)},
	{"superseded", (*facts).isSuperseded, (*facts).endSuperseded},
	{"about to continue", func(f *facts) bool { return f.status.Undecided && (f.wentBack() || f.Ties != nil) }, nil},
	{"another stack may repair its site", (*facts).awaitsOtherStack, nil},
	{"rolled back as a whole", (*facts).wentBack, (*facts).endWentBack},
	{"not applied", func(f *facts) bool { return !f.isApplied() }, (*facts).endHeld},
	{"stopped while rolling out", (*facts).awaitsStart, (*facts).endStopped},
	{"rolling out", func(f *facts) bool { return f.Outcome.Kind == "" }, (*facts).countRollout},
	{"replacing its tasks", (*facts).isReplacingTasks, nil},
	{"ended", func(*facts) bool { return true }, (*facts).endWithOutcome},
}

// ProgressToward returns how far a stack is with a revision, whose release for it was awaited.
func ProgressToward(v *state.View, status *status.StackStatus, revision manifest.Revision, awaited string) Progress {
	p := Progress{Stack: status.Name, Revision: revision, Services: len(status.Services)}
	e, exists := v.Stacks.Get(status.Name)
	if !exists {
		p.End, p.Reason = EndRemoved, state.Reason{ID: catalog.ReasonPrune, Message: "the stack was removed"}
		return p
	}
	for _, svc := range status.Services {
		if svc.Reason.ID != catalog.ReasonPrune { // otherwise it is not part of the revision
			p.Desired, p.Updated, p.Ready = p.Desired+svc.Desired, p.Updated+svc.Updated, p.Ready+svc.Ready
		}
	}
	if len(status.Reasons) > 0 {
		p.Reason = withOtherHolds(status.Reasons[0], e.Value.Wanted)
	}
	src, _ := v.Sources.Get(e.Value.Source)
	f := facts{Stack: e.Value, view: v, source: &src.Value, status: status, awaited: awaited, first: p.Reason}
	for _, rule := range endRules {
		if rule.applies(&f) {
			if rule.result != nil {
				rule.result(&f, &p)
			}
			break
		}
	}
	return p
}

// CurrentProgress returns how far a stack is with the newest revision of its source.
func CurrentProgress(v *state.View, status *status.StackStatus) Progress {
	e, _ := v.Stacks.Get(status.Name)
	src, _ := v.Sources.Get(e.Value.Source)
	return ProgressToward(v, status, src.Value.Seen, AwaitedRelease(&e.Value))
}

// AwaitedRelease returns the release whose result is that of the stack's newest change, or "".
func AwaitedRelease(s *state.Stack) string {
	isHeld := IsPinned(s) || s.Suspended != nil || s.Waits != nil && !builds.IsBuilding(s)
	switch {
	case s.Wanted.Decision == state.DecisionAccepted && !isHeld && !s.Removing:
		return s.Wanted.Release // a stack with sync windows applies it shortly after acceptance
	case s.Applied != nil:
		return s.Applied.Release
	}
	return ""
}

// IsPinned reports whether a user has rolled the stack back.
func IsPinned(s *state.Stack) bool { return s.Pinned != nil && !deployment.WentBack(*s) }

// SourceHold returns the ending of a revision that its source does not accept as a whole. It is empty for any other.
func SourceHold(waiting []state.Reason, trouble *state.Reason) Progress {
	switch {
	case len(waiting) > 0:
		return Progress{End: EndBlocked, Reason: waiting[0]}
	case trouble != nil && trouble.ID == catalog.RenderFailed:
		return Progress{End: EndFailed, Reason: *trouble}
	}
	return Progress{}
}

// withOtherHolds adds to the first hold of a stack the causes of its others, because one approval releases them all.
func withOtherHolds(first state.Reason, wanted state.Wanted) state.Reason {
	if !wanted.IsHeld() || len(wanted.Reasons) < 2 || wanted.Reasons[0] != first {
		return first
	}
	var causes []string
	for _, why := range wanted.Reasons {
		cause, _ := why.Split()
		causes = append(causes, cause)
	}
	_, advice := first.Split()
	return state.Reason{ID: first.ID, Cause: first.Cause, Message: strings.Join(causes, "; also, ")}.Advise("%s", advice)
}

func endAs(end Ending) func(*facts, *Progress) { return func(_ *facts, p *Progress) { p.End = end } }

func (f *facts) isRejectedInDocker() bool {
	return f.status.AwaitsAdoption && f.Wanted.Decision != state.DecisionAccepted
}

// endInDocker ends as a stopped stack does: nothing is left to do until it is started.
func (f *facts) endInDocker(p *Progress) {
	p.End, p.Reason, p.Label = EndDeployed, AwaitedAdoptions([]string{f.Name}), LabelInDocker
}

func (f *facts) wentBack() bool { return deployment.WentBack(f.Stack) }

// isApplied reports whether the stack has the wanted release. One that a user rolls back is Pinned once that has ended.
func (f *facts) isApplied() bool {
	return f.Applied != nil && (f.Applied.Release == f.Wanted.Release || IsPinned(&f.Stack) && f.Outcome.Kind == "")
}

func (f *facts) isReturning() bool {
	isStarting := func(svc status.ServiceStatus) bool { return svc.Step == state.StepUpdating }
	return f.status.StoppedBy != "" && f.Wanted.Removal() && slices.ContainsFunc(f.status.Services, isStarting)
}

func (f *facts) isSuperseded() bool {
	return f.Applied != nil && f.Applied.Release != f.awaited && (IsPinned(&f.Stack) || f.Wanted.Release != f.awaited)
}

// awaitsOtherStack reports whether the result rests on a failing site, while a stack on its networks is being deployed.
func (f *facts) awaitsOtherStack() bool {
	isStalled := f.Outcome.Kind == state.Stalled && f.Outcome.Reason.ID == catalog.RouteErrors
	isFailing := f.Outcome.Kind == state.Deployed && f.status.Down.ID == catalog.RouteErrors
	if !isStalled && !isFailing || !f.isApplied() && !f.wentBack() {
		return false
	}
	var routed routes.Index
	for _, e := range f.view.Stacks.All() {
		if e.Value.Applied != nil && e.Value.Outcome.Kind == "" && routed.IsBehind(f.view, &e.Value, &f.Stack) {
			return true
		}
	}
	return false
}

// isReplacingTasks reports whether the outcome is that of tasks which a restart or new credentials are replacing.
func (f *facts) isReplacingTasks() bool {
	return f.Outcome.Kind == state.Deployed && (isRestarting(f.view, f.Name) || slices.ContainsFunc(f.status.Services, isRotating))
}

// awaitsStart reports whether only services that a user has stopped keep the deployment open.
func (f *facts) awaitsStart() bool {
	return f.Outcome.Kind == "" && !slices.ContainsFunc(f.status.Services, isRollingOut) &&
		slices.ContainsFunc(f.status.Services, f.isInterrupted)
}

func (f *facts) isInterrupted(st status.ServiceStatus) bool {
	svc, _ := f.view.Services.Get(state.ServiceKey(f.Name, st.Name))
	return deployment.AwaitsStart(f.view, &f.Stack, st.Name, &svc.Value)
}

func (f *facts) endStopped(p *Progress) {
	name := f.status.Services[slices.IndexFunc(f.status.Services, f.isInterrupted)].Name
	p.End = EndSuspended
	p.Reason = state.Reason{ID: catalog.ServiceStopped, Message: name + " was stopped before its update had finished"}.
		Advise("run `gitopsctl start %s` to continue", f.Name)
}

func (f *facts) endWithSource(p *Progress) {
	hold := SourceHold(f.source.Waiting, f.source.Trouble)
	p.End, p.Reason = hold.End, hold.Reason
}

// endSuperseded finds the outcome of the awaited release after a newer one has replaced it.
func (f *facts) endSuperseded(p *Progress) {
	p.End = EndSuperseded
	p.Reason = state.Reason{ID: catalog.ReasonRevision, Message: f.Outcome.Change() + " arrived before the rollout finished"}
	all := deployment.All(f.Stack)
	if at := slices.IndexFunc(all, func(o state.Outcome) bool { return o.Release == f.awaited }); at >= 0 {
		p.Reason = state.Reason{}
		p.endWith(all[at])
	}
}

func (f *facts) endWentBack(p *Progress) {
	if f.status.Outcome.Kind == state.Deployed { // releases up to 0.4.0 kept no outcome of a value
		p.End, p.Reason = EndRolledBack, *f.Pinned
		return
	}
	f.endWithOutcome(p)
}

// endHeld says why the wanted release is not applied. Without a hold, it follows in a moment.
func (f *facts) endHeld(p *Progress) {
	switch {
	case f.Pinned != nil:
		p.End, p.Reason = EndPinned, *f.Pinned
	case f.Suspended != nil:
		p.End, p.Reason = EndSuspended, *f.Suspended
	case f.Waits != nil && !builds.IsBuilding(&f.Stack):
		p.End, p.Reason = EndBlocked, *f.Waits
	case f.status.Suspended:
		p.End, p.Reason = EndSuspended, state.Reason{ID: catalog.StackSuspended, Message: "gitops.yaml sets suspend: true"}
	}
}

func (f *facts) endWithOutcome(p *Progress) {
	o := &f.status.Outcome
	if findService(f.status, p.Reason.Cause.Service).IsUndoneEarlier {
		p.Reason = state.Reason{}
	}
	p.endWith(*o)
	p.StillNew = state.ListSome(f.status.StillNew)
	p.Label = LabelOf(f.status)
	p.Versions = VersionsOf(f.status)
	if p.End == EndDeployed {
		p.LeftOut = describeLeftOut(f.status)
	}
	hasFailed := p.End == EndRolledBack || p.End == EndStalled && !o.Reason.Is(catalog.ClassWaiting)
	if failed, found := findFailure(f.status, o.Reason.Cause.Service); found && hasFailed {
		p.Update = failed.String()
		p.Commit = failed.commit()
		p.Now = describeNow(f.status, "")
		if _, advice := SplitReason(p.Reason); p.End == EndStalled {
			p.Next = cmp.Or(failed.next(), advice, p.Next)
		}
	}
}

// countRollout counts the tasks of the applied release. A step of a canary ends the wait for it.
func (f *facts) countRollout(p *Progress) {
	p.Desired, p.Updated = 0, 0
	cause := findService(f.status, p.Reason.Cause.Service)
	hadFailedEarlier := cause.Bad.Commit != "" && cause.Bad != f.Outcome.Revision
	if p.Reason.ID == catalog.ReasonPrune || cause.IsUndoneEarlier || hadFailedEarlier {
		p.Reason = state.Reason{} // it is not about this rollout
	}
	p.IsWatched = slices.ContainsFunc(f.status.Services, func(svc status.ServiceStatus) bool { return svc.Step == state.StepMonitoring })
	for _, svc := range f.status.Services {
		desired, updated, begun := releaseTaskCounts(f.view, f.Stack, svc)
		isUp := svc.Step == state.StepDone || svc.Step == state.StepMonitoring && svc.Ready >= desired && servesTarget(f.view, svc)
		p.IsWatched = p.IsWatched && (begun && isUp || svc.Reason.ID == catalog.ReasonPrune)
		p.Desired, p.Updated = p.Desired+desired, p.Updated+updated
		why := svc.Reason
		if svc.Autoscale != nil && why.ID == catalog.TaskUnplaced && svc.Ready > 0 && svc.Updated > 0 {
			why = svc.Canary // slots without room do not hide the step
		}
		if begun && why.Is(catalog.ClassStep) { // otherwise an older revision's rollout is waiting, and this one ends it
			p.End, p.Reason = EndBlocked, why
			p.Label = cmp.Or(LabelOf(f.status), LabelOfStep(why))
		}
	}
	p.KeepsFor = manifest.Duration(f.remainingKeep())
}

// servesTarget reports whether the node of each task has applied its spec, as by a reload, and sees it listen on the ports
// that are published or routed to it.
func servesTarget(v *state.View, svc status.ServiceStatus) bool {
	for i := range svc.Tasks {
		t := &svc.Tasks[i]
		isClosed := func(e converge.Entrance) bool {
			return t.Report.Sockets == nil || !slices.Contains(t.Report.Sockets.Open, e.Port)
		}
		if t.Desired != state.DesiredRun {
			continue
		}
		isApplied := t.Over() || t.Report.Spec == t.Spec && t.Report.Reason.ID != catalog.TaskReload
		if !isApplied || slices.ContainsFunc(converge.Entrances(v.ServiceSpec(t.Spec), &t.Report), isClosed) {
			return false
		}
	}
	return true
}

// isRestarting reports whether a restart of one of the stack's services is under way and needs no operator.
func isRestarting(v *state.View, stack string) bool {
	for _, e := range v.Services.Below(stack + "/") {
		svc := &e.Value
		isActive := svc.Step == state.StepUpdating || svc.Step == state.StepMonitoring
		isHeld := svc.Hold == state.HoldStopped || svc.Halted != nil || svc.Removing
		if svc.Restart > 0 && isActive && !isHeld && !v.ServiceSpec(svc.Target).Job() {
			return true
		}
	}
	return false
}

// isRotating reports whether the tasks of a service are getting new credentials, and nothing has gone wrong so far.
func isRotating(svc status.ServiceStatus) bool {
	isSuccessor := func(t status.TaskStatus) bool {
		return t.Why.ID == catalog.TaskCredentials && t.Desired != state.DesiredStop && t.Done.IsZero()
	}
	return svc.Reason.ID == catalog.TaskCredentials || svc.Health == status.Progressing && slices.ContainsFunc(svc.Tasks, isSuccessor)
}

// releaseTaskCounts returns how many tasks of a service the applied release wants, and how many run it. The service's
// own counts refer to its target spec, which differs before the rollout starts and after it fails.
func releaseTaskCounts(v *state.View, s state.Stack, svc status.ServiceStatus) (desired, updated int, begun bool) {
	rel, _ := v.Releases.Get(s.Applied.Release)
	want := rel.Value.Services[svc.Name]
	if now, ok := v.Services.Get(state.ServiceKey(s.Name, svc.Name)); ok && now.Value.Target == want || svc.IsUndoneEarlier {
		return svc.Desired, svc.Updated, true
	}
	spec, _ := v.Specs.Get(want)
	return nodes.Desired(v, s.Name, &spec.Value), 0, false
}
