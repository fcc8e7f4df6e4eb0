// Package diff compares Git with what runs. It covers versions that were rolled back, are being rolled out or are
// held, stopped services, what is kept without pruning, and networks that keep old settings.
// Changes that were made on a node are drift, which each node reports.
package diff

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/deploy/filediff"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// planTimeout bounds fetching and rendering a held revision.
const planTimeout = 30 * time.Second

var errNoLeader = errors.New("this node has no contact with a leader")

// New returns the feature.
func New(host feature.Host) feature.Feature {
	list := func(ctx context.Context, r api.Reader, q api.StackQuery) ([]api.Difference, error) {
		stacks, err := r.Stacks(q.Stack)
		v, _ := host.Worker.OwnView(host.View())
		c := comparison{v: v, open: host.Blobs.Open, planner: host.Planner, age: host.Fresh.Age, plans: map[string]sourcePlan{}}
		out := []api.Difference{}
		for _, name := range stacks {
			out = append(out, c.compareStack(ctx, name)...)
		}
		return out, err
	}
	return feature.Feature{Routes: []api.Route{api.ListDifferences.Handle(list)}}
}

// comparison serves one request.
type comparison struct {
	v       *state.View
	open    filediff.Opener
	planner api.Planner
	age     func() time.Duration  // since the last contact with the leader
	plans   map[string]sourcePlan // by source and commit
}

type sourcePlan struct {
	api.Preview
	err error
}

func (p sourcePlan) mayChange(stack string) bool {
	return p.err != nil || slices.ContainsFunc(p.Steps, func(s plan.Step) bool {
		return s.Stack == stack || s.Reason.ID == catalog.SourceUnsigned
	})
}

// compareStack returns nothing only if the stack runs what Git asks for.
func (c *comparison) compareStack(ctx context.Context, name string) (out []api.Difference) {
	st, ok := status.OfStack(c.v, name)
	if !ok {
		return nil
	}
	if len(st.Unapplied) > 0 {
		d := difference(name, "", manifest.Revision{}, asDrift(st.Unapplied))
		d.Git = st.Revision
		d.Reason = st.Reasons[slices.IndexFunc(st.Reasons, func(why state.Reason) bool { return why.ID == catalog.NetworkKept })]
		out = append(out, d)
	}
	if st.Sync != status.Synced {
		out = append(out, c.compareVersions(ctx, &st)...)
	}
	return slices.Concat(out, c.findAwaited(ctx, &st), c.findKept(&st, out), c.findStopped(&st), c.findUnchecked(&st))
}

// findAwaited returns what a commit that waits for its checks would change in a stack.
func (c *comparison) findAwaited(ctx context.Context, st *status.StackStatus) []api.Difference {
	src, _ := c.v.Sources.Get(st.Source)
	wait := src.Value.Checks
	if wait.Reason.ID == "" {
		return nil
	}
	p := c.planOf(ctx, st.Source, wait.Revision)
	if p.err != nil {
		wait.Reason.Message += "; cannot compare with Git: " + p.err.Error()
	}
	out := c.fromPlan(slices.Concat(p.Steps, p.Blocked), st.Name)
	if len(out) == 0 && p.mayChange(st.Name) {
		out = append(out, difference(st.Name, "", manifest.Revision{}, []state.Drift{}))
	}
	for i := range out {
		out[i].Git, out[i].Reason, out[i].Compose = wait.Revision, wait.Reason, api.RunsCompose(c.v, st.Name)
	}
	return out
}

// findKept returns the stack or the services that have left Git and stay because pruning is off, unless they are listed.
func (c *comparison) findKept(status *status.StackStatus, listed []api.Difference) (out []api.Difference) {
	stack := &c.v.Stacks.Ref(status.Name).Value
	add := func(service string, running manifest.Revision) {
		d := difference(status.Name, service, running, onlyRunning)
		d.Git = status.Revision
		d.Reason = state.Reason{ID: catalog.ReasonPrune, Message: "no longer in Git; kept because pruning is off"}
		if !slices.ContainsFunc(listed, func(other api.Difference) bool { return other.Task == d.Task }) {
			out = append(out, d)
		}
	}
	applied := c.v.AppliedRelease(stack)
	switch {
	case applied == nil || stack.Removing:
	case stack.Unlisted && stack.Wanted.Release != "":
		add("", stack.Applied.Revision)
	case applied.Stack.PruneOff:
		for key, e := range c.v.Services.Below(stack.Name + "/") {
			if name := key[len(stack.Name)+1:]; applied.Services[name] == "" {
				add(name, e.Value.Revision)
			}
		}
	}
	return out
}

// findUnchecked returns an entry if this node cannot know what Git asks of a stack.
func (c *comparison) findUnchecked(status *status.StackStatus) []api.Difference {
	drift := state.Drift{Kind: api.DriftUnchecked}
	switch src, _ := c.v.Sources.Get(status.Source); {
	case c.age() >= peer.StallTimeout:
		drift.Have = errNoLeader.Error()
		drift.Want = api.WantReachable
	case src.Value.Trouble != nil && src.Value.Trouble.ID == api.ReasonSourceUnreachable:
		drift.Have = "source " + status.Source + " cannot be fetched"
	default:
		return nil
	}
	return []api.Difference{difference(status.Name, "", manifest.Revision{}, []state.Drift{drift})}
}

// findStopped returns the services that an operator keeps from running.
func (c *comparison) findStopped(status *status.StackStatus) (out []api.Difference) {
	add := func(service, cause string, drift state.Drift) {
		drift.Kind = api.DriftField
		d := difference(status.Name, service, manifest.Revision{}, []state.Drift{drift})
		d.Git = status.Revision
		d.Compose = api.RunsCompose(c.v, status.Name)
		why := state.Reason{ID: api.ReasonStopped, Message: cause}
		d.Reason = why.Advise("run `gitopsctl start %s`", d.Task)
		if status.AwaitsAdoption || status.Ejected { // a start would run it beside Docker's
			d.Reason = why.Advise("run `gitopsctl adopt %s` to take it over from Docker", status.Name)
		}
		out = append(out, d)
	}
	for _, svc := range status.Services {
		hold, isStopped := c.v.LocalHold(status.Name, svc.Name)
		if logged, isHeld := state.Holds.Get(c.v, state.HoldName(status.Name, "user")); isHeld && logged.Value.Covers(svc.Name) {
			hold = logged.Value
			isStopped = true
		}
		if svc.Asleep { // the next request would start it
			svc.Desired = 1
		}
		replicas := state.Drift{Path: "replicas", Have: "0", Want: strconv.Itoa(svc.Desired)}
		isFinished := svc.Completed >= svc.Desired
		switch {
		case !isStopped || svc.Reason.ID == catalog.ReasonPrune:
		case svc.Schedule != nil && !svc.Schedule.Suspend:
			add(svc.Name, hold.Reason.Message, state.Drift{Path: "schedule", Have: "stopped", Want: "active"})
		case !isFinished:
			add(svc.Name, hold.Reason.Message, replicas)
		}
		for _, joined := range svc.Joined {
			if e, _ := converge.JoinedRequests.Get(c.v, state.ServiceKey(status.Name, joined)); e.Value.Stopped && !isFinished {
				add(joined, e.Value.Why, replicas)
			}
		}
	}
	return out
}

// compareVersions compares a stack that is not Synced with Git.
func (c *comparison) compareVersions(ctx context.Context, st *status.StackStatus) (out []api.Difference) {
	name := st.Name
	stack := &c.v.Stacks.Ref(name).Value
	src, _ := c.v.Sources.Get(stack.Source)
	git, why := src.Value.Seen, state.Reason{}
	if len(st.Reasons) > 0 {
		why = st.Reasons[0]
	}
	isRunning := stack.Applied != nil && stack.Applied.Release == stack.Wanted.Release &&
		stack.Outcome.Kind == state.Deployed && !stack.Removing
	switch wanted := c.v.Releases.Ref(stack.Wanted.Release); {
	case st.Sync == status.Failed:
		isRunning = false // there is no release to compare with
	case len(src.Value.Waiting) > 0, stack.Wanted.IsHeld(), wanted == nil && !stack.Removing && !stack.Wanted.Removal():
		p := c.planOf(ctx, stack.Source, git)
		out = c.fromPlan(slices.Concat(p.Steps, p.Blocked), name)
		if p.err != nil {
			why.Message += "; cannot compare with Git: " + p.err.Error()
		}
		isRunning = isRunning && !p.mayChange(name)
	case stack.Removing || wanted == nil:
		out = c.compareRelease(stack, state.Release{})
	default:
		out = c.compareRelease(stack, wanted.Value)
	}
	if len(out) == 0 && !isRunning {
		out = append(out, difference(name, "", manifest.Revision{}, []state.Drift{}))
	}
	for i := range out {
		out[i].Git, out[i].Reason, out[i].Compose = git, why, api.RunsCompose(c.v, name)
	}
	return out
}

func difference(stack, service string, running manifest.Revision, drift []state.Drift) api.Difference {
	d := api.TaskDrift{Task: stack, Stack: stack, Service: service, Drift: drift}
	if service != "" {
		d.Task = state.ServiceKey(stack, service)
	}
	return api.Difference{TaskDrift: d, Running: running}
}

var (
	onlyInGit   = []state.Drift{{Kind: converge.DriftMissing, Want: "defined"}}
	onlyRunning = []state.Drift{{Kind: converge.DriftExtra, Have: "defined"}}
)

// compareRelease compares a stack's settings, services and tasks with a stored release.
func (c *comparison) compareRelease(stack *state.Stack, wanted state.Release) (out []api.Difference) {
	if stack.Applied != nil && wanted.Stack.Name != "" {
		applied, _ := c.v.Releases.Get(stack.Applied.Release)
		fields := manifest.Fields(manifest.Canonical(applied.Value.Stack), manifest.Canonical(wanted.Stack))
		if len(fields) > 0 {
			out = append(out, difference(stack.Name, "", stack.Applied.Revision, asDrift(fields)))
		}
	}
	for _, name := range wanted.Names() {
		out = append(out, c.compareService(stack.Name, name, wanted.Services[name])...)
	}
	for key, e := range c.v.Services.Below(stack.Name + "/") {
		if name := key[len(stack.Name)+1:]; wanted.Services[name] == "" {
			out = append(out, difference(stack.Name, name, e.Value.Revision, onlyRunning))
		}
	}
	return out
}

// compareService returns a difference for each other version that the tasks of a service run.
func (c *comparison) compareService(stack, name, wanted string) (out []api.Difference) {
	key := state.ServiceKey(stack, name)
	svc, exists := c.v.Services.Get(key)
	if !exists {
		return []api.Difference{difference(stack, name, manifest.Revision{}, onlyInGit)}
	}
	next, _ := c.v.Specs.Get(wanted)
	tasks, revisions := map[string][]string{}, map[string]manifest.Revision{} // by spec
	for id, t := range c.v.TasksOf(key) {
		// A job retains the tasks of earlier runs.
		if t.Value.Desired == state.DesiredRun && !next.Value.Service.Job() {
			tasks[t.Value.Spec], revisions[t.Value.Spec] = append(tasks[t.Value.Spec], id), t.Value.Revision
		}
	}
	if len(tasks) == 0 {
		revisions[svc.Value.Target] = svc.Value.Revision
	}
	for _, hash := range state.Keys(revisions) {
		running, _ := c.v.Specs.Get(hash)
		if _, fields := manifest.Compare(running.Value.Service.AsInGit(), next.Value.Service.AsInGit()); len(fields) > 0 {
			filediff.Annotate(fields, &next.Value.Service, c.open)
			d := difference(stack, name, revisions[hash], asDrift(fields))
			d.Tasks = tasks[hash]
			out = append(out, d)
		}
	}
	return out
}

// planOf plans a revision of a source. The cluster does not store the releases that it may not apply yet.
func (c *comparison) planOf(ctx context.Context, source string, rev manifest.Revision) sourcePlan {
	p, known := c.plans[source+rev.Commit]
	if !known {
		ctx, cancel := context.WithTimeout(ctx, planTimeout)
		defer cancel()
		go func() { // a node that is cut off reaches neither the leader nor Git
			for age := c.age(); age < peer.StallTimeout; age = c.age() {
				if !ctxtime.Sleep(ctx, peer.StallTimeout-age) {
					return
				}
			}
			cancel()
		}()
		if p.Preview, p.err = c.planner.PlanRevision(ctx, source, rev.Commit); p.err != nil && c.age() >= peer.StallTimeout {
			p.err = errNoLeader
		}
		c.plans[source+rev.Commit] = p
	}
	return p
}

func (c *comparison) fromPlan(steps []plan.Step, stack string) (out []api.Difference) {
	for _, s := range steps {
		svc, _ := c.v.Services.Get(state.ServiceKey(stack, s.Service))
		running := svc.Value.Revision
		switch {
		case s.Stack != stack || s.Volume != "":
		case len(s.Fields) > 0:
			out = append(out, difference(stack, s.Service, running, asDrift(s.Fields)))
		case s.Service != "" && s.Action == plan.ActCreate:
			out = append(out, difference(stack, s.Service, running, onlyInGit))
		case s.Service != "" && s.Action == plan.ActRemove:
			out = append(out, difference(stack, s.Service, running, onlyRunning))
		}
	}
	return out
}

// asDrift converts and masks changes from what runs to Git.
func asDrift(fields []manifest.Change) (out []state.Drift) {
	for _, f := range fields {
		if f = f.Mask(); f.Diff != "" {
			out = append(out, state.Drift{Kind: api.DriftFile, Path: f.Path, Have: f.Diff})
		} else {
			out = append(out, state.Drift{Kind: api.DriftField, Path: f.Path, Want: f.New, Have: f.Old})
		}
	}
	return out
}
