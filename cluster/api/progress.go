package api

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Ending is the final result of a stack's progress toward a revision.
type Ending string

// The endings. The first five are those of state.OutcomeKind. An empty one means that the stack is still in progress.
const (
	EndDeployed   Ending = Ending(state.Deployed)
	EndRolledBack Ending = Ending(state.RolledBack)
	EndSuperseded Ending = Ending(state.Superseded)
	EndAborted    Ending = Ending(state.Aborted)
	EndStalled    Ending = Ending(state.Stalled)
	EndBlocked    Ending = "Blocked"   // by policy, signature, budget or approval; or a canary awaits an operator
	EndFailed     Ending = "Failed"    // it does not render
	EndSuspended  Ending = "Suspended" // suspended by an operator or by its settings
	EndPinned     Ending = "Pinned"    // an operator rolled the stack back
	EndRemoved    Ending = "Removed"   // the revision no longer names it, and nothing of it is left
)

// Progress is how far a stack is on its way to a revision.
type Progress struct {
	Stack    string            `json:"stack"`
	Revision manifest.Revision `json:"revision"`
	End      Ending            `json:"end,omitempty"`
	To       manifest.Revision `json:"to,omitzero"` // for EndRolledBack: the revision that it returned to
	Reason   state.Reason      `json:"reason,omitzero"`
	Services int               `json:"services"`
	// The numbers of desired, updated and ready tasks. During a rollout they refer to its revision.
	Desired int `json:"desired"`
	Updated int `json:"updated"`
	Ready   int `json:"ready"`
	// Change names what was deployed, unless that is a commit.
	Change string `json:"change,omitempty"`
	// After a rollback, StillNew lists the services that keep the new version, and Next is the next step.
	StillNew string `json:"stillNew,omitempty"`
	Next     string `json:"next,omitempty"`
	// IsWatched is set while every task of the new version is ready, and the deployment could still fail.
	IsWatched bool `json:"watched,omitempty"`
}

// endWith copies the result of a deployment.
func (p *Progress) endWith(o state.Outcome) {
	p.End = Ending(o.Kind)
	p.Change = o.Trigger.String()
	if o.Reason.ID != "" {
		p.Reason = o.Reason
	}
	if o.Kind == state.RolledBack {
		p.To = o.To
		p.Next = reconcile.NextStep(p.Stack, o)
	}
	if o.Kind == state.Stalled && hasTaskFailed(o.Reason.ID) {
		p.Next = adviseOnStall(p.Stack)
	}
}

// hasTaskFailed reports whether a reason is about a task whose program has failed.
func hasTaskFailed(reason string) bool {
	return state.TraitsOf(reason).Is(state.ClassCrash) || reason == converge.ReasonAttempts || reason == rollout.ReasonDeadline
}

// adviseOnStall returns the next step for a deployment that has stalled, because a task has failed.
func adviseOnStall(stack string) string {
	return "push a fix, or run `gitopsctl retry " + stack + "` if the commit is right"
}

// Explained returns the cause of an ending and the next step, as a concern without a title.
func (p Progress) Explained() Concern {
	c := Concern{Subject: p.Stack, Reason: p.Reason.ID, Hint: describeStillNew(p.Stack, p.StillNew)}
	c.quote("", p.Reason)
	c = c.Described()
	c.Title = ""
	if c.Next == "" || p.Change != "" {
		c.Next = joinAdvice(c.Next, p.Next)
	}
	return c
}

func describeStillNew(stack, services string) string {
	if services == "" {
		return ""
	}
	return "still on the new version: " + services + "; `gitopsctl rollback " + stack + "` returns the whole stack"
}

// currentProgress returns how far a stack is with the newest revision of its source.
func currentProgress(v *state.View, stack string, status reconcile.StackStatus) Progress {
	e, _ := v.Stacks.Get(stack)
	src, _ := v.Sources.Get(e.Value.Source)
	j := journey{revision: src.Value.Seen, targets: map[string]string{stack: awaitedRelease(&e.Value)}}
	return j.progress(v, src.Value, stack, status)
}

// awaitedRelease returns the release whose result is that of the stack's newest change, or "".
func awaitedRelease(s *state.Stack) string {
	isHeld := isPinned(s) || s.Suspended != nil || s.Waits != nil && !reconcile.IsBuilding(s)
	switch {
	case s.Wanted.Decision == state.DecisionAccepted && !isHeld && !s.Removing:
		return s.Wanted.Release // a stack with sync windows applies it shortly after acceptance
	case s.Applied != nil:
		return s.Applied.Release
	}
	return ""
}

// isPinned reports whether a user has rolled the stack back.
func isPinned(s *state.Stack) bool { return s.Pinned != nil && !reconcile.WentBack(*s) }

// journey tracks the stacks of a source toward one revision. It waits for the release that each stack had as its target
// at the start. A newer revision supersedes that release.
type journey struct {
	source   string
	stack    string // empty = all of the source
	revision manifest.Revision
	caller   Caller            // limits the stacks to its scope
	targets  map[string]string // stack -> awaited release; "" = none
}

// poll returns the progress of each stack, and whether all have finished.
func (j *journey) poll(v *state.View) (all []Progress, done bool) {
	if j.targets == nil {
		j.targets = map[string]string{}
		for name, e := range v.Stacks.All() {
			if e.Value.Source != j.source || j.stack != "" && name != j.stack || !j.caller.sees(name) {
				continue
			}
			j.targets[name] = awaitedRelease(&e.Value)
		}
	}
	src, _ := v.Sources.Get(j.source)
	done = true
	all = []Progress{}
	for _, name := range slices.Sorted(func(yield func(string) bool) {
		for k := range j.targets {
			if !yield(k) {
				return
			}
		}
	}) {
		status, _ := reconcile.StatusOf(v, name)
		p := j.progress(v, src.Value, name, status)
		done = done && p.End != ""
		all = append(all, p)
	}
	return all, done
}

func (j *journey) progress(v *state.View, src state.Source, name string, st reconcile.StackStatus) Progress {
	p := Progress{Stack: name, Revision: j.revision}
	e, ok := v.Stacks.Get(name)
	if !ok {
		p.End, p.Reason = EndRemoved, state.Reason{ID: reconcile.ReasonPruned, Message: "the stack was removed"}
		return p
	}
	s := e.Value
	p.Services = len(st.Services)
	for _, svc := range st.Services {
		if svc.Reason.ID == reconcile.ReasonPruned { // a pruned service is not part of the revision
			continue
		}
		p.Desired, p.Updated, p.Ready = p.Desired+svc.Desired, p.Updated+svc.Updated, p.Ready+svc.Ready
	}
	if len(st.Reasons) > 0 {
		p.Reason = st.Reasons[0]
	}
	isRollingBack := isPinned(&s) && s.Outcome.Kind == "" // it is Pinned once that has ended
	atTarget := s.Applied != nil && (s.Applied.Release == s.Wanted.Release || isRollingBack)
	switch {
	case s.Removing && p.Reason.ID == reconcile.ReasonRouteErrors:
		p.End = EndStalled
	case s.Removing:
		return p
	case st.StoppedBy != "" && s.Wanted.Removal() && slices.ContainsFunc(st.Services, isReturning):
	case len(src.Waiting) > 0:
		p.End, p.Reason = EndBlocked, src.Waiting[0]
	case src.Trouble != nil && src.Trouble.ID == reconcile.ReasonRender:
		p.End, p.Reason = EndFailed, *src.Trouble
	case s.Wanted.Decision == state.DecisionFailed:
		p.End = EndFailed
	case s.Wanted.Decision == state.DecisionBlocked:
		p.End = EndBlocked
	case s.Applied != nil && s.Applied.Release != j.targets[name] && (isPinned(&s) || s.Wanted.Release != j.targets[name]):
		j.superseded(s, name, &p)
	case reconcile.WentBack(s) && st.Undecided: // it follows once the stable release is back
	case s.Ties != nil && st.Undecided: // it continues with the stack that had stopped it
	case (atTarget || reconcile.WentBack(s)) && awaitsOtherStack(v, &s, &st):
	case reconcile.WentBack(s) && st.Outcome.Kind == state.Deployed: // releases up to 0.4.0 kept no outcome of a value
		p.End, p.Reason = EndRolledBack, *s.Pinned
	case reconcile.WentBack(s):
		p.endWith(st.Outcome)
	case !atTarget && s.Pinned != nil:
		p.End, p.Reason = EndPinned, *s.Pinned
	case !atTarget && s.Suspended != nil:
		p.End, p.Reason = EndSuspended, *s.Suspended
	case !atTarget && s.Waits != nil && !reconcile.IsBuilding(&s):
		p.End, p.Reason = EndBlocked, *s.Waits
	case !atTarget && st.Suspended:
		p.End, p.Reason = EndSuspended,
			state.Reason{ID: reconcile.ReasonSuspended, Message: "gitops.yaml sets suspend: true"}
	case !atTarget: // it follows in a moment
	case s.Outcome.Kind == "":
		p.Desired, p.Updated = 0, 0
		if p.Reason.ID == reconcile.ReasonPruned { // a service is being pruned, not the stack
			p.Reason = state.Reason{}
		}
		p.IsWatched = slices.ContainsFunc(st.Services, func(svc reconcile.ServiceStatus) bool { return svc.Step == state.StepMonitoring })
		for _, svc := range st.Services {
			desired, updated, begun := releaseTaskCounts(v, s, svc)
			isUp := svc.Step == state.StepDone || svc.Step == state.StepMonitoring && svc.Ready >= desired && servesTarget(v, svc)
			p.IsWatched = p.IsWatched && (begun && isUp || svc.Reason.ID == reconcile.ReasonPruned)
			p.Desired, p.Updated = p.Desired+desired, p.Updated+updated
			if begun && svc.Reason.Is(state.ClassStep) { // otherwise an older revision's rollout is waiting, and this one ends it
				p.End, p.Reason = EndBlocked, svc.Reason
			}
		}
	case s.Outcome.Kind == state.Deployed && (isRestarting(v, name) || slices.ContainsFunc(st.Services, isRotating)):
		// The outcome is that of the tasks that are being replaced.
	default:
		p.endWith(st.Outcome)
		p.StillNew = state.ListSome(st.StillNew)
	}
	return p
}

// isReturning reports whether a service of a kept stack is starting again, after its successor has failed.
func isReturning(svc reconcile.ServiceStatus) bool { return svc.Step == state.StepUpdating }

// awaitsOtherStack reports whether a stack's result rests on a failing site, which the deployment of another stack on its
// networks may be about to repair.
func awaitsOtherStack(v *state.View, s *state.Stack, st *reconcile.StackStatus) bool {
	isStalled := s.Outcome.Kind == state.Stalled && s.Outcome.Reason.ID == reconcile.ReasonRouteErrors
	isFailing := s.Outcome.Kind == state.Deployed && st.Down.ID == reconcile.ReasonRouteErrors
	if !isStalled && !isFailing {
		return false
	}
	var routed routes.Index
	for _, e := range v.Stacks.All() {
		isDeploying := e.Value.Applied != nil && e.Value.Outcome.Kind == ""
		if isDeploying && routed.IsBehind(v, &e.Value, s) {
			return true
		}
	}
	return false
}

// servesTarget reports whether the node of each task has applied its spec, as by a reload, and sees it listen on the ports
// that are published or routed to it.
func servesTarget(v *state.View, svc reconcile.ServiceStatus) bool {
	for i := range svc.Tasks {
		t := &svc.Tasks[i]
		isClosed := func(e converge.Entrance) bool {
			return t.Report.Sockets == nil || !slices.Contains(t.Report.Sockets.Open, e.Port)
		}
		if t.Desired != state.DesiredRun {
			continue
		}
		isApplied := t.Over() || t.Report.Spec == t.Spec && t.Report.Reason.ID != converge.ReasonReload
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
		spec, _ := v.Specs.Get(svc.Target)
		isActive := svc.Step == state.StepUpdating || svc.Step == state.StepMonitoring
		isHeld := svc.Hold == state.HoldStopped || svc.Halted != nil || svc.Removing
		if svc.Restart > 0 && isActive && !isHeld && !spec.Value.Service.Job() {
			return true
		}
	}
	return false
}

// isRotating reports whether the tasks of a service are getting new credentials, and nothing has gone wrong so far.
func isRotating(svc reconcile.ServiceStatus) bool {
	isSuccessor := func(t reconcile.TaskStatus) bool {
		return t.Why.ID == rollout.ReasonRotated && t.Desired != state.DesiredStop && t.Done.IsZero()
	}
	return svc.Reason.ID == rollout.ReasonRotated || svc.Health == reconcile.Progressing && slices.ContainsFunc(svc.Tasks, isSuccessor)
}

// releaseTaskCounts returns how many tasks of a service the applied release wants, and how many run it. The service's
// own counts refer to its target spec, which differs before the rollout starts and after it fails.
func releaseTaskCounts(v *state.View, s state.Stack, svc reconcile.ServiceStatus) (desired, updated int, begun bool) {
	rel, _ := v.Releases.Get(s.Applied.Release)
	want := rel.Value.Services[svc.Name]
	if now, ok := v.Services.Get(state.ServiceKey(s.Name, svc.Name)); ok && now.Value.Target == want {
		return svc.Desired, svc.Updated, true
	}
	spec, _ := v.Specs.Get(want)
	return reconcile.Desired(v, s.Name, &spec.Value), 0, false
}

// superseded finds the outcome of the awaited release after a newer one has replaced it.
func (j *journey) superseded(s state.Stack, name string, p *Progress) {
	for _, o := range reconcile.Deployments(s) {
		if o.Release == j.targets[name] {
			p.Reason = state.Reason{}
			p.endWith(o)
			return
		}
	}
	p.End = EndSuperseded
	p.Reason = state.Reason{ID: reconcile.ReasonRevision,
		Message: s.Outcome.Change() + " arrived before the rollout finished"}
}
