package api

import (
	"context"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonCanary is given during a canary or blue-green step that needs no operator.
const ReasonCanary = catalog.RolloutCanary

// Routes that describe one stack, or preview an operation.
var (
	GetStackDetail = newEndpoint[StackQuery, StackDetail]("GET /v1/stack", RoleViewer, stackScope,
		"Get a stack's status, structure, rollouts and pending changes")
	ListCommits = newEndpoint[StackQuery, []CommitInfo]("GET /v1/commits", RoleViewer, stackScope,
		"List the authors and subjects of the commits in a stack's history")
	PlanRollback = newEndpoint[RollbackQuery, Preview]("GET /v1/plan/rollback", RoleViewer, stackScope,
		"Preview a rollback")
	PlanDrain = newEndpoint[DrainQuery, []string]("GET /v1/plan/drain", RoleViewer, clusterScope,
		"List the outages that draining a node would cause")
)

// CommitInfo describes a commit.
type CommitInfo struct {
	Commit  string    `json:"commit"`
	Author  string    `json:"author"`
	Subject string    `json:"subject"`
	Time    time.Time `json:"time,omitzero"`
}

// StackDetail is the status of a stack together with its structure.
type StackDetail struct {
	status.StackStatus
	Details map[string]ServiceDetail `json:"details"` // by service
	Pinned  bool                     `json:"pinned,omitempty"`
	Notices []state.Reason           `json:"notices,omitempty"` // of this stack only
	// Concerns lists those of the stack, its source and its nodes.
	Concerns []Concern `json:"concerns"`
	Causes   []Concern `json:"causes,omitempty"` // see [Causes]
	// Pending is a rendered revision that the stack does not follow yet.
	Pending *Preview `json:"pending,omitempty"`
	// WantedCommit is the commit to name in an approval, also of a removal.
	WantedCommit string `json:"wantedCommit,omitempty"`
	// RollbackTargets are the deployed commits that a rollback can return to, newest first.
	RollbackTargets []string `json:"rollbackTargets,omitempty"`
	// CanResume is set if a user suspended the stack. A suspension in Git ends only there.
	CanResume bool `json:"canResume,omitempty"`
	// Label is the result of [LabelOf].
	Label string `json:"label,omitempty"`
	// Compose is set if the stack comes from Compose files; see [ComposeKey].
	Compose bool `json:"compose,omitempty"`
	// Preconditions has those of approve, resume, unpin and both kinds of rollback.
	Preconditions Preconditions `json:"preconditions,omitempty"`
}

// ServiceDetail describes a service's volumes and rollout.
type ServiceDetail struct {
	Target  string            `json:"target"` // the spec of its up-to-date tasks
	Volumes []string          `json:"volumes,omitempty"`
	Changes []manifest.Change `json:"changes,omitempty"` // from the stable spec to the target
	Steps   []RolloutStep     `json:"steps,omitempty"`   // set during a canary or blue-green rollout
	Stage   int               `json:"stage"`             // number of finished steps
	Results []state.Metric    `json:"results,omitempty"` // of the current step's analysis
	// Operations are those of abort, pause and promote that the rollout accepts now.
	Operations []OperationKind `json:"operations,omitempty"`
	// Actions are those of start, stop, restart and job.run that would have an effect now.
	Actions []OperationKind `json:"actions,omitempty"`
	// Paused is set if a user has paused the rollout. A promotion then resumes it, and ends no step.
	Paused bool `json:"paused,omitempty"`
	// Preconditions has those of promote and abort, during a rollout.
	Preconditions Preconditions `json:"preconditions,omitempty"`
}

// RolloutStep is a canary step without the queries and commands of its analysis.
type RolloutStep struct {
	Weight   int               `json:"weight,omitempty"`
	Replicas int               `json:"replicas,omitempty"`
	Pause    manifest.Duration `json:"pause,omitempty"`
	Promote  bool              `json:"promote,omitempty"`
	Analysis []string          `json:"analysis,omitempty"` // metric names
}

// requiredStack returns a stack that the caller may see.
func (r Reader) requiredStack(v *state.View, name string) (state.Stack, error) {
	if err := r.caller.reach(name); err != nil {
		return state.Stack{}, err
	}
	e, ok := v.Stacks.Get(name)
	if !ok {
		return state.Stack{}, r.caller.noStack(v, name)
	}
	return e.Value, nil
}

func stackDetailOf(_ context.Context, r Reader, q StackQuery) (StackDetail, error) {
	v := r.backend.View()
	stack, err := r.requiredStack(v, q.Stack)
	if err != nil {
		return StackDetail{}, err
	}
	stackStatus, _ := status.OfStack(v, q.Stack)
	st := Status{Stacks: []status.StackStatus{convertStack(status.CalendarOf(v), whole(stackStatus))}}
	r.addConcerns(v, &st, true)
	r.caller.Stacks = []string{q.Stack} // limits the pending plan to this stack
	d := StackDetail{
		StackStatus:  st.Stacks[0],
		Details:      map[string]ServiceDetail{},
		Pinned:       verdict.IsPinned(&stack),
		WantedCommit: stack.Wanted.Revision.Commit,
		Concerns:     st.Concerns,
		Causes:       Causes(st.Concerns),
		Label:        LabelOf(&stackStatus),
		CanResume:    stack.Suspended != nil,
		Compose:      RunsCompose(v, q.Stack),
	}
	d.Preconditions = preconditionsOf(v, q.Stack, "", OpApprove, OpResume, OpUnpin, OpRollback, RollBackWithData.Kind)
	for _, o := range stack.History {
		if v.Releases.Has(o.WorkingRelease()) {
			d.RollbackTargets = append(d.RollbackTargets, o.Revision.Commit)
		}
	}
	for _, c := range st.Concerns {
		if c.Kind == ConcernFeature && c.Stack != "" {
			d.Notices = append(d.Notices, c.AsReason())
		}
	}
	for key, e := range v.Services.Below(q.Stack + "/") {
		name := key[len(q.Stack)+1:]
		detail := serviceDetailOf(v, e.Value)
		detail.Operations = rolloutOperations(v, q.Stack, name, e.Value)
		detail.Actions = serviceActions(v, q.Stack, name)
		detail.Paused = e.Value.Halted != nil
		if e.Value.Step != "" {
			detail.Preconditions = preconditionsOf(v, q.Stack, name, OpPromote, OpAbort)
		}
		d.Details[name] = detail
	}
	wanted := state.Applied{Revision: stack.Wanted.Revision, Release: stack.Wanted.Release}
	isApplied := stack.Applied != nil && stack.Applied.Release == wanted.Release
	if !isApplied && v.Releases.Ref(wanted.Release) != nil {
		d.Pending = new(Preview)
		*d.Pending, err = r.previewRelease(v, stack, wanted)
	}
	return d, err
}

func serviceDetailOf(v *state.View, svc state.Service) ServiceDetail {
	spec, _ := v.Specs.Get(svc.Target)
	target := &spec.Value.Service
	d := ServiceDetail{Target: svc.Target, Volumes: mountedData(target), Stage: svc.Stage, Results: svc.Metrics}
	if stable, ok := v.Specs.Get(svc.Stable); ok && svc.Stable != svc.Target {
		_, changes := manifest.Compare(&stable.Value.Service, target)
		for _, change := range changes {
			d.Changes = append(d.Changes, maskChange(change))
		}
	}
	if rollout.Canary(svc, target) {
		for _, s := range rollout.Steps(target) {
			step := RolloutStep{Weight: s.Weight, Replicas: s.Replicas, Pause: s.Pause, Promote: s.Promote}
			for _, metric := range s.Analysis {
				step.Analysis = append(step.Analysis, metric.Name)
			}
			d.Steps = append(d.Steps, step)
		}
	}
	return d
}

// rolloutOperations tries each operation on a copy of the service, as the leader would.
func rolloutOperations(v *state.View, stack, name string, svc state.Service) (accepted []OperationKind) {
	if svc.Step == "" {
		return nil
	}
	if len(operate.Abort(v, stack, name, state.Reason{}, v.At)) > 0 {
		accepted = append(accepted, OpAbort)
	}
	if trial := svc; rollout.Pause(&trial, state.Reason{}) {
		accepted = append(accepted, OpPause)
	}
	if target, _ := v.Specs.Get(svc.Target); rollout.Promote(&svc, &target.Value.Service, false, v.At) {
		accepted = append(accepted, OpPromote)
	}
	return accepted
}

// mountedData names the volumes and host directories of a service.
func mountedData(svc *manifest.Service) (names []string) {
	for _, c := range svc.Containers {
		for _, m := range c.Mounts {
			switch m.Kind {
			case manifest.MountVolume, manifest.MountData, manifest.MountBind:
				names = append(names, m.Source)
			case manifest.MountAnonymous:
				names = append(names, svc.Name+":"+m.Target)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (r Reader) previewRelease(v *state.View, stack state.Stack, to state.Applied) (Preview, error) {
	steps, err := forecast.Forward(v, stack.Name, to, plan.Now{Log: v.At, Wall: WallTime(v, v.At)})
	preview := Preview{Source: stack.Source, Revision: to.Revision, Steps: steps}
	if RunsCompose(v, stack.Name) {
		preview.Compose = []string{stack.Name}
	}
	return finish(r.caller, preview), err
}

// RollbackQuery selects the target of a rollback.
type RollbackQuery struct {
	Stack    string `json:"stack"`
	Revision string `json:"revision"` // a commit or its prefix; empty selects the last deployed one
}

// Forecaster is implemented by a Backend that can ask the scheduler what it would do.
type Forecaster interface {
	// DrainImpact describes the services that draining a node stops, and the ports that the node stops serving.
	DrainImpact(v *state.View, node string) []string
	// CrowdedServices returns a note for each service of a stack whose replicas share a node needlessly.
	CrowdedServices(v *state.View, stack string) []state.Reason
}

// DrainQuery selects a node by name or ID.
type DrainQuery struct {
	Node string `json:"node"`
}

func planDrain(_ context.Context, r Reader, q DrainQuery) ([]string, error) {
	v := r.backend.View()
	id, err := FindNode(v, q.Node)
	if err != nil {
		return nil, err
	}
	impact := []string{}
	if forecaster, ok := r.backend.(Forecaster); ok {
		impact = append(impact, forecaster.DrainImpact(v, id)...)
	}
	return impact, nil
}
