package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Sync is how what a stack is stands to what Git asks.
type Sync string

// The sync statuses.
const (
	Synced    Sync = "Synced"
	OutOfSync Sync = "OutOfSync"
	Blocked   Sync = "Blocked" // policy, signature, prune budget, approval
	Failed    Sync = "Failed"  // does not render
)

// Health is how what runs of a stack or service does.
type Health string

// The healths, best first.
const (
	Healthy     Health = "Healthy"
	Suspended   Health = "Suspended"
	Progressing Health = "Progressing"
	Missing     Health = "Missing"
	Degraded    Health = "Degraded"
)

var healthRank = []Health{Healthy, Suspended, Progressing, Missing, Degraded}

// worse is the worse of two healths.
func worse(a, b Health) Health {
	if slices.Index(healthRank, b) > slices.Index(healthRank, a) {
		return b
	}
	return a
}

// StackStatus is what is true of a stack now.
type StackStatus struct {
	Name     string            `json:"name"`
	Source   string            `json:"source"`
	Revision manifest.Revision `json:"revision"` // newest one of the source that this stack follows
	Sync     Sync              `json:"sync"`
	Health   Health            `json:"health"`
	Ready    bool              `json:"ready"` // Synced and Healthy
	Outcome  state.Outcome     `json:"outcome"`
	// Reasons say why it is not Ready, or what else is worth knowing, most telling first; each id has a paragraph in `gitopsctl explain`.
	Reasons   []state.Reason     `json:"reasons,omitempty"`
	Problems  []manifest.Problem `json:"problems,omitempty"`
	Services  []ServiceStatus    `json:"services"`
	Suspended bool               `json:"suspended,omitempty"`
	Removing  bool               `json:"removing,omitempty"`
	// Undecided says that what Git asks for was accepted a moment ago: the next decision begins with it, or says what it waits for.
	Undecided bool `json:"undecided,omitempty"`
}

// ServiceStatus is what is true of a service now.
type ServiceStatus struct {
	Name    string        `json:"name"`
	Stack   string        `json:"stack"`
	Mode    manifest.Mode `json:"mode,omitempty"`
	Desired int           `json:"desired"` // tasks that there should be
	Ready   int           `json:"ready"`   // tasks that do their work; two of one slot count as one
	Updated int           `json:"updated"` // tasks of the target
	// Completed counts the tasks of a job that ended as they should.
	Completed int               `json:"completed,omitempty"`
	Drifted   int               `json:"drifted,omitempty"` // tasks that are not what they should be, see Report.Drift
	Health    Health            `json:"health"`
	Step      state.Step        `json:"step,omitempty"`
	Image     string            `json:"image"`
	Ports     []manifest.Port   `json:"ports,omitempty"`
	Revision  manifest.Revision `json:"revision"`
	Bad       manifest.Revision `json:"bad,omitzero"` // it was rolled back from that, and does not try it again before Git changes
	Reason    state.Reason      `json:"reason,omitzero"`
	// Canary tells which step a canary or a blue-green rollout is in, and what that waits for.
	Canary state.Reason `json:"canary,omitzero"`
	Tasks  []TaskStatus `json:"tasks,omitempty"`
	// Schedule is when it runs, where that is not all the time: then it has no Desired task, and Tasks are its runs, those that are over among them. Next is the next
	// tick, in wall time; zero = it is suspended.
	Schedule *manifest.Schedule `json:"schedule,omitempty"`
	Next     time.Time          `json:"next,omitzero"`
	// Autoscale is how Desired follows what is measured; nil = it does not.
	Autoscale *ScaleStatus `json:"autoscale,omitempty"`
}

// ScaleStatus tells of a service whose number of tasks follows what is measured.
type ScaleStatus struct {
	Min    int          `json:"min"`
	Max    int          `json:"max"`
	Reason state.Reason `json:"reason,omitzero"` // of the last change
}

// TaskStatus is what is true of a task now.
type TaskStatus struct {
	state.Task
	Report state.Report `json:"report"`
	// NodeName is what people call the node.
	NodeName string    `json:"nodeName,omitempty"`
	Since    time.Time `json:"since"` // log time of the last report
	Image    string    `json:"image"`
	Earlier  bool      `json:"earlier,omitzero"` // it is of a run before the last one of a job, and kept with its log
}

// Over says whether the task ended and is not started again.
func (t TaskStatus) Over() bool { return over(t.Report) }

// StatusOf tells of one stack; ok is false when there is none of that name.
func StatusOf(v *state.View, name string) (StackStatus, bool) {
	e, ok := v.Stacks.Get(name)
	if !ok {
		return StackStatus{}, false
	}
	s := e.Value
	src, _ := v.Sources.Get(s.Source)
	st := StackStatus{Name: name, Source: s.Source, Revision: src.Value.Accepted, Outcome: s.Outcome, Problems: s.Wanted.Problems, Removing: s.Removing}
	if WentBack(s) && s.Outcome.Kind == state.Deployed && len(s.History) > 0 && s.History[0].Kind == state.RolledBack {
		st.Outcome = s.History[0] // what became of what Git asks for tells more than that the revision before it is well again
	}
	var rel state.Release
	if s.Applied != nil {
		r, _ := v.Releases.Get(s.Applied.Release)
		rel = r.Value
	}
	for _, svc := range rel.Names() {
		one := serviceStatus(v, s, svc, rel.Services[svc])
		if h := rel.Stack.Hooks; h != nil && svc == h.OnFailure && !failedToComeUp(&s) {
			one.Health, one.Step, one.Reason = Healthy, state.StepDone, state.Reason{} // there is nothing for it to do
			one.Desired, one.Updated, one.Ready, one.Completed = 0, 0, 0, 0
		}
		st.Services = append(st.Services, one)
	}
	st.Suspended = s.Suspended != nil || suspendedInGit(s.Wanted)
	st.Health = stackHealth(s, st)
	if !s.Removing {
		st.Services = append(st.Services, leftServices(v, s, rel)...)
	}
	st.Sync, st.Reasons = syncOf(s, src.Value)
	st.Undecided = st.Sync == OutOfSync && !s.Removing && !st.Suspended && s.Pinned == nil && s.Waits == nil && !follows(s, s.Wanted)
	if s.Unlisted && !s.Removing && s.Wanted.Release != "" {
		st.Reasons = append(slices.Clip(st.Reasons), reasonf(ReasonPruned, "no longer in Git; kept because pruning is off"))
	}
	var own []state.Reason
	unwell := 0 // those of services that are not healthy come first
	for _, svc := range st.Services {
		said := func(r state.Reason) bool {
			return r.ID == svc.Reason.ID && strings.Contains(r.Message, svc.Reason.Message)
		}
		if svc.Reason.ID != "" && !slices.ContainsFunc(st.Reasons, said) {
			at := len(own)
			if svc.Health != Healthy {
				at = unwell
				unwell++
			}
			own = slices.Insert(own, at, state.Reason{ID: svc.Reason.ID, Message: svc.Name + ": " + svc.Reason.Message})
		}
		if svc.Drifted > 0 && st.Sync == Synced {
			st.Sync = OutOfSync
		}
	}
	if n := len(st.Reasons) - 1; n >= 0 && st.Reasons[n].ID == ReasonProgress { // what holds a rollout up tells more than that there is one
		st.Reasons, own = st.Reasons[:n:n], append(own, st.Reasons[n])
	}
	st.Reasons = append(st.Reasons, own...)
	st.Ready = st.Sync == Synced && st.Health == Healthy
	return st, true
}

// leftServices tells of the services that run although the release does not name them. The health of the stack is not theirs.
func leftServices(v *state.View, s state.Stack, rel state.Release) []ServiceStatus {
	var out []ServiceStatus
	for key, e := range v.Services.Below(s.Name + "/") {
		name := key[len(s.Name)+1:]
		if _, named := rel.Services[name]; named || s.Applied == nil {
			continue
		}
		why := "it is pruned once the other services are ready"
		switch {
		case e.Value.Removing:
			why = "it is being removed"
		case gaveWay(&e.Value):
			why = "it was stopped for its successor and is pruned once the other services are ready"
		case rel.Stack.PruneOff:
			why = "kept because pruning is off"
		}
		st := serviceStatus(v, s, name, e.Value.Target)
		st.Reason = state.Reason{ID: ReasonPruned, Message: fmt.Sprintf("not in %s: %s", s.Applied.Revision, why)}
		out = append(out, st)
	}
	return out
}

func suspendedInGit(w state.Wanted) bool {
	return w.Decision == state.DecisionAccepted && slices.ContainsFunc(w.Reasons, func(r state.Reason) bool { return r.ID == ReasonSuspended })
}

// Statuses tells of all stacks, by name.
func Statuses(v *state.View) []StackStatus {
	out := make([]StackStatus, 0, v.Stacks.Len())
	for name := range v.Stacks.All() {
		st, _ := StatusOf(v, name)
		out = append(out, st)
	}
	return out
}

func stackHealth(s state.Stack, st StackStatus) Health {
	switch {
	case s.Removing: // that its services go down is what is meant
		return Progressing
	case s.Applied == nil:
		return Missing
	}
	h := Healthy
	for _, svc := range st.Services {
		h = worse(h, svc.Health)
	}
	if h == Healthy && s.Outcome.Kind == "" {
		return Progressing
	}
	if h == Healthy && st.Suspended {
		return Suspended
	}
	return h
}

func syncOf(s state.Stack, src state.Source) (Sync, []state.Reason) {
	var why, goes []state.Reason
	if s.Wanted.Removal() {
		goes = s.Wanted.Reasons
	}
	switch {
	case s.Removing:
		return OutOfSync, []state.Reason{{ID: ReasonPruned, Message: "being removed: the stack is no longer in its source"}}
	case s.Wanted.Decision == state.DecisionFailed:
		return Failed, s.Wanted.Reasons
	case len(src.Waiting) > 0:
		return Blocked, src.Waiting
	case src.Trouble != nil && src.Trouble.ID == ReasonRender:
		return Failed, []state.Reason{*src.Trouble}
	case s.Wanted.Decision == state.DecisionBlocked:
		return Blocked, s.Wanted.Reasons
	case s.Pinned != nil:
		return OutOfSync, append([]state.Reason{*s.Pinned}, goes...)
	case s.Waits != nil && s.Waits.ID == ReasonApproval:
		return Blocked, append([]state.Reason{*s.Waits}, goes...)
	case s.Waits != nil:
		return OutOfSync, append([]state.Reason{*s.Waits}, goes...)
	case s.Suspended != nil:
		why = append([]state.Reason{*s.Suspended}, goes...)
	default:
		why = slices.Clone(s.Wanted.Reasons) // suspend: true in Git
	}
	switch {
	case s.Applied == nil || s.Applied.Release != s.Wanted.Release:
		return OutOfSync, why
	case s.Outcome.Kind == state.Deployed:
		return Synced, why
	case s.Outcome.Kind == "":
		return OutOfSync, append(why, state.Reason{ID: ReasonProgress, Message: fmt.Sprintf("%s is being rolled out", s.Outcome.Revision)})
	case s.Outcome.Kind == state.RolledBack:
		return OutOfSync, append(why, state.Reason{ID: cmp.Or(s.Outcome.Reason.ID, ReasonRolledBack), Message: toldBack(s.Outcome)})
	}
	return OutOfSync, append(why, s.Outcome.Reason)
}

// toldBack is an outcome that is RolledBack, in a sentence.
func toldBack(o state.Outcome) string {
	if o.Revision == o.To { // only a secret changed
		return o.Reason.Message
	}
	return fmt.Sprintf("%s was rolled back to %s: %s; push a fix to try again", o.Revision, o.To, o.Reason.Message)
}

// ReasonProgress is given while a rollout goes on.
const ReasonProgress = "rollout.progress"

// awaitedBy tells which service a rollout waits for before it goes on with the tasks that are not of the target yet; empty = none.
func awaitedBy(v *state.View, stack state.Stack, st ServiceStatus, svc state.Service, target *manifest.Service) state.Reason {
	if svc.Step != state.StepUpdating || st.Updated >= st.Desired || len(target.DependsOn) == 0 || stack.Applied == nil {
		return state.Reason{}
	}
	s := stackRun{decision: &decision{v: v}, name: stack.Name, next: stack, services: map[string]*state.Service{}}
	for _, dep := range target.DependsOn {
		if e := v.Services.Ref(state.ServiceKey(stack.Name, dep.Service)); e != nil {
			s.services[dep.Service] = &e.Value
		}
	}
	if why := s.hold(&svc, target); why.ID == ReasonDependency {
		return why
	}
	return state.Reason{}
}

// drains tells which task a rollout waits for that ends its work first, since that may take long; empty = none.
func drains(v *state.View, st ServiceStatus) state.Reason {
	for _, t := range st.Tasks {
		spec, _ := v.Specs.Get(t.Spec)
		if d := spec.Value.Service.Drain; t.Desired == state.DesiredStop && t.Report.Phase == state.PhaseStopping && len(d.Command) > 0 {
			return state.Reason{ID: ReasonProgress, Message: fmt.Sprintf("%s is running its drain command, which may take up to %s", t.ID, d.Deadline)}
		}
	}
	return state.Reason{}
}

// keptBack tells which tasks the partition of a service keeps from its version; empty = none.
func keptBack(st ServiceStatus, svc state.Service, target *manifest.Service) state.Reason {
	n, what, rev := 0, "", manifest.Revision{}
	for _, t := range st.Tasks {
		if t.Desired != state.DesiredStop && t.Slot <= target.Partition && t.Spec != svc.Target {
			if n == 0 {
				what, rev = "the version of "+t.Revision.String(), t.Revision
			} else if t.Revision != rev {
				what = "older versions"
			}
			n++
		}
	}
	if n == 0 {
		return state.Reason{}
	}
	return state.Reason{ID: rollout.ReasonPartition, Message: fmt.Sprintf("%d of %s kept at %s (partition: %d)", n, state.Count(st.Desired, "task"), what, target.Partition)}
}

// scheduleStatus tells of a service that runs by a schedule: it does well between its runs, and while one goes on, unless that has failed and is tried again, the last one that is
// over failed, or was missed, or the next one can't begin: there is no room for it, or its image is not to be had.
func scheduleStatus(st *ServiceStatus, svc state.Service, sched *manifest.Schedule) {
	st.Schedule, st.Desired, st.Ready, st.Updated, st.Completed, st.Drifted, st.Health = sched, 0, 0, 0, 0, 0, Healthy
	if svc.Ticks != nil {
		st.Next = svc.Ticks.Next
	}
	slices.SortFunc(st.Tasks, func(a, b TaskStatus) int { return cmp.Compare(a.Gen, b.Gen) })
	last := LastRun(st.Tasks)
	again := slices.IndexFunc(st.Tasks, func(t TaskStatus) bool {
		return t.Report.Failures > 0 && !t.Over() && t.Desired != state.DesiredStop && t.Report.Reason.ID != ""
	})
	waits := slices.IndexFunc(st.Tasks, func(t TaskStatus) bool {
		return t.Report.Retry && t.Report.Reason.ID != "" && !begun(t.Report) && t.Desired == state.DesiredRun
	})
	switch {
	case svc.Removing:
		st.Health = Progressing
	case noPlace(svc.Reason), svc.Reason.ID == ReasonMissed:
		st.Health = Degraded
	case again >= 0:
		t := &st.Tasks[again]
		st.Health, st.Reason = Degraded, state.Reason{ID: ReasonJobFailed, Message: fmt.Sprintf("run failed and will be retried: %s; see `gitopsctl job logs %s %d`", t.Report.Reason.Message, t.Key(), t.Gen)}
	case waits >= 0:
		t := &st.Tasks[waits]
		st.Health, st.Reason = Degraded, state.Reason{ID: t.Report.Reason.ID, Message: fmt.Sprintf("%s cannot start and will be retried: %s", t.ID, t.Report.Reason.Message)}
	case last != nil && failedItself(last.Task, last.Report):
		st.Health, st.Reason = Degraded, failedRun(last.Report)
		if st.Reason.ID == ReasonJobFailed {
			st.Reason.Message = fmt.Sprintf("%s; see `gitopsctl job logs %s %d`", st.Reason.Message, last.Key(), last.Gen)
		}
	}
}

// LastRun is the newest run that is over; nil = there is none. The runs are in the order in which they were made.
func LastRun(runs []TaskStatus) *TaskStatus {
	for i := range slices.Backward(runs) {
		if t := &runs[i]; over(t.Report) && t.Desired != state.DesiredStop {
			return t
		}
	}
	return nil
}

// byClocks is a log time to come by the clocks of the machines. The log's own time stands still while nobody leads; the newest event has both times, and so says how late it is.
func byClocks(v *state.View, at time.Time) time.Time {
	key, e, _ := v.Events.Last()
	if logged, ok := state.EventTime(key); ok && !e.Value.Time.IsZero() {
		return at.Add(e.Value.Time.Sub(logged))
	}
	return at
}

// canaryStep tells which step a canary is in, and what it waits for.
func canaryStep(v *state.View, st ServiceStatus, svc state.Service, target *manifest.Service) state.Reason {
	why := state.Reason{ID: rollout.ReasonCanary, Message: fmt.Sprintf("step %d of %d: %d of %d tasks run %s", svc.Stage+1, len(rollout.Steps(target)), st.Updated, st.Desired, svc.Revision)}
	until := rollout.PausedUntil(svc, target)
	told, waits := rollout.Analysis(svc, target)
	if told != "" {
		why.Message += "; " + told
	}
	switch {
	case target.BlueGreen != nil && rollout.Steps(target)[svc.Stage].Promote && slices.Contains(svc.Aside, svc.Target):
		return reasonf(rollout.ReasonPromote, "new version %s is ready and receives no traffic; run `gitopsctl promote %s/%s` to switch, or abort to discard it", svc.Revision, st.Stack, st.Name)
	case rollout.Steps(target)[svc.Stage].Promote || waits:
		why.ID = rollout.ReasonPromote
		why.Message += fmt.Sprintf("; run `gitopsctl promote %s/%s` to continue, or abort to roll back", st.Stack, st.Name)
	case !until.IsZero():
		at := byClocks(v, until).UTC().Format(stamp)
		older := func(t TaskStatus) bool { return t.Spec != svc.Target && t.Desired == state.DesiredRun }
		switch last := svc.Stage == len(rollout.Steps(target))-1 && target.BlueGreen != nil; {
		case !last:
			why.Message += "; next step at " + at
		case slices.ContainsFunc(st.Tasks, older):
			why.Message += "; the previous version is kept until " + at
		default: // as after a drain
			why.Message += "; finishes at " + at
		}
	}
	return why
}

func serviceHealth(svc state.Service, st ServiceStatus) Health {
	moving := svc.Step == state.StepUpdating || svc.Step == state.StepMonitoring || svc.Step == state.StepRollback
	switch {
	case svc.Removing:
		return Progressing
	case st.Ready >= st.Desired && !moving && svc.Step != state.StepPaused:
		return Healthy
	case st.Ready >= st.Desired && svc.Step == state.StepPaused:
		return Degraded
	case moving && st.Reason.ID == "", moving && st.Ready >= st.Desired:
		return Progressing
	case moving && len(svc.Failed) == 0, !moving && coming(svc, st):
		return Progressing
	case len(st.Tasks) == 0:
		return Missing
	}
	return Degraded
}

// coming says whether a service lacks only tasks that autoscaling asked for a moment ago, or that are on their way from one node to another.
func coming(svc state.Service, st ServiceStatus) bool {
	blocked := noPlace(svc.Reason) || (st.Completed > 0 && st.Reason.ID != "")
	empty := len(st.Tasks) == 0 && st.Autoscale == nil
	if svc.Step != state.StepDone || blocked || empty {
		return false
	}
	return !slices.ContainsFunc(st.Tasks, func(t TaskStatus) bool {
		asked := t.Why.ID == ReasonRebalanced || t.Why.ID == ReasonDisplaced || st.Autoscale != nil && t.Why.ID == rollout.ReasonMissing
		fresh := t.Done.IsZero() && asked && t.Report.Failures == 0 && t.Report.Reason.ID == ""
		return t.Desired != state.DesiredStop && !t.Report.Ready() && !fresh
	})
}
