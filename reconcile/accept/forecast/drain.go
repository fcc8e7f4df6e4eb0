package forecast

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file predicts what users lose when tasks leave a node.

// ReasonPortMoves warns that a node will stop serving a published port.
const ReasonPortMoves = "port.moves"

// DrainImpact describes, in full sentences, the services that draining a node stops and the ports
// that the node stops serving. The view may be from before or after the node was marked as drained.
func DrainImpact(v *state.View, node string, now plan.Now, simulate Simulator) []string {
	e, known := v.Nodes.Get(node)
	e.Value.Availability = state.Drained
	fork := state.Fork(v)
	if !known || plan.ApplyToFork(fork, now, state.Item{state.Set(node, e.Value)}) != nil {
		return nil
	}
	d := simulate(fork.View(), now, nil)
	cache := nodes.NewCache(v)
	var out []string
	add := func(format string, args ...any) {
		if sentence := fmt.Sprintf(format, args...); !slices.Contains(out, sentence) {
			out = append(out, sentence)
		}
	}
	for id, task := range v.Tasks.All() {
		t := task.Value
		if r, _ := v.Reports.Get(id); t.Node != node || t.Desired == state.DesiredStop || r.Value.HasFinished() {
			continue
		}
		spec := v.FindSpec(t.Spec)
		if spec == nil || spec.Schedule != nil { // a scheduled run finishes where it is
			continue
		}
		fate := "will be STOPPED"
		if spec.Disruption != (manifest.Disruption{}) {
			fate += " as far as its disruption budget allows"
		}
		user := machine.NewService(v, cache, data.User{Stack: t.Stack, Declarations: data.StackOfTask(v, &t), Spec: spec})
		switch {
		case spec.IsGlobal():
			add("%s is global, and its task on %s will be stopped.", t.Key(), v.NodeName(node))
		case volumes.SwitchTarget(v, t) != "":
			add("%s will restart on its standby copy on %s and lose no writes; if that fails, it stays stopped.", t.Key(),
				v.NodeName(volumes.SwitchTarget(v, t)))
		case d.HomeOf(t, spec) != nil:
			add("%s has a local volume and %s.", t.Key(), fate)
			if hint := volumes.RelocationHint(v, t.Stack, spec, node, t.Slot); hint != "" {
				add("To start %s on another node, %s.", t.Key(), hint)
			}
		case user.Pin() == node:
			add("%s uses %s on this node and %s.", t.Key(), user.What(), fate)
		case slices.Contains(d.Places[t.Key()], plan.Placement{Slot: t.Slot}):
			add("%s fits on no other node and %s.", t.Key(), fate)
		case len(user.Paths) > 0:
			add("%s moves only to a node that has the files of %s, and otherwise %s.", t.Key(), state.ListSome(user.PathNames()), fate)
		}
		if ports := nodeLocalPorts(v, t.Key(), spec, node); ports != "" {
			add("%s will stop serving %s of %s.", v.NodeName(node), ports, t.Key())
		}
	}
	return out
}

// nodeLocalPorts lists the published ports that answer on a node only while it runs the service.
func nodeLocalPorts(v *state.View, key string, spec *manifest.Service, node string) string {
	svc, _ := v.Services.Get(key)
	var out []string
	for _, p := range endpoints.Ports(&svc.Value, spec) {
		anyAddress := p.HostIP == "" || p.HostIP == "0.0.0.0" || p.HostIP == "::"
		if svc.Value.Balanced && p.Mode != manifest.PortModeHost && anyAddress && !v.IsSecondaryFor(node, spec) {
			continue
		}
		out = append(out, fmt.Sprintf("%d/%s", p.Published, p.Proto()))
	}
	return state.ListSome(out)
}

// portWarnings warns about each node on which a dry run leaves a service without a task.
func (d *DryRun) portWarnings(v *state.View, key string) []state.Reason {
	keeps := map[string]bool{}
	for _, p := range d.Places[key] {
		keeps[p.Node] = true
	}
	for id, t := range v.TasksOf(key) {
		if t.Value.Desired != state.DesiredStop && !d.Gone[id] {
			keeps[t.Value.Node] = true
		}
	}
	var out []state.Reason
	for id, t := range v.TasksOf(key) {
		spec := v.FindSpec(t.Value.Spec)
		if spec == nil || !d.Gone[id] || keeps[t.Value.Node] {
			continue
		}
		if ports := nodeLocalPorts(v, key, spec, t.Value.Node); ports != "" {
			why := plan.Reasonf(ReasonPortMoves, "%s will stop serving %s", v.NodeName(t.Value.Node), ports)
			if !slices.Contains(out, why) {
				out = append(out, why)
			}
		}
	}
	return out
}
