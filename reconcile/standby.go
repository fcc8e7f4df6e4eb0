package reconcile

import (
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

// ReasonJobUndone is given for a job whose writes a failover may have given up.
const ReasonJobUndone = "job.undone"

// StandbyCover says what a standby copy can do for the tasks that use its original.
type StandbyCover struct {
	Targets []state.HoldTarget `json:"targets"`
	// SwitchTo is the node to which a drain switches the tasks over. While it is set, a drain does not stop them.
	SwitchTo      string `json:"switchTo,omitempty"`
	IsFailingOver bool   `json:"isFailingOver,omitempty"`
	UndoesRestore bool   `json:"undoesRestore,omitempty"`
}

// coverOf returns the cover of a slot on a node, which is empty if there is none.
func coverOf(v *state.View, stack, service, node string, slot int) StandbyCover {
	for _, e := range StandbyCovers.Below(v, stack+"/") {
		targets := state.Hold{Targets: e.Value.Targets}
		if len(targets.Targets) > 0 && targets.Stops(state.Task{Service: service, Node: node, Slot: slot}) {
			return e.Value
		}
	}
	return StandbyCover{}
}

// switchTarget returns the node to which a drain switches a task over, or "".
func switchTarget(v *state.View, t state.Task) string {
	return coverOf(v, t.Stack, t.Service, t.Node, t.Slot).SwitchTo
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

// addUndoneStatus shows a job as Degraded while a failover may have undone its last run.
func addUndoneStatus(v *state.View, st *ServiceStatus) {
	if v.Records.Len() == 0 {
		return
	}
	key := state.ServiceKey(st.Stack, st.Name)
	if e, ok := UndoneJobs.Get(v, key); ok && e.Value.IsLatestRun(v, key) && st.Health == Healthy {
		st.worsen(Degraded)
		st.Reason = e.Value.Reason
	}
}
