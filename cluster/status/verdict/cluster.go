package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the concerns of nodes, sources and the cluster.

// Source is what a source reports.
type Source struct {
	Name     string
	Waiting  []state.Reason
	Trouble  *state.Reason
	Problems []manifest.Problem
	Checks   state.CheckWait
}

func clusterConcerns(e Evidence) []Concern {
	all := []Concern{}
	for _, why := range e.Conditions {
		all = append(all, newConcern(ConcernCluster, "cluster", SeverityCritical, why))
	}
	for i := range e.Nodes {
		all = append(all, nodeConcerns(&e.Nodes[i], e)...)
	}
	all = append(all, unjoinedNodeConcerns(e)...)
	for _, s := range e.Sources {
		all = append(all, sourceConcerns(s)...)
	}
	return all
}

func networkConcerns(notices []status.NetworkNotice) (all []Concern) {
	for _, n := range notices {
		c := newConcern(ConcernCluster, "cluster", SeverityWarning, n.Reason)
		c.named = n.Stacks
		if c.Reason == catalog.NetworkVIPDisabled {
			c.Severity = SeverityInfo
		}
		all = append(all, c)
	}
	return all
}

func nodeConcerns(n *state.Node, e Evidence) []Concern {
	c := Concern{Kind: ConcernNode, Subject: "node " + n.Name, Node: n.Name, Severity: SeverityError}
	switch {
	case n.Joining():
		return nil
	case n.Gone != nil:
		c.Reason, c.Since, c.Action = catalog.NodeGone, n.Gone.Since, "check the machine, its agent and its network"
		c.Message = fmt.Sprintf("%s has been unreachable for %s", c.Subject, max(0, e.Now.Sub(c.Since)).Round(time.Second))
		c.Title = c.Subject + " is unreachable"
		if n.Gone.Held {
			c.Reason = catalog.NodeHeld
			c.Action = "if it is down, run `gitopsctl node confirm-gone " + n.Name + "` to replace its tasks"
		}
		if n.Format > 0 && n.Format < state.OldestPeerFormat {
			c.Message += ", or cannot read the cluster's log with gitopsd " + n.Version
			c.Action = "upgrade gitopsd there, or " + c.Action
		}
		if n.Availability == state.Drained { // planned maintenance
			c.Severity = SeverityWarning
		}
	case n.Stuck != "" && !n.Unheard:
		c.Reason, c.Severity = catalog.NodeStuck, SeverityCritical
		if n.StuckBy() == state.CauseRuntime {
			c.Reason = catalog.NodeRuntime
		}
		namesCause := func(o Notice) bool { return o.Node == n.Name && (o.ID == c.Reason || o.ID == catalog.NodeDiskFull) }
		if slices.ContainsFunc(e.Notices, namesCause) {
			return nil
		}
		c.Title = c.Subject + " is stuck"
		c.quote(c.Title+": ", nodes.StuckReason(n.Stuck))
	default:
		return nil
	}
	return []Concern{c}
}

// unjoinedNodeConcerns returns one concern for each node that gitops.yaml lists stacks for, and that has not joined.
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
		c := Concern{Kind: ConcernNode, Subject: "node " + name, Node: name, Reason: catalog.NodeNotJoined}
		c.Severity = SeverityError
		c.Title = c.Subject + " has not joined"
		c.Message = c.Title + ", so its stacks wait (the cluster has " + state.ListSome(joined) + ")"
		c.Action = "join it under that name, or correct the name under nodes: in gitops.yaml"
		out = append(out, c)
	}
	return out
}

// revisionWaits returns why the whole revision waits. The holds of single stacks are concerns of those stacks.
func (s Source) revisionWaits() []state.Reason {
	if len(s.Waiting) > 0 && s.Waiting[0].Is(catalog.ClassHold) {
		return nil
	}
	return s.Waiting
}

func sourceConcerns(s Source) (out []Concern) {
	add := func(severity Severity, why state.Reason) {
		c := newConcern(ConcernSource, "source "+s.Name, severity, why)
		c.Source, c.Message = s.Name, c.Subject+": "+why.Message
		c.Action = catalog.Lookup(why.ID).Next(s.Name)
		out = append(out, c)
	}
	if s.Trouble != nil {
		add(SeverityError, *s.Trouble)
	}
	for _, why := range s.revisionWaits() {
		add(SeverityError, why)
	}
	if s.Checks.IsProblem {
		add(SeverityWarning, s.Checks.Reason)
		out[len(out)-1].Commit = s.Checks.Revision.Commit
	} else if s.Checks.Reason.ID != "" {
		add(SeverityInfo, s.Checks.Reason)
	}
	for _, p := range s.Problems {
		if s.Trouble != nil && s.Trouble.Message == p.String() {
			continue
		}
		severity := map[manifest.Severity]Severity{manifest.Error: SeverityError, manifest.Warn: SeverityWarning}
		add(cmp.Or(severity[p.Severity], SeverityInfo),
			state.Reason{ID: p.Rule, Message: strings.TrimSuffix(p.String(), " ["+p.Rule+"]")})
	}
	return out
}
