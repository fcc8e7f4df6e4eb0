// Package plan has the result of every decision: steps for users, and items for the Raft log. It also has the reasons
// that several packages share.
package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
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
	// Resumed is the log time at which this leader stopped waiting for old nodes, or zero. No deadline counts from an
	// earlier time.
	Resumed time.Time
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

	Images   []ImageChange     `json:"images,omitempty"`  // that it replaces; dry runs only
	LastDown manifest.Duration `json:"lastDown,omitzero"` // how long the service's last update left it without a ready task
	// Joined names the only containers that are replaced. Their task keeps running.
	Joined []string `json:"joined,omitempty"`
	// ClientsWait is set if new connections will wait for the new task instead of failing. Only dry runs set it.
	ClientsWait bool `json:"clientsWait,omitempty"`
}

// ImageChange compares the next image of a container with the one that it runs. Its fields quote the images.
type ImageChange struct {
	Text   string `json:"text"`             // names the tags, versions and digest, each between backticks
	Source string `json:"source,omitempty"` // host and path of the repository that the next image names as its source
}

// Placement is a task of a service with its node.
type Placement struct {
	Slot int    `json:"slot"`
	Node string `json:"node,omitempty"` // ID; empty if no node fits
	Name string `json:"name,omitempty"` // of the node
	From string `json:"from,omitempty"` // name of the previous node, if it differs
	Why  string `json:"why,omitempty"`  // the reason for this node, if the service uses its host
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

// WakeAt requests a new decision for a stack no later than the given time.
func (p *Plan) WakeAt(stack string, at time.Time) {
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

// TaskStep builds the step for an action on one task.
func TaskStep(action Action, cause Cause, t *state.Task, why state.Reason) Step {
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

// RecheckAt returns the log time at which to check for a wall time. It is at most a minute ahead, because clocks can
// jump.
func RecheckAt(now Now, wall time.Time) time.Time {
	return now.Log.Add(max(0, min(wall.Sub(now.Wall), time.Minute)))
}

// Stacks lists the stacks of a plan's steps, each once, sorted.
func (p *Plan) Stacks() []string {
	var out []string
	for _, s := range p.Steps {
		if s.Stack != "" {
			out = append(out, s.Stack)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// Changes reports whether the step of a dry run creates, changes or removes something.
func (s Step) Changes() bool {
	return slices.Contains([]Action{ActCreate, ActReplace, ActUpdate, ActRemove}, s.Action)
}

// NeedsApproval reports whether the step waits for `gitopsctl approve`, and not for a resume, a sync window or
// another stack.
func (s Step) NeedsApproval() bool {
	return s.Action == ActWait && catalog.Lookup(s.Reason.ID).EndedBy == catalog.ByApproval
}

// DeleteTask deletes a task and its report.
func DeleteTask(v *state.View, id string, version uint64) state.Item {
	item := state.Item{state.Delete[state.Task](id, version)}
	if r, ok := v.Reports.Get(id); ok {
		item = append(item, state.Delete[state.Report](id, r.Version))
	}
	return item
}

// ApplyToFork applies items to a fork.
func ApplyToFork(s *state.State, now Now, items ...state.Item) error {
	if len(items) == 0 {
		return nil
	}
	// The size limit of log entries does not apply to a fork.
	res, err := s.Try(now.Log, items)
	if err == nil && len(res.Refused) > 0 {
		err = fmt.Errorf("dry run: %d of %d changes conflict with the cluster state", len(res.Refused), len(items))
	}
	return err
}

// Earlier returns the earlier of two times. The zero time stands for none.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// Later returns the later of two times.
func Later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
