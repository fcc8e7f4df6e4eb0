package volumes

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reads what the planner of standby copies publishes for drains and for the status. It needs format 7.

const (
	// StandbyCovers are named "stack/ID", for each stack that uses the data of a standby.
	StandbyCovers state.Records[StandbyCover] = "standby-cover"
	// UndoneJobs are named by service key.
	UndoneJobs state.Records[UndoneJob] = "undone-job"
)

func init() { state.Declare(StandbyCovers, UndoneJobs) }

// StandbyCover says what a standby copy can do for the tasks that use its original.
type StandbyCover struct {
	Targets []state.HoldTarget `json:"targets"`
	// SwitchTo is the node to which a drain switches the tasks over. While it is set, a drain does not stop them.
	SwitchTo      string `json:"switchTo,omitempty"`
	IsFailingOver bool   `json:"isFailingOver,omitempty"`
	UndoesRestore bool   `json:"undoesRestore,omitempty"`
}

// CoverOf returns the cover of a slot on a node, which is empty if there is none.
func CoverOf(v *state.View, stack, service, node string, slot int) StandbyCover {
	for _, e := range StandbyCovers.Below(v, stack+"/") {
		targets := state.Hold{Targets: e.Value.Targets}
		if len(targets.Targets) > 0 && targets.Stops(state.Task{Service: service, Node: node, Slot: slot}) {
			return e.Value
		}
	}
	return StandbyCover{}
}

// SwitchTarget returns the node to which a drain switches a task over, or "".
func SwitchTarget(v *state.View, t state.Task) string {
	return CoverOf(v, t.Stack, t.Service, t.Node, t.Slot).SwitchTo
}

// UndoneJob identifies the run of a job whose writes may be lost.
type UndoneJob struct {
	Spec    string       `json:"spec"`
	Restart uint64       `json:"restart,omitempty"`
	Reason  state.Reason `json:"reason"`
}

// IsLatestRun reports whether the job has not been asked to run since.
func (u UndoneJob) IsLatestRun(v *state.View, key string) bool {
	e := v.Services.Ref(key)
	return e != nil && e.Value.Restart == u.Restart && (e.Value.Target == u.Spec || e.Value.Instead == u.Spec)
}

// HasFewServers reports whether the cluster has fewer than three servers, and so a single voter.
func HasFewServers(v *state.View) bool {
	servers := 0
	for _, e := range v.Nodes.All() {
		if e.Value.Role != state.RoleWorker {
			servers++
		}
	}
	return servers < 3
}

// CheckStandbyServers returns what the standby of a service cannot do in this cluster, or the zero Reason.
func CheckStandbyServers(v *state.View, service string) state.Reason {
	if !HasFewServers(v) {
		return state.Reason{}
	}
	return plan.Reasonf(catalog.StandbyFewServers, "%s has a standby, but with fewer than 3 servers the leader is the only voter: "+
		"if it is lost, %[1]s is killed on any node, and neither restarts nor fails over until it returns or you run "+
		"`gitopsd recover` on another server", service).Advise("join servers until there are 3")
}
