package taskops

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

// HoldName returns the name of the hold that stop and start manage for a stack.
func HoldName(stack string) string { return state.HoldName(stack, "user") }

// servicesOf lists the services of an operation's stack, after checking that its target exists.
func servicesOf(v *state.View, op api.Operation) ([]string, error) {
	stack, ok := v.Stacks.Get(op.Stack)
	if !ok {
		err := api.NotFoundf("stack", op.Stack, nil) // other stacks may be outside the caller's scope
		err.Message = fmt.Sprintf("there is no stack %q; see `gitopsctl status`", op.Stack)
		return nil, err
	}
	var names []string
	if applied := stack.Value.Applied; applied != nil {
		release, _ := v.Releases.Get(applied.Release)
		names = release.Value.Names()
	}
	for key := range v.Services.Below(op.Stack + "/") {
		names = append(names, path.Base(key))
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if op.Service != "" && !slices.Contains(names, op.Service) {
		return nil, api.NotFoundf("service", op.Service, names)
	}
	return names, nil
}

// checkEditable refuses to add or remove one service of an unreadable hold, because the others are unknown.
func checkEditable(op api.Operation, hold state.Hold) error {
	if op.Service == "" || hold.Reason.ID != catalog.RecordUnreadable {
		return nil
	}
	return api.Conflictf("%s is %s; stop or start the whole stack first", op.Stack, hold.Reason.Message)
}

func stop(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	v := r.Leader.View()
	if host := converge.FindHost(v, r.Stack, r.Service); host != nil {
		return stopJoined(ctx, r, host)
	}
	if _, err := servicesOf(v, r.Operation); err != nil && (!r.Force || r.Service != "") {
		return api.Result{}, err
	}
	e, exists := state.Holds.Get(v, HoldName(r.Stack))
	hold := e.Value
	if err := checkEditable(r.Operation, hold); err != nil {
		return api.Result{}, err
	}
	if r.Service == "" {
		hold.Targets = nil
	} else if !exists || !hold.Covers(r.Service) {
		hold.Targets = append(hold.Targets, state.HoldTarget{Service: r.Service})
	}
	if isUncommitted := !v.Stacks.Has(r.Stack); isUncommitted && r.Reason == "" {
		r.Reason = state.NotAdopted
	}
	why := ""
	if r.Reason != "" {
		why = " (" + r.Reason + ")"
	}
	hold.Reason = state.Reason{ID: api.ReasonStopped, Message: "stopped by " + r.Actor + why}
	hold.Purpose = map[string]string{state.NotAdopted: state.PurposeAdoption, state.Ejecting: state.PurposeEjection}[r.Reason]
	message := "stopped " + path.Join(r.Stack, r.Service) + why
	return r.Commit(ctx, message, state.Holds.Put(HoldName(r.Stack), e.Version, hold))
}

func start(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	v, name, target := r.Leader.View(), HoldName(r.Stack), path.Join(r.Stack, r.Service)
	e, exists := state.Holds.Get(v, name)
	if err := checkEditable(r.Operation, e.Value); err != nil {
		return api.Result{}, err
	}
	changes := slices.Concat(
		startJoined(v, r.Stack, r.Service), releaseDockerHolds(v, r.Stack, r.Service), endLocalStops(v, r.Stack, r.Service))
	if r.Service == "" {
		for other, hold := range state.Holds.Below(v, r.Stack+"/") {
			// An owner that still needs an unreadable hold rewrites it, so nothing else would release this one.
			isOrphan := hold.Value.Reason.ID == catalog.RecordUnreadable && !strings.HasPrefix(other, DockerHoldPrefix(r.Stack))
			if isOrphan && other != name && !r.Force && volumes.Operations.HasUnreadable(v) {
				return api.Result{}, api.Conflictf("%s may be stopped for a volume operation whose record cannot be read, "+
					"so its data may be half restored; upgrade all nodes to the same version, or check the data and run "+
					"`gitopsctl start %[1]s --force`", r.Stack)
			}
			if other == name || isOrphan {
				changes = append(changes, state.Holds.Delete(other, hold.Version))
			}
		}
	}
	mustSplitHold := exists && r.Service != "" && e.Value.Covers(r.Service) && converge.FindHost(v, r.Stack, r.Service) == nil
	if len(changes) > 0 && !mustSplitHold {
		return commitStart(ctx, r, changes...)
	}
	if host := converge.FindHost(v, r.Stack, r.Service); host != nil {
		if exists && e.Value.Covers(host.Name) {
			return api.Result{}, api.Conflictf("%s runs in the tasks of %s, which is stopped; run `gitopsctl start %s/%s`",
				target, host.Name, r.Stack, host.Name)
		}
		return commitStart(ctx, r)
	}
	services, err := servicesOf(v, r.Operation)
	if err != nil {
		return api.Result{}, err
	}
	if !exists || !e.Value.Covers(r.Service) {
		return commitStart(ctx, r)
	}
	rest := state.Hold{Reason: e.Value.Reason, Purpose: e.Value.Purpose}
	for _, service := range services {
		if service != r.Service && e.Value.Covers(service) {
			rest.Targets = append(rest.Targets, state.HoldTarget{Service: service})
		}
	}
	if len(rest.Targets) == 0 {
		return commitStart(ctx, r, append(changes, state.Holds.Delete(name, e.Version))...)
	}
	return commitStart(ctx, r, append(changes, state.Holds.Put(name, e.Version, rest))...)
}

// commitStart commits the changes of a start, if it has any, and reports what keeps its target stopped nevertheless.
func commitStart(ctx context.Context, r feature.Request, changes ...state.Change) (api.Result, error) {
	v, target := r.Leader.View(), path.Join(r.Stack, r.Service)
	after, err := control.ViewWith(v, changes)
	if err != nil {
		return api.Result{}, err
	}
	held := describeHeld(after, r.Stack, r.Service)
	switch {
	case len(changes) == 0:
		return api.Result{Index: v.Index, Message: cmp.Or(held, target+" is not stopped")}, nil
	case held != "":
		return r.Commit(ctx, "ended the stop of "+target+", but "+held, changes...)
	}
	return r.Commit(ctx, "started "+target, changes...)
}

// describeHeld names what keeps a service stopped, or any service of the stack if service is empty. Otherwise it returns "".
func describeHeld(v *state.View, stack, service string) string {
	if host := converge.FindHost(v, stack, service); host != nil {
		service = host.Name
	}
	for key := range v.Services.Below(stack + "/") {
		name := path.Base(key)
		if service != "" && service != name {
			continue
		}
		if holds := deployment.HoldsOn(v, stack, name); len(holds) > 0 {
			return key + " is still held: " + holds[0].Reason.Message
		}
		if job := migration.UndoneJobOf(v, stack, name); job != "" {
			return key + " waits until the job " + job + " has run on the restored data"
		}
		if rival, target := volumes.FindRival(v, stack, name); rival != nil {
			return key + " cannot start on " + v.NodeName(rival.Node) + ": " + volumes.ExplainRival(rival, target).Message
		}
	}
	return ""
}

// endLocalStops returns the changes that have nodes remove their own stops of a service, or of all if service is empty.
func endLocalStops(v *state.View, stack, service string) (changes []state.Change) {
	for node := range v.Nodes.All() {
		records := state.LocalStops.OnNode(node)
		for key, e := range records.Below(v, stack+"/") {
			if !e.Value.IsEnded && (service == "" || key == state.ServiceKey(stack, service)) {
				e.Value.IsEnded = true
				changes = append(changes, records.Put(key, e.Version, e.Value))
			}
		}
	}
	return changes
}

// runHoldCleanup deletes the hold of a stack when the stack is removed. That of an ejected one stays, because
// Docker still has its data.
func runHoldCleanup(ctx context.Context, leader control.Leader) error {
	index := leader.View().Index
	return periodic.Follow(ctx, leader, func(v *state.View, _ uint64) error {
		changed, _ := v.Since(index, "stacks")
		var items []state.Item
		for _, stack := range changed {
			if e, held := state.Holds.Get(v, HoldName(stack)); held && v.Stacks.Ref(stack) == nil && !e.Value.IsEjected {
				items = append(items, state.Item{state.Holds.Delete(HoldName(stack), e.Version)})
			}
			for name, e := range converge.JoinedRequests.Below(v, stack+"/") {
				if v.Stacks.Ref(stack) == nil {
					items = append(items, state.Item{converge.JoinedRequests.Delete(name, e.Version)})
				}
			}
		}
		index = v.Index
		return control.ProposeAll(ctx, leader, "leader", items)
	})
}
