package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file removes services and stacks that are no longer in Git.

// prune removes the services missing from the release, but only after all others have deployed, and so have the stacks
// that it is tied to. After a rollback or a stall they may still be needed. It reports whether a removal is under way.
func (s *stackRun) prune() (hasBegun bool) {
	whole := len(s.dataBlockers) == 0
	for _, name := range s.names {
		svc := s.plannedService(name)
		deployed := s.turnOf(name) == turnNow && svc.Step == state.StepDone && svc.Bad == ""
		whole = whole && (s.isFailureHook(name) || deployed || s.isUndoneEarlier(name))
	}
	if whole {
		whole, hasBegun = s.letGo()
	}
	for key, e := range s.v.Services.Below(s.name + "/") {
		name := key[len(s.name)+1:]
		departure := s.departureOf(name)
		isKept := !departure.AwaitsPruning() || !whole || s.isUndoneEarlier(name)
		if departure.IsDropped() && isKept && !e.Value.Removing {
			s.keepService(name)
			continue
		}
		if !departure.AwaitsPruning() {
			continue
		}
		hasBegun = hasBegun || !e.Value.Removing || s.hasRunningTask(key)
		s.removeService(name, plan.Reasonf(catalog.ReasonPrune, "removed from Git in %s", s.next.Applied.Revision))
	}
	return hasBegun
}

// deleteStoppedTasks deletes the stopped tasks of a service that is waiting to be pruned.
func (s *stackRun) deleteStoppedTasks(name string) {
	var item state.Item
	for id, t := range s.v.TasksOf(state.ServiceKey(s.name, name)) {
		if r, _ := s.v.Reports.Get(id); t.Value.Desired == state.DesiredStop && r.Value.Phase == state.PhaseGone &&
			!s.isItemFull(item) {
			item = append(item, plan.DeleteTask(s.v, id, t.Version)...)
		}
	}
	if len(item) > 0 {
		s.plan.Items = append(s.plan.Items, item)
	}
}

// removeService stops a service's tasks and then deletes it. It reports whether this plan deletes
// it.
func (s *stackRun) removeService(name string, why state.Reason) bool {
	key := state.ServiceKey(s.name, name)
	if s.handedOver[key] {
		return false
	}
	s.written[key] = true
	e, _ := s.v.Services.Get(key)
	var item state.Item
	left := 0
	for id, t := range s.v.TasksOf(key) {
		if s.isItemFull(item) {
			left++
			break
		}
		r, _ := s.v.Reports.Get(id)
		switch {
		case t.Value.Desired == state.DesiredStop && r.Value.Phase == state.PhaseGone, s.isAbandoned(&t.Value, &r.Value):
			item = append(item, plan.DeleteTask(s.v, id, t.Version)...)
		case t.Value.Desired != state.DesiredStop:
			left++
			next := t.Value
			next.Desired, next.StopWhy = state.DesiredStop, why
			item = append(item, state.Put(id, t.Version, next))
			s.addStep(plan.Step{Action: plan.ActStop, Cause: plan.CausePrune, Service: name, Task: id, Node: next.Node, Reason: why})
		default:
			left++
		}
	}
	if left == 0 {
		item = append(item, state.Delete[state.Service](key, e.Version))
		item = append(item, address.Remember(s.v, &s.next, &e.Value, nil)...)
		if e.Value.Gen > s.retired {
			s.retired = e.Value.Gen
			item = append(item, state.Set(state.RetiredKey, state.Retired{Gen: s.retired}))
		}
		s.addStep(plan.Step{Action: plan.ActRemove, Cause: plan.CausePrune, Service: name, Reason: why})
		if !s.entry.Value.Removing {
			item = append(item, s.releaseServiceVolumes(name, why)...)
		}
	} else if !e.Value.Removing {
		next := e.Value
		next.Removing = true
		item = append(item, state.Put(key, e.Version, next))
	}
	if len(item) > 0 {
		s.plan.Items = append(s.plan.Items, item)
	}
	return left == 0
}

// isAbandoned reports whether a removal need not wait for a task: its node has been removed, or is lost and has no
// data of it. A node that returns removes the containers of unknown tasks.
func (s *stackRun) isAbandoned(t *state.Task, r *state.Report) bool {
	if s.node(t.Node) == nil {
		return true
	}
	spec := s.v.ServiceSpec(t.Spec)
	isLost := t.Desired == state.DesiredStop && nodes.IsLost(s.v, t.Node)
	return isLost && !spec.Single() && len(data.Mounts(data.StackOfTask(s.v, t), spec, r.Volumes)) == 0
}

// dependenciesInUse returns the services that a running task depends on. They stop after it, as under
// `docker compose down`, so that an application can still write to its database while it shuts down.
func (s *stackRun) dependenciesInUse() map[string]bool {
	if s.dry != nil { // a plan lists all removals at once
		return nil
	}
	// Dependencies come from one release, because the specs of different releases could form a cycle.
	needed := map[string]bool{}
	for _, spec := range lookup.Specs(s.v, lookup.Applied(s.v, s.name)) {
		if s.hasRunningTask(state.ServiceKey(s.name, spec.Name)) {
			for _, dependency := range spec.DependsOn {
				needed[dependency.Service] = true
			}
		}
	}
	return needed
}

// hasRunningTask reports whether a task of the service runs, or is still stopping, on a reachable node.
func (s *stackRun) hasRunningTask(key string) bool {
	return slices.ContainsFunc(deployment.TasksOf(s.v, key), func(t rollout.Task) bool {
		return t.Report.Running() || t.Report.Phase == state.PhaseStopping
	})
}

// removeStack removes a stack's services, then its networks and secrets, and releases its volumes.
func (s *stackRun) removeStack() {
	why := state.Reason{ID: catalog.ReasonPrune, Message: "no longer in its source"}
	left := false
	hadServices := false
	needed := s.dependenciesInUse()
	for key := range s.v.Services.Below(s.name + "/") {
		hadServices = true
		if name := key[len(s.name)+1:]; needed[name] || !s.removeService(name, why) {
			left = true
		}
	}
	if left || s.watchRemoval(hadServices) {
		return
	}
	s.deleted = true
	item := state.Item{state.Delete[state.Stack](s.name, s.entry.Version)}
	s.leaveNetworks()
	for name, sec := range s.v.Secrets.All() {
		if sec.Value.Stack == s.name && name != manifest.RememberedName(s.name) { // that one follows the volumes
			item = append(item, state.Delete[state.Secret](name, sec.Version))
		}
	}
	if volumes.HasVolumes(s.v, s.name) {
		item = append(item, state.FormerOwners.Set(s.name, s.entry.Value.Source))
	}
	s.addStep(plan.Step{Action: plan.ActRemove, Cause: plan.CausePrune, Reason: why})
	rel := lookup.Applied(s.v, s.name)
	s.plan.Items = append(s.plan.Items,
		append(item, s.releaseVolumes("", *rel, s.entry.Value.WithVolumes, why)...))
}

func (s *stackRun) departureOf(service string) change.Departure {
	return change.DepartureOf(&s.next, &s.release, service)
}
