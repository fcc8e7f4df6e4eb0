package api

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// NodeInfo is a node with its assigned tasks.
type NodeInfo struct {
	ID string `json:"id"`
	state.Node
	Tasks []string `json:"tasks"` // IDs, including those of stopping tasks
	// The CPU and memory that its tasks reserve. Limits are not counted; the kernel enforces them.
	ReservedCPU    manifest.CPU   `json:"reservedCPU"`
	ReservedMemory manifest.Bytes `json:"reservedMemory"`
	// Vote is the node's current Raft role: VoteLeads, VoteYes or empty. Node.Role is only what it is eligible for.
	Vote string `json:"vote,omitempty"`
	// Silent means that the answering node cannot reach this one and has no leader. See [Fresh].
	Silent bool `json:"silent,omitempty"`
	// FinishedTasks counts the Tasks that have exited for good, such as completed job runs.
	FinishedTasks int `json:"finishedTasks,omitempty"`
	// OverlayFaults describes each live peer that the node cannot reach over the overlay.
	OverlayFaults []state.Reason `json:"overlayFaults,omitempty"`
}

// The Raft roles of a node.
const (
	VoteLeads = "leads"
	VoteYes   = "votes"
)

// nodesWithVotes lists the nodes, with their Raft roles if the backend knows them.
func nodesWithVotes(v *state.View, backend Backend) []NodeInfo {
	all := nodesOf(v)
	fresh, ok := backend.(Fresh)
	if !ok {
		return all
	}
	leader, voters := fresh.Voters()
	silent := fresh.Silent()
	for i := range all {
		all[i].Silent = slices.Contains(silent, all[i].ID)
		switch {
		case all[i].ID == leader:
			all[i].Vote = VoteLeads
		case slices.Contains(voters, all[i].ID):
			all[i].Vote = VoteYes
		}
	}
	return all
}

// State returns the node's availability for scheduling: active, pause or drain.
func (n NodeInfo) State() string { return cmp.Or(string(n.Availability), "active") }

// The liveness states of a node.
const (
	NodeJoining = "joining" // admitted, but no heartbeat yet: its agent has not started, or servers cannot reach its port
	NodeAlive   = "alive"
	NodeStuck   = "stuck"  // alive, but it cannot replicate or apply the Raft log; see `gitopsctl node show`
	NodeGone    = "gone"   // unreachable; its tasks are replaced
	NodeSilent  = "silent" // sends no heartbeats, but is not gone yet, or there is no quorum to decide that
	NodeHeld    = "held"   // lost together with many others; its tasks are replaced only after an operator confirms
)

// Presence returns the node's liveness state.
func (n NodeInfo) Presence() string {
	switch {
	case n.Joining():
		return NodeJoining
	case n.Gone == nil && (n.Silent || n.Unheard):
		return NodeSilent
	case n.Gone == nil && n.Stuck != "":
		return NodeStuck
	case n.Gone == nil:
		return NodeAlive
	case n.Gone.Held:
		return NodeHeld
	}
	return NodeGone
}

func nodesOf(v *state.View) []NodeInfo {
	out := []NodeInfo{}
	at, clocks := map[string]int{}, status.CalendarOf(v)
	for id, e := range v.Nodes.All() {
		e.Value.Booted = clocks.Wall(e.Value.Booted)
		if e.Value.Gone != nil {
			gone := *e.Value.Gone
			gone.Since = clocks.Wall(gone.Since)
			e.Value.Gone = &gone
		}
		at[id] = len(out)
		out = append(out, NodeInfo{ID: id, Node: e.Value, Tasks: []string{}})
	}
	for id, t := range v.Tasks.All() {
		i, ok := at[t.Value.Node]
		if !ok {
			continue
		}
		out[i].Tasks = append(out[i].Tasks, id)
		if r, _ := v.Reports.Get(id); r.Value.Phase == state.PhaseGone ||
			(status.TaskStatus{Report: r.Value}).Over() {
			out[i].FinishedTasks++
		}
		if !t.Value.Ended.IsZero() { // the scheduler has released its reservations
			continue
		}
		spec, _ := v.Specs.Get(t.Value.Spec)
		for _, c := range spec.Value.Service.Containers {
			out[i].ReservedCPU += c.Resources.ReserveCPU
			out[i].ReservedMemory += c.Resources.ReserveMemory
		}
	}
	for _, fault := range status.OverlayFaults(v) {
		for i := range out {
			if out[i].Name == fault.From && len(out[i].Unreachable) > 0 {
				out[i].OverlayFaults = append(out[i].OverlayFaults, fault.Reason)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b NodeInfo) int { return strings.Compare(a.Name, b.Name) })
	return out
}

func nodeOf(v *state.View, all []NodeInfo, ref string) (NodeInfo, error) {
	id, err := FindNode(v, ref)
	if err != nil {
		return NodeInfo{}, err
	}
	return all[slices.IndexFunc(all, func(n NodeInfo) bool { return n.ID == id })], nil
}

// FindNode resolves a node ID or name. Users choose the names, so a name may be ambiguous.
func FindNode(v *state.View, ref string) (id string, err error) {
	if _, ok := v.Nodes.Get(ref); ok {
		return ref, nil
	}
	var found, states, known []string
	for id, e := range v.Nodes.All() {
		if e.Value.Name == ref {
			found = append(found, id)
			states = append(states, fmt.Sprintf("%s (%s)", id, NodeInfo{Node: e.Value}.Presence()))
		}
		known = append(known, e.Value.Name)
	}
	switch len(found) {
	case 0:
		return "", NotFoundf("node", ref, known)
	case 1:
		return found[0], nil
	}
	e := Invalidf("node name %q is ambiguous; use an ID: %s", clip.Marked(ref, 100), strings.Join(states, ", "))
	e.Names = found[:min(len(found), maxNames)]
	return "", e
}

// FindGone is like FindNode, for confirming that a node is gone. A reinstalled machine may have its old name, so an
// ambiguous name resolves to the only node of that name that is gone.
func FindGone(v *state.View, ref string) (id string, err error) {
	if id, err = FindNode(v, ref); err == nil {
		return id, nil
	}
	var gone []string
	for other, e := range v.Nodes.All() {
		if e.Value.Name == ref && e.Value.Gone != nil {
			gone = append(gone, other)
		}
	}
	if len(gone) == 1 {
		return gone[0], nil
	}
	return "", err
}

// labelName is the form of a node's label, as constraints and preferences can name it.
var labelName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9._-]{0,126}[a-zA-Z0-9])?$`)
})

const (
	maxLabels = 100 // of one node
	maxLabel  = 256 // bytes of a value
)

// checkLabels validates the labels of an operation.
func checkLabels(op Operation) error {
	if len(op.Labels)+len(op.Unlabel) == 0 {
		return Invalidf("%s needs labels to set or remove", op.Kind)
	}
	for _, k := range op.Unlabel {
		if _, both := op.Labels[k]; both {
			return Invalidf("%s: label %s is both set and removed", op.Kind, clip.Marked(k, 100))
		}
	}
	return CheckLabels(op.Labels)
}

// CheckLabels validates a node's labels, in order of their names.
func CheckLabels(labels map[string]string) error {
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		switch {
		case !labelName().MatchString(k):
			return Invalidf("invalid label name %q: use letters, digits, ., - and _, "+
				"starting and ending with a letter or digit", clip.Marked(k, 100))
		case len(labels[k]) > maxLabel:
			return Invalidf("the value of label %s is longer than %d bytes", k, maxLabel)
		}
	}
	return nil
}

// ChangeNode returns the node after an operation and the event message, or an error if the operation is not allowed.
func ChangeNode(v *state.View, op Operation) (id string, next state.Node, message string, err error) {
	if id, err = FindNode(v, op.Node); err != nil {
		return "", next, "", err
	}
	e, _ := v.Nodes.Get(id)
	next = e.Value
	switch op.Kind {
	case OpNodeDrain:
		next.Availability, message = state.Drained, "Draining %s."
	case OpNodePause:
		next.Availability, message = state.Paused, "Paused %s. It keeps its tasks and gets no new ones."
	case OpNodeResume:
		next.Availability, message = state.Active, "Resumed %s. It can receive tasks again."
	case OpNodeLabel:
		next.Labels = maps.Clone(next.Labels)
		if next.Labels == nil {
			next.Labels = map[string]string{}
		}
		for _, k := range op.Unlabel {
			if _, ok := next.Labels[k]; !ok {
				return "", next, "", NotFoundf("label of "+next.Name, k, slices.Sorted(maps.Keys(next.Labels)))
			}
			delete(next.Labels, k)
		}
		maps.Copy(next.Labels, op.Labels)
		if len(next.Labels) > maxLabels {
			return "", next, "", Invalidf("%s would have %d labels; a node has at most %d", next.Name, len(next.Labels), maxLabels)
		}
		var all []string
		for _, k := range slices.Sorted(maps.Keys(next.Labels)) {
			all = append(all, k+"="+next.Labels[k])
		}
		return id, next, next.Name + " has these labels: " + cmp.Or(strings.Join(all, " "), "none"), nil
	}
	subject := next.Name
	if op.Reason != "" {
		subject += " (reason: " + op.Reason + ")"
	}
	return id, next, fmt.Sprintf(message, subject), nil
}
