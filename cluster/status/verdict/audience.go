package verdict

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// Audience is a reader of concerns.
type Audience struct {
	IsScoped   bool // its access is limited to some stacks
	IsOneStack bool // it has asked for one
	Sees       func(stack string) bool
	OwnsSource func(source string) bool

	stacks, sources, nodes map[string]bool // of the listed stacks
}

// HiddenProblem replaces a message that names nodes and sources, which a scoped reader may not list.
func HiddenProblem(id string) state.Reason {
	const next = "contact an administrator"
	return state.Reason{ID: id, Message: "a cluster-wide problem may affect your stacks: " + next, Next: next}
}

// IsNotice reports whether a status repeats a concern among its notices.
func IsNotice(c Concern) bool { return c.Kind == ConcernFeature || c.named != nil }

// Select returns the concerns that the reader may see. If it is scoped or has asked for one stack, only those that
// affect the listed stacks remain.
func (a Audience) Select(all []Concern, listed []status.StackStatus) []Concern {
	if !a.IsScoped && !a.IsOneStack {
		all = slices.DeleteFunc(slices.Clone(all), func(c Concern) bool { return c.Inherited })
		attributeCauses(all)
		return all
	}
	a.stacks, a.sources, a.nodes = map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, s := range listed {
		a.stacks[s.Name], a.sources[s.Source] = true, true
		for _, svc := range s.Services {
			for _, t := range svc.Tasks {
				a.nodes[t.NodeName] = a.nodes[t.NodeName] || t.Desired != state.DesiredStop && !t.Over()
			}
		}
	}
	out := []Concern{}
	for _, c := range all {
		if a.admit(&c, all, out) {
			out = append(out, c)
		}
	}
	sortConcerns(out)
	attributeCauses(out)
	return out
}

// admit reports whether the reader gets a concern, after those that it has admitted. It may hide the details.
func (a Audience) admit(c *Concern, all, admitted []Concern) bool {
	listsSource := !a.IsOneStack && c.Source != "" && a.OwnsSource(c.Source)
	switch {
	case listsSource && (c.Inherited || c.Kind == ConcernSource):
		return !c.Inherited
	case c.Stack != "":
		return a.stacks[c.Stack]
	case c.named != nil:
		return slices.ContainsFunc(c.named, func(s string) bool { return a.stacks[s] }) &&
			!slices.ContainsFunc(c.named, func(s string) bool { return !a.Sees(s) })
	case c.Kind == ConcernSource:
		isInherited := func(o Concern) bool {
			return o.Inherited && a.stacks[o.Stack] && o.Source == c.Source && o.Reason == c.Reason
		}
		c.Severity = c.Severity.atMost(SeverityWarning) // the stack itself runs as it should
		return a.OwnsSource(c.Source) && a.sources[c.Source] && !slices.ContainsFunc(all, isInherited)
	case c.Kind == ConcernNode && !a.nodes[c.Node], c.isRepository(): // its stacks have their own concerns
		return false
	}
	return !a.IsScoped || hideOutage(c, admitted)
}

// hideOutage removes the details of a cluster-wide concern, and reports whether a scoped reader gets it.
func hideOutage(c *Concern, admitted []Concern) bool {
	if c.Kind == ConcernFeature || !isError(*c) {
		return false
	}
	if c.Reason == catalog.ClusterNoLeader {
		return true
	}
	*c = newConcern(ConcernCluster, "cluster", c.Severity, HiddenProblem(c.Reason)).Described()
	return !slices.ContainsFunc(admitted, func(o Concern) bool { return o.Reason == c.Reason && o.Stack == "" })
}
