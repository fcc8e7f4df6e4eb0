package reconcile

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file holds the leases of exclusive tasks: never two of a slot run at once.
//
// A node asks the leader for the leases of its tasks. The leader, when a majority said that it leads still, gives them to nodes that the log reaches, and does not say to
// be gone ([Leasable]); a lease lasts [LeaseTime] from when the node asked, and then the node's keeper kills the task. So a task of a node that is gone is surely dead some time
// after the last moment at which a lease could be given (leaseEnds), and not before that another one takes its place. All else that ends a task, as an update or a drain,
// waits until the node says that the task is gone.

const (
	// LeaseTime is how long an exclusive task may run after its node asked for its lease the last time that the answer was yes, by the boot time clock of the node.
	LeaseTime = 10 * time.Second
	// killTime is what the keeper may need to kill a task whose lease is over. leaseSlack is what the clocks of two machines may differ by meanwhile, and how old the word of
	// a majority may be that a leader goes by: less than the time without a heartbeat after which servers vote for another one.
	killTime   = time.Second
	leaseSlack = 2 * time.Second
)

// leaseEnds is when a task on a node that is gone surely does not run any more, in log time; zero = there is nothing to wait for. The last moment at which the lease could
// be given is when this leader began to say that the node is gone, or, where one before it did that, the end of that one's time.
func (d *decision) leaseEnds(t state.Task) time.Time {
	e, _ := d.v.Nodes.Get(t.Node)
	spec, known := d.spec(t.Spec)
	if !known || !spec.Exclusive || t.Desired == state.DesiredReady || e.Value.Gone == nil && e.Value.Stuck == "" {
		return time.Time{}
	}
	last := e.At
	if e.Value.Gone != nil {
		last = e.Value.Gone.Since
	} else if r, _ := d.v.Reports.Get(t.ID); !cutOff(d.v, t.Node) && r.Value.Phase != "" {
		if told, _ := d.v.Tasks.Get(t.ID); told.At.After(last) {
			last = told.At // a node that has trouble, and is heard, had leases for what it ran until that was told to stop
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

// exclusive says whether tasks of a spec run by leases.
func (d *decision) exclusive(hash string) bool {
	spec, known := d.spec(hash)
	return known && spec.Exclusive
}

// Leased lists the tasks that a node needs leases for, sorted: the exclusive ones that are told to run, and those that are told to stop and are not gone, so that they have
// the time to stop that they were given.
func Leased(v *state.View, node string) []string {
	d := decision{v: v}
	var out []string
	for id, t := range v.Tasks.All() {
		if t.Value.Node != node || t.Value.Desired == state.DesiredReady || !d.exclusive(t.Value.Spec) {
			continue
		}
		if r, _ := v.Reports.Get(id); r.Value.Phase != state.PhaseGone {
			out = append(out, id)
		}
	}
	return out
}

// Leasable says whether a task may run on a node: it is there and told to run, or to stop while no other task of its slot is told to run, and the node is not gone, and
// gets the log: one that does not may hear of no leader to ask, or ask one that led before.
func Leasable(v *state.View, node, task string) bool {
	t, known := v.Tasks.Get(task)
	r, _ := v.Reports.Get(task)
	n, here := v.Nodes.Get(node)
	if !known || !here || n.Value.Gone != nil || cutOff(v, node) || deaf(v, t.Value, r.Value) || t.Value.Node != node || t.Value.Desired == state.DesiredReady {
		return false
	}
	for id, other := range v.TasksIn(state.SlotKey(t.Value.Key(), t.Value.Slot)) {
		if id != task && other.Value.Desired == state.DesiredRun && (t.Value.Desired == state.DesiredStop || other.Value.Gen > t.Value.Gen) {
			return false
		}
	}
	return true
}

// leased says why a node with exclusive tasks may not be forgotten yet: they may run, and who replaces them would not know.
func leased(v *state.View, id string, now Now) error {
	d := newDecision(v, now)
	e, _ := v.Nodes.Get(id)
	for task, t := range v.Tasks.All() {
		r, _ := v.Reports.Get(task)
		if t.Value.Node != id || t.Value.Desired == state.DesiredReady || over(r.Value) || r.Value.Phase == state.PhaseGone || !d.exclusive(t.Value.Spec) {
			continue
		}
		if e.Value.Gone == nil {
			return fmt.Errorf("exclusive task %s may be running on %s: run `gitopsctl node drain %s` first; if the machine does not respond, power it off and remove it once it is listed as gone",
				task, nodeName(v, id), nodeName(v, id))
		}
		if end := d.leaseEnds(t.Value); !end.IsZero() {
			return fmt.Errorf("exclusive task %s may run on %s until its lease expires: try again in %s", task, nodeName(v, id), end.Sub(now.Log).Round(time.Second))
		}
	}
	return nil
}
