package forecast

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file predicts the downtime that two steps of a plan cause together.

// jointDowntime returns the warning of a step that takes over from a removed service, or that only works once another
// service is updated too. Its cause names that other service.
func jointDowntime(r *change.Revision, step plan.Step, stack *manifest.Stack, steps []plan.Step) []state.Reason {
	next := stack.Service(step.Service)
	if next == nil || next.Job() || !step.Changes() || step.Volume != "" {
		return nil
	}
	own := sideOf(r, &step)
	changesNetworks := own.task != nil && !reflect.DeepEqual(r.View.ServiceSpec(own.task.Spec).Networks, next.Networks)
	for i := range steps {
		var why state.Reason
		switch other := &steps[i]; {
		case other.Service == "" || other.Volume != "":
		case other.Action == plan.ActRemove:
			why = takeoverDowntime(r, stack, next, other)
		case other.Stack == step.Stack && other.Service == step.Service:
		case changesNetworks && step.Action != plan.ActUpdate && other.Changes():
			why = couplingDowntime(r.View, own, sideOf(r, other))
		}
		if why.ID != "" {
			why.Cause.Service = steps[i].Service
			return []state.Reason{why}
		}
	}
	return nil
}

// adviseInPlace returns the advice of a downtime warning for a Compose service with clients, if it is replaced only for
// the files of one mounted directory that it has not written to.
func adviseInPlace(v *state.View, step plan.Step, next *manifest.Service) string {
	if len(step.Fields) != 1 || len(next.Ports)+len(next.Routes) == 0 {
		return ""
	}
	for i := range next.Containers {
		c := &next.Containers[i]
		for _, m := range c.Mounts {
			isEdited := step.Fields[0].Path == "containers["+c.Name+"].mounts["+m.Target+"].digest"
			isWritten := m.Checkout && !m.ReadOnly && data.WrittenCopy(v, data.MountKey(step.Stack, m)) != nil
			if isCompose := next.ContainerFiles != ""; isEdited && m.Dir && isCompose && !isWritten {
				return fmt.Sprintf("if it serves %s as static files, avoid that with `x-gitops: {updateInPlace: [%s]}`",
					m.Target, m.Source)
			}
		}
	}
	return ""
}

// willClientsWait reports whether a step that stops all tasks of a service lets its new connections wait.
func willClientsWait(v *state.View, step plan.Step, svc *state.Service, next *manifest.Service) bool {
	task := servingTask(v, step.Stack, step.Service)
	listens := task != nil && len(endpoints.OpenTCPPorts(lookup.Report(v, task.ID))) > 0
	return step.Action == plan.ActReplace && listens && endpoints.MayWait(v, svc, next)
}

// isWaitedFor reports whether a step replaces a task for which connections are waiting.
func isWaitedFor(v *state.View, step plan.Step) bool {
	key := state.ServiceKey(step.Stack, step.Service)
	gap := &lookup.Service(v, key).Gap
	return step.Action == plan.ActReplace && gap.Waits && gap.HasBegun(v, key)
}

// describeClients lists the services of a step's source that lose their database while the step restarts it.
func describeClients(v *state.View, step plan.Step) string {
	database := state.ServiceKey(step.Stack, step.Service)
	if !migration.IsDatabase(v, database, v.ServiceSpec(lookup.Service(v, database).Target)) {
		return ""
	}
	var clients []string
	foreign := migration.ForeignClients(v, database)
	for key, e := range v.Services.All() {
		stack, spec := lookup.StackName(key), v.ServiceSpec(e.Value.Target)
		isOwnClient := stack == step.Stack && slices.Contains(migration.DatabasesOf(v, stack, spec), database)
		if (isOwnClient || slices.Contains(foreign, key)) && !spec.Job() && lookup.Stack(v, stack).Source == step.Source {
			clients = append(clients, key)
		}
	}
	return describeList("it is the database of ", clients, "more client")
}

// side is a changed service with the task that serves in its place, which is nil if there is none.
type side struct {
	next *manifest.Service
	task *state.Task
	// isMoved is set if that task belongs to another stack, which removes it instead of updating it.
	isMoved bool
}

func sideOf(r *change.Revision, s *plan.Step) side {
	stack := r.Rendered(s.Stack)
	if stack == nil || stack.Service(s.Service) == nil || stack.Service(s.Service).Job() {
		return side{}
	}
	next := stack.Service(s.Service)
	task := servingTask(r.View, s.Stack, s.Service)
	for _, old := range r.Predecessors(data.User{Stack: s.Stack, Declarations: stack, Spec: next}) {
		task = cmp.Or(task, servingTask(r.View, old.Stack, old.Spec.Name))
	}
	return side{next, task, task != nil && task.Stack != s.Stack}
}

// servingTask returns a ready task of a service, or nil.
func servingTask(v *state.View, stack, service string) *state.Task {
	for id, e := range v.TasksOf(state.ServiceKey(stack, service)) {
		if r := v.Reports.Ref(id); r != nil && e.Value.Desired == state.DesiredRun && r.Value.Running() && r.Value.Ready() {
			return &e.Value
		}
	}
	return nil
}

// takeoverDowntime returns a warning if a removed service stops before next is ready to replace it.
func takeoverDowntime(r *change.Revision, stack *manifest.Stack, next *manifest.Service, removal *plan.Step) state.Reason {
	task := servingTask(r.View, removal.Stack, removal.Service)
	if task == nil || r.View.ServiceSpec(task.Spec).Job() {
		return state.Reason{}
	}
	gap := r.GapBetween(task, data.User{Stack: stack.Name, Declarations: stack, Spec: next})
	if gap == "" {
		return state.Reason{}
	}
	return plan.Reasonf(ReasonDowntime, "%s stops before %s is ready to take over its %s",
		task.Key(), state.ServiceKey(stack.Name, next.Name), gap)
}

// pendingTakeoverDowntime returns the warning of a removal whose successor an earlier commit has added, in a stack that
// has no step in this plan.
func pendingTakeoverDowntime(r *change.Revision, removal *plan.Step, steps []plan.Step) []state.Reason {
	giver := r.View.Stacks.Ref(removal.Stack)
	if removal.Action != plan.ActRemove || removal.Service == "" || giver == nil || giver.Value.Ties == nil {
		return nil
	}
	for _, name := range giver.Value.Ties.Awaits {
		release := lookup.Applied(r.View, name)
		isPlanned := func(s plan.Step) bool { return s.Stack == name && s.Service != "" && s.Changes() }
		if slices.ContainsFunc(steps, isPlanned) {
			continue
		}
		for _, next := range lookup.Specs(r.View, release) {
			if why := takeoverDowntime(r, &release.Stack, next, removal); why.ID != "" && !next.Job() {
				return []state.Reason{why}
			}
		}
	}
	return nil
}

// couplingDowntime returns a warning if the new tasks of a service and the old tasks of a peer cannot reach each other.
// A renamed service has none, because its old name stays meanwhile.
func couplingDowntime(v *state.View, own, peer side) state.Reason {
	areBothRemoved := own.isMoved && peer.isMoved
	if peer.task == nil || own.task.Service != own.next.Name || areBothRemoved || !change.SharesNetwork(own.next, peer.next) {
		return state.Reason{}
	}
	oldPeer := v.ServiceSpec(peer.task.Spec)
	if !change.SharesNetwork(v.ServiceSpec(own.task.Spec), oldPeer) || change.SharesNetwork(own.next, oldPeer) {
		return state.Reason{}
	}
	return plan.Reasonf(ReasonDowntime, "%s changes networks, and is cut off from %s until both are updated",
		own.task.Key(), peer.task.Key())
}
