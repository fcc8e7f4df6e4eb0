package operate

import (
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the rules for the one-off task of `gitopsctl run`.

// oneOffStartLimit is how long a one-off task may take to start.
const oneOffStartLimit = 10 * time.Minute

// OneOffSpec returns a service's main container with its variables, networks and data, but without anything that
// attracts traffic, checks it or restarts it.
func OneOffSpec(of *manifest.Service) *manifest.Service {
	c := *of.Main()
	c.Health = &manifest.Health{Disabled: true}
	c.Probe, c.Readiness, c.Startup = nil, nil, nil
	c.PostStart, c.PreStop, c.DependsOn = nil, nil, nil
	c.PIDFrom, c.IPCFrom, c.SharesIPC = manifest.ContainerRef{}, manifest.ContainerRef{}, false
	c.ReloadSignal, c.StopDelay = "", 0
	c.ContainerName, c.Labels, c.Restart = "", nil, nil
	c.Logging = manifest.Logging{}
	c.TTY, c.StdinOpen = false, false
	spec := &manifest.Service{
		Name: of.Name, Replicas: 1, Kind: of.Kind, Containers: []manifest.Container{c},
		NetworkMode: of.NetworkMode, Allow: of.Allow, Hostname: of.Hostname, Domainname: of.Domainname, DNS: of.DNS,
		ExtraHosts: of.ExtraHosts, Sysctls: of.Sysctls, PID: of.PID, IPC: of.IPC, UserNS: of.UserNS, FSGroup: of.FSGroup,
		Restart: manifest.RestartPolicy{Condition: manifest.RestartNever}, Update: of.Update, StopGrace: of.StopGrace,
		Node: of.Node, ClusterWide: of.ClusterWide, Project: of.Project,
		Placement: manifest.Placement{Constraints: of.Placement.Constraints},
		Stateful:  of.Stateful, ShareData: true, IgnoresAnswers: true, Sensitive: of.Sensitive,
	}
	for _, at := range of.Networks {
		spec.Networks = append(spec.Networks, manifest.Attachment{Network: at.Network, Interface: at.Interface})
	}
	return spec
}

func holdNameOf(t *state.Task) string { return state.HoldName(t.Stack, "run:"+path.Base(t.ID)) }

// HoldForOneOff returns the change that keeps a stopped service stopped until a one-off task ends. That task may then
// run the service's own program. It returns nil if the service is not stopped, or another task has such a hold.
func HoldForOneOff(v *state.View, t *state.Task) state.Item {
	holds := deployment.HoldsOn(v, t.Stack, t.Service)
	isTaken := slices.ContainsFunc(holds, func(h state.Hold) bool { return h.Reason.ID == catalog.TaskOneOff })
	if len(holds) == 0 || isTaken || hasLiveTask(v, t.Key()) {
		return nil
	}
	return state.Item{state.Holds.Set(holdNameOf(t), state.Hold{
		Reason:  plan.Reasonf(catalog.TaskOneOff, "stopped until the command in %s ends", t.ID),
		Targets: []state.HoldTarget{{Service: t.Service}},
	})}
}

func hasLiveTask(v *state.View, key string) bool {
	return slices.ContainsFunc(deployment.TasksOf(v, key), func(t rollout.Task) bool { return !t.Report.HasEnded() })
}

// EndOneOffs returns the changes that stop and delete the one-off tasks that are over, and whether any exists. The task
// with the ID ended is over in any case. A lost node removes its container when it returns.
func EndOneOffs(v *state.View, ended string, now time.Time) (items []state.Item, exists bool) {
	for id, e := range v.Tasks.All() {
		t := e.Value
		if !converge.IsOneOff(&t) {
			continue
		}
		exists = true
		report, _ := v.Reports.Get(id)
		node, isMember := v.Nodes.Get(t.Node)
		stack, isDeployed := v.Stacks.Get(t.Stack)
		isOverdue := !converge.HasBegun(report.Value) && now.After(t.Made.Add(oneOffStartLimit))
		isOver := id == ended || report.Value.HasFinished() || isOverdue || !isDeployed || stack.Value.Removing
		switch {
		case report.Value.Phase == state.PhaseGone || !isMember || node.Value.Gone != nil:
			items = append(items, plan.DeleteTask(v, id, e.Version))
		case isOver && t.Desired != state.DesiredStop:
			t.Desired = state.DesiredStop
			t.StopWhy = plan.Reasonf(catalog.TaskOneOff, "its command has ended")
			items = append(items, state.Item{state.Put(id, e.Version, t)})
		}
	}
	for name, e := range state.Holds.All(v) { // a restore or the removal of a node also deletes tasks
		stack, task, _ := strings.Cut(name, "/run:")
		if e.Value.Reason.ID == catalog.TaskOneOff && !v.Tasks.Has(stack+"/"+task) {
			items = append(items, state.Item{state.Holds.Delete(name, e.Version)})
		}
	}
	return items, exists
}
