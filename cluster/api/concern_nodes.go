package api

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// ReasonNodeNotJoined is the concern of a node for which gitops.yaml lists stacks, and that the cluster does not have.
const ReasonNodeNotJoined = "node.not-joined"

// unjoinedNodeConcerns returns one concern for each such node. Those of its stacks follow from it.
func unjoinedNodeConcerns(e Evidence) (out []Concern) {
	if len(e.Nodes) == 0 { // the evidence is about stacks only
		return nil
	}
	isCovered := map[string]bool{"": true}
	var joined []string
	for _, n := range e.Nodes {
		if !n.Joining() {
			isCovered[n.Name] = true
			joined = append(joined, n.Name)
		}
	}
	slices.Sort(joined)
	for i := range e.Stacks {
		name := e.Stacks[i].AbsentNode
		if isCovered[name] {
			continue
		}
		isCovered[name] = true
		c := Concern{Kind: ConcernNode, Subject: "node " + name, Node: name, Reason: ReasonNodeNotJoined}
		c.Severity = SeverityError
		c.Title = c.Subject + " has not joined"
		c.Message = c.Title + ", so its stacks wait (the cluster has " + state.ListSome(joined) + ")"
		c.Action = "join it under that name, or correct the name under nodes: in gitops.yaml"
		out = append(out, c)
	}
	return out
}

// absentNodeSeverity ranks a stack that waits for its node. One that is deployed keeps its release.
func absentNodeSeverity(s *reconcile.StackStatus) Severity {
	if s.Health == reconcile.Missing {
		return SeverityError
	}
	return SeverityWarning
}
