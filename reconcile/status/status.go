// Package status derives the sync status, health and reasons of stacks and services from a view. It stores nothing, and
// no decision depends on it.
package status

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/subnets"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Sync describes whether a stack matches Git.
type Sync string

// The sync statuses.
const (
	Synced    Sync = "Synced"
	OutOfSync Sync = "OutOfSync"
	Blocked   Sync = "Blocked" // policy, signature, prune budget, approval
	Failed    Sync = "Failed"  // does not render
)

// Health describes how well a stack or service is running.
type Health string

// The health states, best first.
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

// worsen adds a finding. A service's health is the worst of its findings; only a deliberate stop and an unneeded
// failure hook override it.
func (s *ServiceStatus) worsen(h Health) { s.Health = worse(s.Health, h) }

// StackStatus is the current status of a stack.
type StackStatus struct {
	Name     string            `json:"name"`
	Source   string            `json:"source"`
	Revision manifest.Revision `json:"revision"` // the source's accepted revision
	Sync     Sync              `json:"sync"`
	Health   Health            `json:"health"`
	Ready    bool              `json:"ready"` // Synced and Healthy
	Outcome  state.Outcome     `json:"outcome"`
	// Display is its state for people. Only responses of the API have it.
	Display state.Display `json:"display,omitzero"`
	// Reasons lists problems and notices, most important first. `gitopsctl explain` describes each
	// ID.
	Reasons   []state.Reason     `json:"reasons,omitempty"`
	Problems  []manifest.Problem `json:"problems,omitempty"`
	Services  []ServiceStatus    `json:"services"`
	Suspended bool               `json:"suspended,omitempty"`
	Removing  bool               `json:"removing,omitempty"`
	// AwaitsAdoption is set while its project still runs in Docker, and Ejected once Docker has taken it over.
	AwaitsAdoption bool `json:"awaitsAdoption,omitempty"`
	Ejected        bool `json:"ejected,omitempty"`
	// Undecided is set between the acceptance of a change and the first decision about it.
	Undecided bool `json:"undecided,omitempty"`
	// Node is the name of the node for which the stack is listed.
	Node string `json:"node,omitempty"`
	// AbsentNode names the node that the stack needs, if that has not joined or is unreachable. It differs from Node
	// while a move waits.
	AbsentNode string `json:"absentNode,omitempty"`
	// ChangedAt is the last commit that has changed the stack, even if it was blocked.
	ChangedAt string `json:"changedAt,omitempty"`
	// DependsOn names the stacks that its tasks wait for.
	DependsOn []string `json:"dependsOn,omitempty"`
	// Networks names the networks of its services.
	Networks []string `json:"-"`
	// Sites has the last answer of each of its sites.
	Sites []state.Site `json:"sites,omitempty"`
	// Down says which site fails.
	Down state.Reason `json:"down,omitzero"`
	// DownSince is when those errors began.
	DownSince time.Time `json:"downSince,omitzero"`
	// StoppedProxy names the proxy of one of its sites, if a user has stopped that.
	StoppedProxy string `json:"stoppedProxy,omitempty"`
	// StoppedNeed names a service that the site of Down needs, such as its database, if a user has stopped that.
	StoppedNeed string `json:"stoppedNeed,omitempty"`
	// OtherOutages has the failing sites of other services than that of Down.
	OtherOutages []answers.Outage `json:"-"`
	// LastErrors is when a route last failed that has not answered since, even if that is no outage yet.
	LastErrors time.Time `json:"-"`
	// ValuesRollback is the revision that a rollback must name to give tasks the current value of a secret.
	ValuesRollback string `json:"-"`
	// StillNew names the services that keep the new version after others were rolled back.
	StillNew []string `json:"stillNew,omitempty"`
	// StoppedBy names the stack of the same commit because of which this one is kept, stalled or rolled back.
	StoppedBy string `json:"stoppedBy,omitempty"`
	// DeniedAsDeployed is set if policy denies the release that the stack already runs, so that no commit is at fault.
	DeniedAsDeployed bool `json:"deniedAsDeployed,omitempty"`
	// Updates lists the changes of services that may explain why the stack is not ready.
	Updates []Update `json:"updates,omitempty"`
	// Unapplied lists the settings that its networks lack, because tasks are attached.
	Unapplied []manifest.Change `json:"unapplied,omitempty"`
}

// ServiceStatus is the current status of a service.
type ServiceStatus struct {
	Name    string        `json:"name"`
	Stack   string        `json:"stack"`
	Mode    manifest.Mode `json:"mode,omitempty"`
	Desired int           `json:"desired"` // tasks that there should be
	Ready   int           `json:"ready"`   // slots with a ready task
	Updated int           `json:"updated"` // tasks of the target, except those that an older task still stands in for
	// Completed counts the tasks that exited with code 0 and are not restarted.
	Completed int               `json:"completed,omitempty"`
	Drifted   int               `json:"drifted,omitempty"` // tasks with drift, see Report.Drift
	Health    Health            `json:"health"`
	Step      state.Step        `json:"step,omitempty"`
	Image     string            `json:"image"`
	Ports     []manifest.Port   `json:"ports,omitempty"`
	Revision  manifest.Revision `json:"revision"`
	Bad       manifest.Revision `json:"bad,omitzero"` // the revision that was rolled back
	Reason    state.Reason      `json:"reason,omitzero"`
	// Display is its state for people, and DisplayImage replaces Image while tasks serve with another one. Only
	// responses of the API have them.
	Display      state.Display `json:"display,omitzero"`
	DisplayImage string        `json:"displayImage,omitempty"`
	// Renewing names the joined services that its unfinished update replaces, while the rest of its task runs.
	Renewing []string `json:"renewing,omitempty"`
	// NotStarted is set if the stack's rollout stalled before it reached the service.
	NotStarted bool `json:"notStarted,omitempty"`
	// NeedsDecision is set if the rollout can neither continue nor roll back by itself. Reason has the options.
	NeedsDecision bool `json:"needsDecision,omitempty"`
	// Canary describes the current canary or blue-green step.
	Canary state.Reason `json:"canary,omitzero"`
	Tasks  []TaskStatus `json:"tasks,omitempty"`
	// Schedule is set for a scheduled job. Desired is then zero and Tasks lists its runs. Next is
	// the wall time of the next tick, or zero while it is suspended.
	Schedule *manifest.Schedule `json:"schedule,omitempty"`
	Next     time.Time          `json:"next,omitzero"`
	// Autoscale is set for an autoscaled service.
	Autoscale *ScaleStatus `json:"autoscale,omitempty"`
	// Asleep is set while the service is scaled to zero until its next request.
	Asleep bool `json:"asleep,omitempty"`
	// Joined names the services that run in its tasks through network_mode, including init containers.
	Joined []string `json:"joined,omitempty"`
	// DependsOn names the services of its stack that it needs.
	DependsOn []string `json:"dependsOn,omitempty"`
	// Containers has the containers of a Kubernetes workload, by their names in its pod.
	Containers map[string]string `json:"containers,omitempty"`
	// ContainerNames maps each container_name to its service, which is this one or a joined one.
	ContainerNames map[string]string `json:"containerNames,omitempty"`
	// Down says why clients cannot reach the service, or one of its ports.
	Down state.Reason `json:"down,omitzero"`
	// DownSince is from when an unfinished rollout has left it without a ready task.
	DownSince time.Time `json:"downSince,omitzero"`
	// IsUndoneEarlier is set if an earlier deployment than the stack's last one has ended without its update.
	IsUndoneEarlier bool `json:"undoneEarlier,omitempty"`
	// HasJustFailed is set if its update has failed or was aborted, and the stack's deployment has yet to end.
	HasJustFailed bool `json:"-"`
	// HasCrashed is set if it has crashed since its part of the stack's unfinished deployment was done.
	HasCrashed bool `json:"-"`
}

// ScaleStatus is the autoscaling status of a service.
type ScaleStatus struct {
	Min    int          `json:"min"`
	Max    int          `json:"max"`
	Reason state.Reason `json:"reason,omitzero"` // of the last change
}

// TaskStatus is the current status of a task.
type TaskStatus struct {
	state.Task
	Report state.Report `json:"report"`
	// NodeName is the name of the task's node.
	NodeName string    `json:"nodeName,omitempty"`
	Since    time.Time `json:"since"` // log time of the last report
	Image    string    `json:"image"`
	Earlier  bool      `json:"earlier,omitzero"` // retained from an earlier run of a job
	Pod      string    `json:"pod,omitempty"`    // the name that it would have in Kubernetes
}

// Over reports whether the task ended and is not started again.
func (t TaskStatus) Over() bool { return t.Report.HasFinished() }

// OwesStopReport reports whether the task's node has yet to confirm the stop of a joined service.
func (t TaskStatus) OwesStopReport(joined string) bool {
	return converge.OwesStopReport(t.Report, joined)
}

// OfStack returns the status of a stack, or false if it does not exist.
func OfStack(v *state.View, name string) (StackStatus, bool) {
	e := v.Stacks.Ref(name)
	if e == nil {
		return StackStatus{}, false
	}
	s := &e.Value
	src, _ := v.Sources.Get(s.Source)
	rel := lookup.Release(v, s.Applied)
	latest, _ := deployment.Latest(s)
	st := StackStatus{
		Name:             name,
		Outcome:          latest,
		Source:           s.Source,
		Revision:         src.Value.Accepted,
		Problems:         s.Wanted.Problems,
		Removing:         s.Removing,
		Sites:            sites.Of(v, name),
		DependsOn:        rel.Stack.DependsOn,
		Node:             v.ListedNode(s),
		AbsentNode:       absentNode(v, s),
		Suspended:        s.Suspended != nil || deployment.SuspendedInGit(s.Wanted),
		DeniedAsDeployed: deployment.IsDeniedAsWanted(s),
	}
	st.AwaitsAdoption, st.Ejected = v.AwaitsAdoption(name), v.IsEjected(name)
	st.ChangedAt = s.Wanted.Revision.Commit
	if latest.Kind == state.RolledBack {
		st.StillNew = findStillNew(v, s, rel)
	}
	st.addServices(v, s, rel)
	st.addFailedServices(v, s, rel)
	st.addHealth(v, s, rel)
	st.addSync(v, s, &src.Value)
	st.addNetworks(v, s)
	st.addReasons(v, s, rel)
	st.dropStoredOffers()
	st.addOldValues(v, s)
	if st.Ready = st.Sync == Synced && st.Health == Healthy; !st.Ready {
		st.Updates = findUpdates(v, s, rel)
	}
	return st, true
}

// addServices adds the services of the applied release.
func (st *StackStatus) addServices(v *state.View, s *state.Stack, rel *state.Release) {
	st.Services = slices.Grow(st.Services, len(rel.Services))
	for _, name := range rel.Names() {
		for _, attachment := range v.ServiceSpec(rel.Services[name]).Networks {
			if !slices.Contains(st.Networks, attachment.Network) {
				st.Networks = append(st.Networks, attachment.Network)
			}
		}
		one := serviceStatus(v, *s, name, rel.Services[name])
		if change.IsKept(s) && isStoppedForSuccessor(v, s, name) {
			one = leavingStatus(v, *s, name, "it was stopped for its successor")
		}
		addHoldStatus(v, &one)
		addRepeatStatus(v, s, &one, rel.Services[name])
		addTrialStatus(v, &one)
		addUndoneStatus(v, &one)
		if deployment.IsFailureHook(rel, name) && !deployment.HasRolloutFailed(s) {
			one.Health, one.Step, one.Reason = Healthy, state.StepDone, state.Reason{} // the hook is not needed
			one.Desired, one.Updated, one.Ready, one.Completed = 0, 0, 0, 0
		}
		one.Reason = plan.OfService(name, one.Reason)
		st.Services = append(st.Services, one)
	}
}

// addHealth adds the health, and then the services that do not affect it.
func (st *StackStatus) addHealth(v *state.View, s *state.Stack, rel *state.Release) {
	st.addOutages(v)
	if st.Down.ID == "" && stackHealth(s, st) == Healthy { // otherwise the errors have an explanation
		st.Down = answers.RegressionOf(v, s, rel)
	}
	st.Health = stackHealth(s, st)
	sites.MarkUnwatched(v, st.Sites)
	st.dropOutdatedAnswers(v)
	if !s.Removing {
		st.Services = append(st.Services, unlistedServices(v, *s, *rel)...)
	}
	if slices.ContainsFunc(st.Sites, func(site state.Site) bool { return site.Grade == state.SiteFailing }) {
		st.LastErrors = v.At
	}
	st.DiscountNodes(unheardNodes(v, st))
}

func (st *StackStatus) addSync(v *state.View, s *state.Stack, src *state.Source) {
	if st.Sync, st.Reasons = findHold(s, src); st.Sync == "" {
		st.Sync, st.Reasons = syncOf(s)
	}
	mayFollow := !s.Removing && !st.Suspended && s.Pinned == nil && (s.Waits == nil || builds.IsBuilding(s))
	st.Undecided = st.Sync == OutOfSync && mayFollow && !deployment.IsUpToDate(*s, s.Wanted) || deployment.HasChangedSinceRevert(s)
	if s.Ties != nil {
		others := ties.Checker{View: v}
		st.StoppedBy = others.Culprit(s)
		st.Undecided = st.Undecided || others.MayResume(s)
	}
	differs := func(svc ServiceStatus) bool { return svc.Drifted > 0 || svc.IsUndoneEarlier }
	if st.Sync == Synced && slices.ContainsFunc(st.Services, differs) {
		st.Sync = OutOfSync
	}
}

// addNetworks adds the networks that keep other settings than Git has.
func (st *StackStatus) addNetworks(v *state.View, s *state.Stack) {
	for _, c := range subnets.Find(v, s) {
		if c.IsDue || s.Removing {
			continue
		}
		st.Unapplied = append(st.Unapplied, c.Fields...)
		st.Reasons = append(slices.Clip(st.Reasons), c.Explain())
		if st.Sync == Synced {
			st.Sync = OutOfSync
		}
	}
}

// addReasons adds those of the services, the unhealthy ones first, before the notice of progress.
func (st *StackStatus) addReasons(v *state.View, s *state.Stack, rel *state.Release) {
	if s.Unlisted && !s.Removing && s.Wanted.Release != "" {
		st.Reasons = append(slices.Clip(st.Reasons), plan.Reasonf(catalog.ReasonPrune, "no longer in Git; kept because pruning is off"))
	}
	var unwell, others []state.Reason
	if rel.Stack.HasBackups && volumes.IsSnapshotAwaited(v, s) {
		others = append(others, deployment.SnapshotAwaited)
	}
	for _, svc := range st.Services {
		isStated := func(r state.Reason) bool { return r.ID == svc.Reason.ID && r.Repeats(svc.Reason) }
		switch {
		case svc.Reason.ID == "" || slices.ContainsFunc(st.Reasons, isStated):
		case svc.Reason.ID == catalog.ServiceStopped:
			if names := st.stoppedWith(svc.Reason); names[0] == svc.Name {
				unwell = append(unwell, svc.Reason.Restate("%s: %s", state.ListSome(names), svc.Reason.Message))
			}
		case svc.Health == Healthy:
			others = append(others, svc.Reason.Restate("%s: %s", svc.Name, svc.Reason.Message))
		default:
			unwell = append(unwell, svc.Reason.Restate("%s: %s", svc.Name, svc.Reason.Message))
		}
	}
	end := len(st.Reasons)
	if end > 0 && st.Reasons[end-1].ID == catalog.RolloutProgress {
		end--
	}
	st.Reasons = slices.Concat(st.Reasons[:end], unwell, others, st.Reasons[end:])
}

// stoppedWith names the services that one command has stopped.
func (st *StackStatus) stoppedWith(why state.Reason) (names []string) {
	for i := range st.Services {
		if svc := &st.Services[i]; svc.Reason.Message == why.Message {
			names = append(names, svc.Name)
		}
	}
	return names
}

// absentNode returns [StackStatus.AbsentNode].
func absentNode(v *state.View, s *state.Stack) string {
	node := v.ListedNode(s)
	if s.Waits != nil && s.Waits.ID == catalog.StackNodeAbsent {
		node = s.Node
	}
	if node == "" || s.Removing || v.HasReachableNode(node) {
		return ""
	}
	return node
}

// unlistedServices returns the services that exist but are not in the release. They do not affect
// the stack's health.
func unlistedServices(v *state.View, s state.Stack, rel state.Release) []ServiceStatus {
	var out []ServiceStatus
	for key, e := range v.Services.Below(s.Name + "/") {
		name := key[len(s.Name)+1:]
		if s.Applied == nil || !change.DepartureOf(&s, &rel, name).IsDropped() {
			continue
		}
		why := "it is pruned once the other services are ready"
		switch {
		case e.Value.Removing:
			why = "it is being removed"
		case change.WasHandedOver(&e.Value) && rel.Stack.PruneOff:
			why = "its successor has its data, so it starts again only with a commit"
		case change.WasHandedOver(&e.Value):
			why = "it was stopped for its successor and is pruned once the other services are ready"
		case rel.Stack.PruneOff:
			why = "kept because pruning is off"
		case change.IsKeeping(&s) && len(s.Ties.Awaits) > 0:
			why = "kept until the other services and the changes of " + state.ListSome(s.Ties.Awaits) + " are deployed"
		}
		st := leavingStatus(v, s, name, why)
		if st.Health == Degraded && isStillNeeded(v, &s, name, &e.Value) {
			st = serviceStatus(v, s, name, e.Value.Target)
		}
		out = append(out, st)
	}
	return out
}

// leavingStatus returns the status of an existing service that has left Git.
func leavingStatus(v *state.View, s state.Stack, name, why string) ServiceStatus {
	st := serviceStatus(v, s, name, v.Services.Ref(state.ServiceKey(s.Name, name)).Value.Target)
	if st.Step != state.StepPaused {
		st.Step = state.StepDone // nothing continues its rollout
	}
	revision := s.Applied.Revision
	if change.IsKept(&s) {
		revision = s.Wanted.Revision
		st.Health = Progressing
	}
	st.Reason = plan.OfService(name, plan.Reasonf(catalog.ReasonPrune, "not in %s: %s", revision, why))
	return st
}

// isStillNeeded reports whether a service of the stable release is kept, and should be running.
func isStillNeeded(v *state.View, s *state.Stack, name string, svc *state.Service) bool {
	if !change.IsKeeping(s) || svc.Removing || change.WasHandedOver(svc) {
		return false
	}
	return change.StableSpec(v, s, name) == svc.Target && !v.ServiceSpec(svc.Target).Job()
}

func isStoppedForSuccessor(v *state.View, s *state.Stack, service string) bool {
	e := v.Services.Ref(state.ServiceKey(s.Name, service))
	return e != nil && change.WasHandedOver(&e.Value)
}

// All returns the status of every stack, sorted by name.
func All(v *state.View) []StackStatus {
	out := make([]StackStatus, 0, v.Stacks.Len())
	for name := range v.Stacks.All() {
		st, _ := OfStack(v, name)
		out = append(out, st)
	}
	return out
}

func stackHealth(s *state.Stack, st *StackStatus) Health {
	switch {
	case s.Removing: // its services are expected to be down
		return Progressing
	case s.Applied == nil:
		return Missing
	case st.Down.ID != "":
		return Degraded
	}
	h := Healthy
	for _, svc := range st.Services {
		h = worse(h, svc.Health)
	}
	if h == Healthy && st.Outcome.Kind == "" {
		return Progressing
	}
	if h == Healthy && st.Suspended {
		return Suspended
	}
	return h
}

// findHold returns what keeps a stack from following its source, or nothing.
func findHold(s *state.Stack, src *state.Source) (Sync, []state.Reason) {
	switch {
	case deployment.IsRemovalWatched(s) && s.Outcome.Kind == state.Stalled:
		return OutOfSync, []state.Reason{s.Outcome.Reason}
	case s.Removing:
		return OutOfSync, []state.Reason{{
			ID:      catalog.ReasonPrune,
			Message: "being removed: the stack is no longer in its source",
		}}
	case s.Wanted.Decision == state.DecisionFailed:
		return Failed, s.Wanted.Reasons
	case len(src.Waiting) > 0:
		return Blocked, src.Waiting
	case src.Trouble != nil && src.Trouble.ID == catalog.RenderFailed:
		return Failed, []state.Reason{*src.Trouble}
	case s.Wanted.Decision == state.DecisionBlocked:
		return Blocked, s.Wanted.Reasons
	case deployment.IsUnrestored(s), deployment.IsUnfinishedRollback(s.Outcome):
		latest, _ := deployment.Latest(s)
		return OutOfSync, []state.Reason{latest.Reason}
	case s.Pinned != nil:
		return OutOfSync, withRemoval(s, s.Pinned)
	case s.Waits != nil && s.Waits.ID == catalog.StackApproval, builds.IsBlocked(s):
		return Blocked, withRemoval(s, s.Waits)
	case s.Waits != nil:
		return OutOfSync, withRemoval(s, s.Waits)
	}
	return "", nil
}

// withRemoval returns a hold, followed by the reasons of the removal that it delays.
func withRemoval(s *state.Stack, hold *state.Reason) []state.Reason {
	if s.Wanted.Removal() {
		return append([]state.Reason{*hold}, s.Wanted.Reasons...)
	}
	return []state.Reason{*hold}
}

// syncOf compares a stack without a hold with Git.
func syncOf(s *state.Stack) (Sync, []state.Reason) {
	why := slices.Clone(s.Wanted.Reasons) // suspend: true in Git
	if s.Suspended != nil {
		why = withRemoval(s, s.Suspended)
	}
	if s.Delay.ID != "" {
		why = append([]state.Reason{s.Delay}, why...)
	}
	switch {
	case s.Applied == nil || s.Applied.Release != s.Wanted.Release:
		return OutOfSync, why
	case s.Outcome.Kind == state.Deployed:
		return Synced, why
	case s.Outcome.Kind == "":
		return OutOfSync, append(why, plan.Reasonf(catalog.RolloutProgress, "%s is being rolled out", s.Outcome.Change()))
	case s.Outcome.Kind == state.RolledBack:
		return OutOfSync, append(why, deployment.DescribeRollback(cmp.Or(s.Outcome.Reason.ID, catalog.RolloutRolledback), s.Name, s.Outcome))
	}
	return OutOfSync, append(why, s.Outcome.Reason)
}

// dropOutdatedAnswers hides the good answers of services that have failed since, or whose proxy is stopped.
func (st *StackStatus) dropOutdatedAnswers(v *state.View) {
	for i := range st.Sites {
		site := &st.Sites[i]
		isDown := func(svc ServiceStatus) bool {
			return svc.Name == site.Service && svc.Ready == 0 && svc.Health == Degraded
		}
		proxyStack, proxy, hasProxy := strings.Cut(site.Proxy, "/")
		isCutOff := hasProxy && deployment.IsStopped(v, proxyStack, proxy) && !deployment.IsStopped(v, st.Name, site.Service)
		if isCutOff {
			st.StoppedProxy = site.Proxy
		}
		if site.Grade == state.SiteWorking && (isCutOff || slices.ContainsFunc(st.Services, isDown)) {
			site.Grade = ""
			site.Answer = state.AnswerIdle
		}
		if st.isUnroutedForNow(v, site) {
			site.Grade = ""
		}
	}
}
