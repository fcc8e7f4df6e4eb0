package workflow

import (
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file derives the holds of an operation from its phase and from the users of its volumes.

// holdsOf returns, by stack, the holds that an operation needs while services are stopped.
func holdsOf(v *state.View, op *volumes.Operation) map[string]state.Hold {
	holds, loading := map[string]state.Hold{}, LoadingServices(v, op)
	add := func(stack string, target state.HoldTarget) {
		h := holds[stack]
		h.Reason = state.Reason{ID: catalog.VolumeHeld, Message: "stopped for volume " + string(op.Kind) + " " + op.ID}
		if op.IsOnlyProof() {
			h.Reason.Message = "stopped for its rollback"
		}
		if op.Kind == volumes.Backup && op.Trigger != volumes.Prune {
			h.Backup = op.ID
		}
		if !loading[state.ServiceKey(stack, target.Service)] && !slices.Contains(h.Targets, target) {
			h.Targets = append(h.Targets, target)
			holds[stack] = h
		}
	}
	add(op.Stack, state.HoldTarget{}) // matches nothing, unlike an empty list
	var locked []string
	for _, part := range op.Parts {
		if !op.Stops(part) {
			continue
		}
		for _, vol := range part.Volumes {
			locked = append(locked, volumes.Key(vol))
			for _, key := range coverage.UsersIn(v, op, part, vol) {
				stack, service, _ := strings.Cut(key, "/")
				target := state.HoldTarget{Service: service, Node: vol.Node}
				if part.IsShared {
					target.Node = ""
				}
				if service == vol.Service { // with volumes_from, every slot mounts it
					target.Slot = vol.Slot
				}
				add(stack, target)
			}
		}
	}
	for _, vol := range op.Lost { // its record is on one of the two nodes
		here := vol
		here.Node = op.Parts[0].Node
		for _, key := range append(coverage.UsersOf(v, vol), coverage.UsersOf(v, here)...) {
			stack, service, _ := strings.Cut(key, "/")
			for _, node := range []string{vol.Node, here.Node} {
				target := state.HoldTarget{Service: service, Node: node}
				if service == vol.Service {
					target.Slot = vol.Slot
				}
				add(stack, target)
			}
		}
	}
	for _, service := range clientsOf(v, op) {
		add(op.Stack, state.HoldTarget{Service: service})
	}
	own := holds[op.Stack]
	if undo, _ := state.Undos.Get(v, op.Undoes); op.Undoes != "" {
		if t, _ := v.Tasks.Get(undo.Value.Task); len(t.Value.Renewing) > 0 {
			own.Renewed = t.Value.ID
		}
	}
	own.SkipHooks = op.Rollback != nil
	if op.Phase != volumes.Loading {
		own.Volumes = locked
	}
	own.Isolates = op.LoadsDump() && op.Phase != volumes.Stopping && !op.ReleasesClients(v)
	holds[op.Stack] = own
	return holds
}

// clientsOf returns the services that must stop because they could write over the network: to a
// database that is being loaded, or with the code that is being rolled back.
func clientsOf(v *state.View, op *volumes.Operation) []string {
	_, failed, _ := strings.Cut(op.Undoes, "/")
	if failed != "" && !slices.ContainsFunc(op.Parts, func(p volumes.Part) bool { return p.Service == failed }) { // it has no files
		return []string{failed}
	}
	if op.Rollback == nil && !op.LoadsDump() || op.ReleasesClients(v) {
		return nil
	}
	_, rel := coverage.Applied(v, op.Stack)
	names := rel.Names()
	if op.Rollback == nil {
		return names
	}
	old, _ := v.Releases.Get(op.Rollback.Release)
	if op.Phase == volumes.RollingBack {
		names = append(names, old.Value.Names()...)
	}
	return slices.DeleteFunc(names, func(name string) bool { // it still stops if its own data is restored
		return rel.Services[name] == old.Value.Services[name] && checkpoint.IsSharedDatabase(v, state.ServiceKey(op.Stack, name))
	})
}

// LoadingServices returns the keys of the services that must run so that dumps can be loaded.
func LoadingServices(v *state.View, op *volumes.Operation) map[string]bool {
	_, rel := coverage.Applied(v, op.Stack)
	needed := map[string]bool{}
	var add func(service string)
	add = func(service string) {
		if key := state.ServiceKey(op.Stack, service); !needed[key] {
			needed[key] = true
			for _, dep := range v.ServiceSpec(rel.Services[service]).DependsOn {
				add(dep.Service)
			}
		}
	}
	for _, part := range op.Parts {
		if op.Phase == volumes.Loading && part.Snapshot.Dump {
			add(part.Service)
		}
	}
	return needed
}

// exposedLoad returns a warning if clients could reach a service while its dump is loaded, or "".
func exposedLoad(v *state.View, op *volumes.Operation) string {
	_, rel := coverage.Applied(v, op.Stack)
	for _, part := range op.Parts {
		spec := v.ServiceSpec(rel.Services[part.Service])
		isOnLAN := slices.ContainsFunc(spec.Networks, func(at manifest.Attachment) bool {
			n, _ := v.Networks.Get(at.Network)
			return n.Value.Macvlan != nil
		})
		if op.Kind == volumes.Restore && part.Snapshot.Dump && (isOnLAN || spec.NetworkMode == "host") {
			return part.Service + " is on the host's network or a macvlan network, where clients can reach it during the load"
		}
	}
	return ""
}

// syncHolds returns the changes that make the stored holds of an operation match its phase.
func syncHolds(v *state.View, op *volumes.Operation) (item state.Item) {
	if op.HeldAt.IsZero() {
		return nil
	}
	owner, want := "volume-"+op.ID, map[string]state.Hold{}
	if op.IsHolding() {
		want = holdsOf(v, op)
	}
	for name, e := range state.Holds.All(v) {
		if stack, by, _ := strings.Cut(name, "/"); by == owner && want[stack].Targets == nil {
			item = append(item, state.Holds.Delete(name, e.Version))
		}
	}
	for _, stack := range state.Keys(want) {
		name := state.HoldName(stack, owner)
		if e, _ := state.Holds.Get(v, name); !reflect.DeepEqual(e.Value, want[stack]) {
			item = append(item, state.Holds.Put(name, e.Version, want[stack]))
		}
	}
	return item
}

// RunningTasks returns the tasks that the operation has yet to stop.
func RunningTasks(v *state.View, op *volumes.Operation) (tasks []state.Task) {
	holds := holdsOf(v, op)
	for _, stack := range state.Keys(holds) {
		tasks = append(tasks, deployment.UnstoppedTasks(v, stack, holds[stack])...)
	}
	// A lost node never confirms a stop. Its tasks matter only if the data is there.
	return slices.DeleteFunc(tasks, func(t state.Task) bool {
		return !volumes.IsReachable(v, t.Node) && !slices.Contains(op.Nodes(), t.Node)
	})
}

// AffectedServices returns the keys of the services on a node whose data the operation reads, or that it will stop.
func AffectedServices(v *state.View, op *volumes.Operation, node string) []string {
	keys := map[string]bool{}
	for _, part := range op.Parts {
		if part.Node == node && len(part.HostPaths) > 0 && len(part.Volumes) > 0 {
			keys[state.ServiceKey(op.Stack, part.Service)] = true
		}
	}
	for _, t := range RunningTasks(v, op) {
		if t.Node == node {
			keys[t.Key()] = true
		}
	}
	return state.Keys(keys)
}

// runningUsers returns the running tasks that mount a volume of the operation.
func runningUsers(v *state.View, op *volumes.Operation) []state.Task {
	var users []string
	for _, vol := range op.Volumes() {
		_, tasks := volumes.Users(v, volumes.Key(vol))
		users = append(users, tasks...)
	}
	return slices.DeleteFunc(RunningTasks(v, op), func(t state.Task) bool { return !slices.Contains(users, t.ID) })
}

// wouldInterruptJob reports whether an operation would stop a job that is running.
func wouldInterruptJob(v *state.View, op *volumes.Operation) bool {
	return slices.ContainsFunc(RunningTasks(v, op), func(t state.Task) bool {
		r, _ := v.Reports.Get(t.ID)
		return r.Value.Running() && v.ServiceSpec(t.Spec).Job()
	})
}

// unlistedService returns a service of the tasks that its stack no longer contains, or "".
func unlistedService(v *state.View, tasks []state.Task) string {
	for _, t := range tasks {
		if _, rel := coverage.Applied(v, t.Stack); rel.Services[t.Service] == "" && t.Desired != state.DesiredStop {
			return t.Key()
		}
	}
	return ""
}

// checkStop returns why the operation must not stop its services, or "".
func checkStop(v *state.View, op *volumes.Operation, now plan.Now) string {
	tasks := RunningTasks(v, op)
	if key := unlistedService(v, tasks); key != "" {
		return key + " uses the data but is no longer in Git, so it could not start again; prune it first"
	}
	for i := range tasks {
		node, _ := v.Nodes.Get(tasks[i].Node)
		if name := missingDataOf(v, tasks[i]); name != "" && op.Kind == volumes.Backup && op.Trigger != volumes.Update {
			return tasks[i].Key() + " could not start again, because the data of " + name + " is missing; see `gitopsctl status`"
		}
		keepsFiles := op.Kind != volumes.Move && v.ServiceSpec(tasks[i].Spec).ContainerFiles == manifest.KeepFiles
		if path := state.FormerPathOf(v, &tasks[i]); path != "" && node.Value.Gone == nil && !keepsFiles {
			return tasks[i].Key() + " has written to " + path + ", where its data is no longer mounted, " +
				"and a stop would delete that; see `gitopsctl explain data.moved`"
		}
	}
	var changes state.Item
	if op.Kind == volumes.Move {
		if why := checkDestination(v, op); why != "" { // otherwise the cause would speak as if the data had moved
			return why
		}
		changes = reassignVolumes(v, op)
	}
	if len(tasks) == 0 || op.Rollback != nil || op.Undoes != "" { // other specs will start
		return ""
	}
	if why := decide.CheckRestart(v, tasks, changes, now); why != "" {
		return "a service could not start again: " + why
	}
	return ""
}

// missingDataOf returns a host path that a task mounts and its node reports as missing, or "".
func missingDataOf(v *state.View, t state.Task) string {
	for _, m := range coverage.MountsOf(v.ServiceSpec(t.Spec)) {
		if m.Kind == manifest.MountBind && identity.IsMissing(v, state.Volume{Node: t.Node, Kind: m.Kind, Name: m.Source}) {
			return m.Source
		}
	}
	return ""
}

func lacksHostPath(v *state.View, service string) bool {
	for _, e := range v.TasksOf(service) {
		if e.Value.Desired != state.DesiredStop && missingDataOf(v, e.Value) != "" {
			return true
		}
	}
	return false
}

// UnreadyEnding follows the key of a service in the warning of an operation after which it has not come back.
const UnreadyEnding = " is not ready; see `gitopsctl status`"

// UnreadyServices returns the stopped services that have not come back.
func UnreadyServices(v *state.View, op *volumes.Operation) (starting, failed []string) {
	for key, e := range v.Services.Below(op.Stack + "/") {
		if e.Value.IsUndone && e.Value.Step == state.StepPaused {
			return nil, []string{key} // what awaits that job stays stopped
		} else if e.Value.IsUndone {
			starting = append(starting, key)
		}
	}
	for _, key := range op.Stopped {
		stack, name, _ := strings.Cut(key, "/")
		svc, _ := v.Services.Get(key)
		if _, rel := coverage.Applied(v, stack); svc.Value.Hold == "" || rel.Services[name] == "" {
			continue
		}
		if len(op.Lost) > 0 && needsDataOn(v, key, op.LostNode(), nil) { // another recovery starts it
			continue
		}
		if lacksHostPath(v, key) {
			failed = append(failed, key)
			continue
		}
		st, _ := status.OfStack(v, stack)
		for _, s := range st.Services {
			switch {
			case s.Name != name, s.Health == status.Healthy, s.Health == status.Suspended:
			case s.Health == status.Progressing:
				starting = append(starting, key)
			default:
				failed = append(failed, key)
			}
		}
	}
	return starting, failed
}

// measureDowntime returns the time from the start of the hold until the last task became ready.
func measureDowntime(v *state.View, op *volumes.Operation) (downtime time.Duration) {
	for _, key := range op.Stopped {
		for _, e := range v.TasksOf(key) {
			downtime = max(downtime, e.Value.Done.Sub(op.HeldAt))
		}
	}
	return downtime
}

// specsOf returns the specs that will run on the operation's volumes afterward, by service key.
func specsOf(v *state.View, op *volumes.Operation) map[string]*manifest.Service {
	specs := map[string]*manifest.Service{}
	for _, vol := range op.Volumes() {
		for _, key := range coverage.UsersOf(v, vol) {
			svc, _ := v.Services.Get(key)
			if op.TakesAlong(vol, key) {
				specs[key] = v.ServiceSpec(svc.Value.Target)
			}
			if next := coverage.AppliedSpec(v, key); op.Release != "" && specs[key] != nil && next != nil {
				specs[key] = next
			}
		}
	}
	return specs
}
