package api

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file shows the machines of stacks in plans, and limits plans and the status to one machine.

// StackLocation says where a stack comes from, and for which node it is listed.
type StackLocation struct {
	Name    string `json:"name"`
	Dir     string `json:"dir,omitempty"`
	Project string `json:"project,omitempty"` // its Compose project, if it has a second name
	Node    string `json:"node,omitempty"`
	// FormerNode is set in a plan that moves, unlists or removes the stack.
	FormerNode string `json:"formerNode,omitempty"`
}

// listedStacks returns the stacks of a source that are listed for a node before or after a revision.
func listedStacks(v *state.View, b *manifest.Bundle) (out []StackLocation) {
	all := map[string]StackLocation{}
	for _, found := range b.Found {
		all[found.Name] = StackLocation{Name: found.Name, Dir: found.Dir, Node: found.Node}
	}
	for i := range b.Stacks {
		s := &b.Stacks[i]
		all[s.Name] = StackLocation{Name: s.Name, Dir: all[s.Name].Dir, Node: s.Node, Project: s.Project}
	}
	for name, e := range v.Stacks.All() {
		if location, node := all[name], v.ListedNode(&e.Value); e.Value.Source == b.Source && node != location.Node {
			location.Name = name
			location.FormerNode = node
			all[name] = location
		}
	}
	for _, name := range state.Keys(all) {
		if location := all[name]; location.Node != "" || location.FormerNode != "" {
			out = append(out, location)
		}
	}
	return out
}

// addMachines names the machine in each step of a listed stack, and says what a changed listing means.
func (p *Preview) addMachines(v *state.View, b *manifest.Bundle) {
	p.Listed = listedStacks(v, b)
	if len(p.Listed) == 0 {
		return
	}
	locations := map[string]StackLocation{}
	for _, location := range p.Listed {
		locations[location.Name] = location
	}
	for i := range p.Steps {
		if step := &p.Steps[i]; step.Node == "" && step.NodeName == "" {
			step.NodeName = locations[step.Stack].Node
		}
	}
	p.Machines = listingNotes(v, b)
}

// listingNotes says what stays cluster-wide, if the revision lists a stack for a node that it did not have.
func listingNotes(v *state.View, b *manifest.Bundle) (notes []string) {
	isNewlyListed := func(next manifest.Stack) bool {
		e, _ := v.Stacks.Get(next.Name)
		applied := v.AppliedRelease(&e.Value)
		return next.Node != "" && (applied == nil || applied.Stack.Node != next.Node)
	}
	if !slices.ContainsFunc(b.Stacks, isNewlyListed) {
		return nil
	}
	add := func(text string, items []string) {
		if len(items) > 0 {
			notes = append(notes, text+": "+state.ListSome(items)+".")
		}
	}
	overlays, routes, unlisted := findClusterWide(b)
	add("Overlay networks stay cluster-wide", overlays)
	add("Routes stay cluster-wide", routes)
	add("Unlisted stacks stay cluster-wide, with their ports on every node", unlisted)
	return notes
}

// findClusterWide returns the names of the overlay networks, the hosts of listed stacks' routes, and the unlisted stacks.
func findClusterWide(b *manifest.Bundle) (overlays, routes, unlisted []string) {
	for i := range b.Stacks {
		s := &b.Stacks[i]
		for _, n := range s.Networks {
			if n.Overlay {
				overlays = append(overlays, n.Name)
			}
		}
		if s.Node == "" {
			unlisted = append(unlisted, s.Name)
			continue
		}
		for k := range s.Services {
			for _, route := range s.Services[k].Routes {
				routes = append(routes, route.Host)
			}
		}
	}
	slices.Sort(overlays)
	slices.Sort(routes)
	return slices.Compact(overlays), slices.Compact(routes), unlisted
}

// OnNode returns the plan without the stacks that are listed for other nodes.
func (p Preview) OnNode(node string) Preview {
	isElsewhere := map[string]bool{}
	for _, location := range p.Listed {
		isElsewhere[location.Name] = !location.concerns(node)
	}
	isOtherProblem := func(problem manifest.Problem) bool { return isElsewhere[problem.Stack] }
	p.Steps = without(p.Steps, func(s plan.Step) bool { return isElsewhere[s.Stack] })
	p.Problems = without(p.Problems, isOtherProblem)
	p.Findings = without(p.Findings, isOtherProblem)
	p.Known = without(p.Known, isOtherProblem)
	p.Hardening = without(p.Hardening, func(h Hardening) bool { return isElsewhere[h.Stack] })
	p.Data = without(p.Data, func(d DataNote) bool { return isElsewhere[d.Stack] })
	p.Charts = without(p.Charts, func(c ChartChange) bool { return isElsewhere[c.Stack] })
	p.Listed = without(p.Listed, func(l StackLocation) bool { return isElsewhere[l.Name] })
	p.Unchecked = without(p.Unchecked, func(service string) bool { return isElsewhere[stackOfService(service)] })
	p.Summary = Summarize(p.Steps)
	return p
}

// concerns reports whether a stack is on a node before or after a plan. One that is unlisted afterward is on all.
func (l StackLocation) concerns(node string) bool {
	return l.Node == node || l.FormerNode == node || l.Node == "" && l.Dir != ""
}

func stackOfService(key string) string {
	stack, _, _ := strings.Cut(key, "/")
	return stack
}

// OnNode returns the status without the stacks that run only on other nodes, and without the concerns of those stacks
// and nodes.
func (st Status) OnNode(node string) Status {
	isElsewhere := map[string]bool{}
	for i := range st.Stacks {
		isElsewhere[st.Stacks[i].Name] = !isOnNode(&st.Stacks[i], node)
	}
	st.Stacks = without(st.Stacks, func(s status.StackStatus) bool { return isElsewhere[s.Name] })
	st.Verdicts = without(st.Verdicts, func(v Verdict) bool { return isElsewhere[v.Stack] })
	st.Concerns = without(st.Concerns, func(c Concern) bool {
		return isElsewhere[c.Stack] || c.Kind == ConcernNode && c.Node != node
	})
	for i := range st.Concerns {
		c := &st.Concerns[i]
		c.Affects = without(c.Affects, func(subject string) bool { return isElsewhere[stackOfService(subject)] })
		if !slices.ContainsFunc(st.Concerns, func(cause Concern) bool { return cause.Subject == c.CausedBy }) {
			c.CausedBy = ""
		}
	}
	return st
}

// isOnNode reports whether a stack is listed for a node, waits for it, or has a task there. An unlisted stack without
// tasks could be on any.
func isOnNode(s *status.StackStatus, node string) bool {
	hasTasks := false
	for i := range s.Services {
		for _, task := range s.Services[i].Tasks {
			if hasTasks = true; task.NodeName == node {
				return true
			}
		}
	}
	return s.Node == node || s.AbsentNode == node || s.Node == "" && !hasTasks
}

// without returns a copy of a list without the items that match.
func without[T any](list []T, matches func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), matches)
}
