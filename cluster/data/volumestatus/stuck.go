package volumestatus

import (
	"cmp"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file raises the alarm for an operation that keeps services stopped, or has left old data behind.

// findBlockage says why an operation that holds services does not advance, or returns "".
func findBlockage(v *state.View, op *volumes.Operation, now time.Time) string {
	advanced := op.Since
	cause := ""
	for _, node := range op.PendingNodes(v) {
		e, _ := volumes.OperationReports.OnNode(node).Get(v, op.ID)
		switch r := e.Value; {
		case r.Phase != op.Phase:
		case r.Error != "":
			return "on " + volumes.NodeName(v, node) + ": " + r.Error
		case r.Waiting != "":
			cause = r.Waiting
		case e.At.After(advanced):
			advanced = e.At
		}
	}
	limit := workflow.StuckTime
	if op.Phase == volumes.Stopping || op.Phase == volumes.Aborting {
		var grace time.Duration
		for _, t := range workflow.RunningTasks(v, op) {
			grace = max(grace, v.ServiceSpec(t.Spec).StopGrace.Std())
			cause = t.ID + " has not stopped"
		}
		limit += grace
	}
	if op.Phase == volumes.Loading && cause == "" {
		if cause = findFailingLoader(v, op); cause == "" {
			limit = workflow.QuietLoadTime
		}
	}
	if now.Sub(advanced) < limit {
		return ""
	}
	return cmp.Or(cause, "it makes no progress in the phase "+string(op.Phase))
}

// findFailingLoader describes a task that is to load a dump and has failed, or returns "".
func findFailingLoader(v *state.View, op *volumes.Operation) string {
	loading := workflow.LoadingServices(v, op)
	for id, e := range v.Tasks.Below(op.Stack + "/") {
		r, _ := v.Reports.Get(id)
		hasFailed := r.Value.Failures > 0 || r.Value.Retry
		if loading[e.Value.Key()] && e.Value.Desired == state.DesiredRun && hasFailed && !r.Value.Ready() {
			return id + " does not start"
		}
	}
	return ""
}

// StuckNotices reports the operations that keep services stopped and do not advance.
func StuckNotices(v *state.View, now plan.Now) (notices []api.Notice) {
	for id, e := range volumes.Operations.All(v) {
		op := &e.Value
		if !op.IsHolding() || len(op.StrandedOn(v)) > 0 {
			continue
		}
		cause := findBlockage(v, op, now.Log)
		if cause == "" {
			continue
		}
		message := fmt.Sprintf("the %s keeps services stopped: %s", op.Summary(v), cause)
		action := "run `gitopsctl volume cancel " + id + "` to start them on the data that they had"
		if op.IsUndoing() {
			message = fmt.Sprintf("the %s failed, and services stay stopped until the previous data is back: %s", op.Summary(v), cause)
			action = "fix that, and it continues by itself; or run `gitopsctl volume cancel " + id +
				" --force` to start them on the files as they are, which may be half restored"
		}
		notices = append(notices, api.Notice{
			Stack: op.Stack, Reason: state.Reason{ID: catalog.VolumeHolding, Message: message},
			Severity: api.SeverityCritical, Action: action,
		})
	}
	return notices
}

func retiredNotices(v *state.View) (notices []api.Notice) {
	for id, e := range volumes.Operations.All(v) {
		op := &e.Value
		if !op.Retired || !op.OldData || op.Phase != volumes.Done || !v.Nodes.Has(op.LostNode()) {
			continue
		}
		n := api.Notice{Action: "copy what you need from there, then run `gitopsctl volume discard " + id + "`"}
		n.Reason = state.Reason{ID: catalog.VolumeOldData, Message: fmt.Sprintf("%s is back with the writes to %s that restore %s "+
			"gave up; they are in .gitopsd/%[3]s-*/old next to its volumes", volumes.NodeName(v, op.LostNode()), op.Lost[0].Name, id)}
		if op.Warning != "" {
			n.Message += " (" + op.Warning + ")"
		}
		if v.Stacks.Ref(op.Stack) != nil { // old data outlives its stack
			n.Stack = op.Stack
		}
		notices = append(notices, n)
	}
	return notices
}

func strandedNotices(v *state.View) (notices []api.Notice) {
	for _, e := range volumes.Operations.All(v) {
		op := &e.Value
		for _, node := range op.StrandedOn(v) {
			message := fmt.Sprintf("the %s failed, and the services that use the data stay stopped until %s "+
				"has put the previous data back", op.Summary(v), volumes.NodeName(v, node))
			notices = append(notices, api.Notice{
				Stack: op.Stack, Reason: state.Reason{ID: catalog.VolumeRestoreStranded, Message: message},
				Severity: api.SeverityCritical,
				Action: fmt.Sprintf("bring %s back, run `gitopsctl failover` if there is a standby copy, or run "+
					"`gitopsctl volume restore %s --node-lost`", volumes.NodeName(v, node), op.Stack),
			})
		}
	}
	return notices
}
