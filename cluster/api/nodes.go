package api

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// NodeInfo is a node with what it is asked to run.
type NodeInfo struct {
	ID string `json:"id"`
	state.Node
	Tasks []string `json:"tasks"` // ids, those that leave too
	// What its tasks reserve of its CPU and Memory. Limits count for nothing here: they are the kernel's.
	ReservedCPU    manifest.CPU   `json:"reservedCPU"`
	ReservedMemory manifest.Bytes `json:"reservedMemory"`
	// Vote is what the node is in the log at this moment: VoteLeads, VoteYes, or nothing. Its role is what it may be.
	Vote string `json:"vote,omitempty"`
	// Silent says that the node that answers does not hear this one, and knows of no leader: see [Fresh].
	Silent bool `json:"silent,omitempty"`
	// FinishedTasks counts the Tasks that have exited for good, such as completed job runs.
	FinishedTasks int `json:"finishedTasks,omitempty"`
	// OverlayFaults describes each live peer that the node cannot reach over the overlay.
	OverlayFaults []state.Reason `json:"overlayFaults,omitempty"`
}

// What a node is in the log.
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

// State is what people allow the scheduler to do with the node, in a word: active, pause or drain.
func (n NodeInfo) State() string { return cmp.Or(string(n.Availability), "active") }

// What is known of whether a node is there.
const (
	NodeJoining = "joining" // let in, and not heard yet: its agent did not start, or servers don't reach its port
	NodeAlive   = "alive"
	NodeStuck   = "stuck"  // heard, but it can't do what the log says, or does not get it: `gitopsctl node show` has why
	NodeGone    = "gone"   // not heard; what it ran is replaced
	NodeSilent  = "silent" // not heard by the node that answers, while nobody leads: nothing is decided of it before a majority of the servers is there
	NodeHeld    = "held"   // not heard, as many others since a moment; nothing of it is replaced before a person confirms that it is gone
)

// Presence is whether the node is there, in a word.
func (n NodeInfo) Presence() string {
	switch {
	case n.Joining():
		return NodeJoining
	case n.Gone == nil && n.Silent:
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
	at, clocks := map[string]int{}, calendarOf(v)
	for id, e := range v.Nodes.All() {
		e.Value.Booted = clocks.wall(e.Value.Booted)
		if e.Value.Gone != nil {
			gone := *e.Value.Gone
			gone.Since = clocks.wall(gone.Since)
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
			(reconcile.TaskStatus{Report: r.Value}).Over() {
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
	for _, fault := range reconcile.OverlayFaults(v) {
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

// FindNode finds the node that a person means, by its id or its name. Names are people's, so two nodes may have the same.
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
	e := Invalidf("node name %q is ambiguous; use an ID: %s", clip(ref, 100), strings.Join(states, ", "))
	e.Names = found[:min(len(found), maxNames)]
	return "", e
}

// FindGone finds the node that a person means who says that it is gone. A machine that was set up anew may have the name that it had before: then it is the one that is not heard.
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
var labelName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9._-]{0,126}[a-zA-Z0-9])?$`)

const (
	maxLabels = 100 // of one node
	maxLabel  = 256 // bytes of a value
)

// checkLabels says what is wrong with the labels of an operation.
func checkLabels(op Operation) error {
	if len(op.Labels)+len(op.Unlabel) == 0 {
		return Invalidf("%s needs labels to set or remove", op.Kind)
	}
	for _, k := range op.Unlabel {
		if _, both := op.Labels[k]; both {
			return Invalidf("%s: label %s is both set and removed", op.Kind, clip(k, 100))
		}
	}
	return CheckLabels(op.Labels)
}

// CheckLabels says what is wrong with labels of a node, by name.
func CheckLabels(labels map[string]string) error {
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		switch {
		case !labelName.MatchString(k):
			return Invalidf("invalid label name %q: use letters, digits, ., - and _, "+
				"starting and ending with a letter or digit", clip(k, 100))
		case len(labels[k]) > maxLabel:
			return Invalidf("the value of label %s is longer than %d bytes", k, maxLabel)
		}
	}
	return nil
}

// maxDrainMessage keeps the event of a drain well within one Raft entry, in bytes.
const maxDrainMessage = 32 << 10

// ChangeNode is what an operation makes of a node, with a sentence for the history; or why it may not be done.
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
	message = fmt.Sprintf(message, subject)
	if op.Kind == OpNodeDrain {
		impact := reconcile.DrainImpact(v, id, reconcile.Now{Log: v.At, Wall: WallTime(v, v.At)})
		message = clip(strings.Join(append([]string{message}, impact...), " "), maxDrainMessage)
	}
	return id, next, message, nil
}
