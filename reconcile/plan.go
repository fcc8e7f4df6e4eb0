// Package reconcile plans the changes that make the cluster match Git.
//
// [Accept] decides which stacks follow a reviewed revision. [Decide] compares the accepted releases
// with the existing tasks, using package rollout for pacing and package schedule for placement.
// [Observe] turns gossip observations into node records. [Preview] runs Accept and Decide as a dry
// run, and [StatusOf] derives a stack's status.
//
// A [Plan] is data: steps for users and items for the Raft log. The leader proposes the items and
// decides again when the log advances or a wake time arrives. It keeps an [Index] between
// decisions, so that their cost depends on what changed.
//
// Everything is a pure function of a View and a time. There are no clocks, goroutines or logging.
package reconcile

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Now is the time of a decision. Waits use log time; events, schedules and exemptions use wall
// time.
type Now struct {
	Log  time.Time
	Wall time.Time
	// Led is the log time at which this leader was elected. An earlier leader may have acted until
	// then.
	Led time.Time
	// Calendar evaluates schedules and sync windows. If it is nil, neither ever fires.
	Calendar manifest.Calendar
}

// Action is the kind of a plan step.
type Action string

// The actions.
const (
	ActCreate   Action = "create"   // a task, or a whole stack or service that was not there
	ActReplace  Action = "replace"  // a task by one of a new spec
	ActUpdate   Action = "update"   // in place: nothing restarts
	ActStart    Action = "start"    // a task that was made ready
	ActStop     Action = "stop"     // a task
	ActRemove   Action = "remove"   // a stack or service that Git no longer names
	ActAccept   Action = "accept"   // a stack follows a revision
	ActBlock    Action = "block"    // a stack may not follow it
	ActFail     Action = "fail"     // a stack does not render
	ActWait     Action = "wait"     // for approval, a sync window or another stack
	ActRollback Action = "rollback" // a service or stack
	ActFinish   Action = "finish"   // a rollout ended
	ActRefuse   Action = "refuse"   // a task has no place to run
	ActGone     Action = "gone"     // a node became unreachable
	ActReturn   Action = "return"   // a node is reachable again
	ActStuck    Action = "stuck"    // a live node does not replicate the log
	ActScale    Action = "scale"    // autoscaling changed the replica count
)

// Cause is the origin of a step. Policy does not evaluate steps caused by healing.
type Cause string

// The causes.
const (
	CauseRevision Cause = "revision"
	CauseHeal     Cause = "heal"
	CausePrune    Cause = "prune"
	CausePerson   Cause = "person"
)

// Step is one line of a plan.
type Step struct {
	Action   Action            `json:"action"`
	Cause    Cause             `json:"cause,omitempty"`
	Source   string            `json:"source,omitempty"`
	Stack    string            `json:"stack,omitempty"`
	Service  string            `json:"service,omitempty"`
	Task     string            `json:"task,omitempty"`
	Node     string            `json:"node,omitempty"`     // id
	NodeName string            `json:"nodeName,omitempty"` // dry runs only
	Volume   string            `json:"volume,omitempty"`   // a volume deleted with the stack or service
	Revision manifest.Revision `json:"revision,omitzero"`
	Reason   state.Reason      `json:"reason,omitzero"`
	Fields   []manifest.Change `json:"fields,omitempty"`
	// Places lists the nodes of the new tasks. Only dry runs on several nodes set it.
	Places []Placement `json:"places,omitempty"`
	// Warnings lists the risks of this step. Only dry runs have them.
	Warnings []state.Reason `json:"warnings,omitempty"`
}

// Placement is a task of a service with its node.
type Placement struct {
	Slot int    `json:"slot"`
	Node string `json:"node,omitempty"` // ID; empty if no node fits
	Name string `json:"name,omitempty"` // of the node
	From string `json:"from,omitempty"` // name of the previous node, if it differs
}

// Plan is what has to change, and why.
type Plan struct {
	Steps []Step       `json:"steps"`
	Items []state.Item `json:"-"`
	// Wakes holds, by stack, when to decide again even if nothing changes.
	Wakes map[string]time.Time `json:"-"`
}

// Empty reports whether the plan changes nothing.
func (p *Plan) Empty() bool { return len(p.Items) == 0 }

// wakeAt requests a new decision for a stack no later than the given time.
func (p *Plan) wakeAt(stack string, at time.Time) {
	if at.IsZero() {
		return
	}
	if was, ok := p.Wakes[stack]; !ok || at.Before(was) {
		if p.Wakes == nil {
			p.Wakes = map[string]time.Time{}
		}
		p.Wakes[stack] = at
	}
}

// Commands splits the plan's items and events into independent log entries. They carry the leader's
// term, so a deposed leader writes nothing.
func (p *Plan) Commands(term uint64, index uint64, now Now) []state.Command {
	var out []state.Command
	var items []state.Item
	size := 0
	flush := func() {
		if len(items) == 0 {
			return
		}
		id := fmt.Sprintf("plan/%d/%d/%d/%d", term, index, now.Log.UnixNano(), len(out))
		out = append(out, state.Command{Term: term, Request: id, At: now.Log, Actor: "leader", Items: items})
		items, size = nil, 0
	}
	for _, it := range append(p.Items[:len(p.Items):len(p.Items)], p.events(now)...) {
		n := 0
		for _, c := range it {
			n += c.Size()
		}
		if size+n > state.Batch {
			flush()
		}
		items, size = append(items, it), size+n
	}
	flush()
	return out
}

func (p *Plan) events(now Now) []state.Item {
	var out []state.Item
	for i, s := range p.Steps {
		e := state.Event{
			Time:     now.Wall.UTC(),
			Kind:     string(s.Action),
			Source:   s.Source,
			Stack:    s.Stack,
			Service:  s.Service,
			Task:     s.Task,
			Revision: s.Revision,
			Reason:   s.Reason,
		}
		e.Reason.Next = ""  // events are printed whole
		if s.Volume != "" { // events have no volume field
			e.Reason.Message = fmt.Sprintf("volume %s on %s, %s", s.Volume, s.Node, s.Reason.Message)
		}
		out = append(out, state.Item{state.Set(state.EventKey(now.Log, i), e)})
	}
	return out
}

// reasonf builds a reason with a formatted message.
func reasonf(id, format string, args ...any) state.Reason {
	return state.Reason{ID: id, Message: fmt.Sprintf(format, args...)}
}

// taskStep builds the step for an action on one task.
func taskStep(action Action, cause Cause, t *state.Task, why state.Reason) Step {
	return Step{
		Action:   action,
		Cause:    cause,
		Stack:    t.Stack,
		Service:  t.Service,
		Task:     t.ID,
		Node:     t.Node,
		Revision: t.Revision,
		Reason:   why,
	}
}
