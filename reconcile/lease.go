package reconcile

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file ensures that an exclusive slot never runs two tasks at once.
//
// Nodes request leases from the leader. After confirming its leadership with a quorum, the leader
// grants them to nodes that replicate the log and are not gone ([Leasable]). A lease lasts
// [LeaseTime] from the request; then the node's keeper kills the task. A task on a lost node is
// replaced only after its last possible lease has expired. Updates and drains wait for the node to
// report the task gone.

const (
	// LeaseTime is how long an exclusive task may run after its last granted request, on the node's
	// boot time clock.
	LeaseTime = 10 * time.Second
	// killTime is how long the keeper may take to kill a task. leaseSlack covers clock drift and
	// the age of the leader's quorum confirmation, which is less than the election timeout.
	killTime   = time.Second
	leaseSlack = 2 * time.Second
)

// leaseExpiry returns the log time by which a task on a lost node has certainly stopped, or zero if
// there is nothing to wait for. It counts from when the node was marked gone or this leader was
// elected, whichever is later.
func (d *decision) leaseExpiry(t state.Task) time.Time {
	e, _ := d.v.Nodes.Get(t.Node)
	spec, known := d.spec(t.Spec)
	nodeWorks := e.Value.Gone == nil && e.Value.Stuck == ""
	if !known || !spec.Exclusive || t.Desired == state.DesiredReady || nodeWorks {
		return time.Time{}
	}
	last := e.At
	if e.Value.Gone != nil {
		last = e.Value.Gone.Since
	} else if r, _ := d.v.Reports.Get(t.ID); !isCutOff(d.v, t.Node) && r.Value.Phase != "" {
		if told, _ := d.v.Tasks.Get(t.ID); told.At.After(last) {
			last = told.At // a stuck but reachable node had leases until the task was told to stop
		}
	}
	if d.now.Led.After(last) {
		last = d.now.Led
	}
	end := last.Add(LeaseTime + killTime + leaseSlack)
	if !d.now.Log.Before(end) {
		return time.Time{}
	}
	return end
}

// isExclusive reports whether tasks of a spec need leases.
func (d *decision) isExclusive(hash string) bool {
	spec, known := d.spec(hash)
	return known && spec.Exclusive
}

// Leased returns the sorted tasks that a node needs leases for. Stopping tasks are included, so
// that they get their grace period.
func Leased(v *state.View, node string) []string {
	d := decision{v: v}
	var out []string
	for id, t := range v.Tasks.All() {
		if t.Value.Node != node || t.Value.Desired == state.DesiredReady || !d.isExclusive(t.Value.Spec) {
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
	nodeUnusable := !here || n.Value.Gone != nil || isCutOff(v, node) || isTaskUnacknowledged(v, t.Value, r.Value)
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

// checkLeasesExpired returns an error while exclusive tasks may still run on a node.
func checkLeasesExpired(v *state.View, id string, now Now) error {
	d := newDecision(v, now)
	e, _ := v.Nodes.Get(id)
	for task, t := range v.Tasks.All() {
		r, _ := v.Reports.Get(task)
		notRunning := t.Value.Desired == state.DesiredReady || r.Value.HasEnded()
		if t.Value.Node != id || notRunning || !d.isExclusive(t.Value.Spec) {
			continue
		}
		if e.Value.Gone == nil {
			return fmt.Errorf("exclusive task %s may be running on %s: run `gitopsctl node drain %s` first; "+
				"if the machine does not respond, power it off and remove it once it is listed as gone",
				task, v.NodeName(id), v.NodeName(id))
		}
		if end := d.leaseExpiry(t.Value); !end.IsZero() {
			return fmt.Errorf("exclusive task %s may run on %s until its lease expires: try again in %s",
				task, v.NodeName(id), end.Sub(now.Log).Round(time.Second))
		}
	}
	return nil
}
