// Package lease ensures that an exclusive slot never runs two tasks at once.
//
// Nodes request leases from the leader. After confirming its leadership with a quorum, the leader
// grants them to nodes that replicate the log and are not gone ([Leasable]). A lease lasts
// [LeaseTime] from the request; then the node's keeper kills the task. A task on a lost node is
// replaced only after its last possible lease has expired. Updates and drains wait for the node to
// report the task gone.
package lease

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// LeaseTime is how long an exclusive task may run after its last granted request, on the node's
	// boot time clock.
	LeaseTime = 10 * time.Second
	// KillTime is how long the keeper may take to kill a task. leaseSlack covers clock drift and
	// the age of the leader's quorum confirmation, which is less than the election timeout.
	KillTime   = time.Second
	leaseSlack = 2 * time.Second
)

// IsExclusive reports whether tasks of a spec need leases.
func IsExclusive(v *state.View, hash string) bool {
	spec := v.FindSpec(hash)
	return spec != nil && spec.Exclusive
}

// Leased returns the sorted tasks that a node needs leases for. Stopping tasks are included, so
// that they get their grace period.
func Leased(v *state.View, node string) []string {
	var out []string
	for id, t := range v.Tasks.All() {
		if t.Value.Node != node || t.Value.Desired == state.DesiredReady || !IsExclusive(v, t.Value.Spec) {
			continue
		}
		if r, _ := v.Reports.Get(id); r.Value.Phase != state.PhaseGone {
			out = append(out, id)
		}
	}
	return out
}

// Leasable reports whether a node may get a lease for a task. The task must be assigned there and
// not superseded in its slot. The node must be reachable and replicate the log; otherwise it might
// be talking to a former leader.
func Leasable(v *state.View, node, task string) bool {
	t, known := v.Tasks.Get(task)
	r, _ := v.Reports.Get(task)
	n, here := v.Nodes.Get(node)
	nodeUnusable := !here || n.Value.Gone != nil || nodes.IsCutOff(v, node) || nodes.IsTaskUnacknowledged(v, t.Value, r.Value)
	notAssigned := t.Value.Node != node || t.Value.Desired == state.DesiredReady
	if !known || nodeUnusable || notAssigned || t.Value.StopWhy.ID == ReasonFenced {
		return false
	}
	for id, other := range v.TasksIn(state.SlotKey(t.Value.Key(), t.Value.Slot)) {
		supersedes := t.Value.Desired == state.DesiredStop || other.Value.Gen > t.Value.Gen
		if id != task && other.Value.Desired == state.DesiredRun && supersedes {
			return false
		}
	}
	return true
}

// CheckExpired returns an error while exclusive tasks may still run on a node.
func CheckExpired(v *state.View, id string, now plan.Now) error {
	e, _ := v.Nodes.Get(id)
	for task, t := range v.Tasks.All() {
		notRunning := t.Value.Desired == state.DesiredReady || lookup.Report(v, task).HasEnded()
		if t.Value.Node != id || notRunning || !IsExclusive(v, t.Value.Spec) {
			continue
		}
		if e.Value.Gone == nil {
			return fmt.Errorf("exclusive task %s may be running on %s: run `gitopsctl node drain %s` first; "+
				"if the machine does not respond, power it off and remove it once it is listed as gone",
				task, v.NodeName(id), v.NodeName(id))
		}
		if end := Expiry(v, t.Value, now); !end.IsZero() {
			return fmt.Errorf("exclusive task %s may run on %s until its lease expires: try again in %s",
				task, v.NodeName(id), end.Sub(now.Log).Round(time.Second))
		}
	}
	return nil
}

// Expiry returns the log time by which a task on a lost node has certainly stopped, or zero if
// there is nothing to wait for. It counts from when the node was marked gone or this leader was
// elected, whichever is later.
func Expiry(v *state.View, t state.Task, now plan.Now) time.Time {
	e, _ := v.Nodes.Get(t.Node)
	nodeWorks := e.Value.Gone == nil && e.Value.Stuck == ""
	if !IsExclusive(v, t.Spec) || t.Desired == state.DesiredReady || nodeWorks {
		return time.Time{}
	}
	last := e.At
	if e.Value.Gone != nil {
		last = e.Value.Gone.Since
	} else if r, _ := v.Reports.Get(t.ID); !nodes.IsCutOff(v, t.Node) && r.Value.Phase != "" {
		if told, _ := v.Tasks.Get(t.ID); told.At.After(last) {
			last = told.At // a stuck but reachable node had leases until the task was told to stop
		}
	}
	if now.Led.After(last) {
		last = now.Led
	}
	end := last.Add(LeaseTime + KillTime + leaseSlack)
	if !now.Log.Before(end) {
		return time.Time{}
	}
	return end
}

// ReasonFenced is why a task stops after its data has failed over. Such a task gets no lease, not even for its grace
// period, because its node may still believe that it should run.
const ReasonFenced = "task.fenced"

// HasStopped reports whether a task has certainly stopped: its node has said so or was removed, or its last lease has
// expired. If it is only a matter of time, at is the log time at which to ask again.
func HasStopped(v *state.View, t state.Task, now plan.Now) (stopped bool, at time.Time) {
	r, _ := v.Reports.Get(t.ID)
	switch {
	case v.Nodes.Ref(t.Node) == nil, r.Value.Phase == state.PhaseGone, rollout.IsFinishedRun(v, t, r.Value):
		return true, at
	case !IsExclusive(v, t.Spec), !nodes.IsLost(v, t.Node) && !nodes.IsTaskUnacknowledged(v, t, r.Value):
		return false, at
	}
	at = Expiry(v, t, now)
	return at.IsZero(), at
}
