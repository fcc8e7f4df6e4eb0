// Package subnets finds the networks that lack their declared settings, which cannot change while tasks are attached.
// It decides whether a deployment stops those tasks for that. Decisions, plans and status get the same answer.
package subnets

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Change is a network that has tasks, and other settings than the applied release of a stack declares.
type Change struct {
	Name string
	// Fields lead from the current settings to the declared ones.
	Fields []manifest.Change
	// Services of the stack have tasks on it.
	Services []string
	// IsDue is set if the open deployment stops them, and recreates the network.
	IsDue bool

	stack    string
	others   []string // the other stacks with tasks on it
	overlaps string   // what has some of the declared addresses
}

// layout has the settings that cannot change while tasks are attached.
type layout struct {
	Subnet   string            `json:"subnet,omitempty"`
	Gateway  string            `json:"gateway,omitempty"`
	Internal bool              `json:"internal"`
	Macvlan  *manifest.Macvlan `json:"macvlan,omitempty"`
}

func (l layout) equal(o layout) bool {
	return l.Subnet == o.Subnet && l.Gateway == o.Gateway && l.Internal == o.Internal && l.Macvlan.Equal(o.Macvlan)
}

func recorded(n state.Network) layout    { return layout{n.Subnet, n.Gateway, n.Internal, n.Macvlan} }
func declared(n manifest.Network) layout { return layout{n.Subnet, n.Gateway, n.Internal, n.Macvlan} }

// HaveSameLayout compares the settings that cannot change while tasks are attached.
func HaveSameLayout(a, b state.Network) bool { return recorded(a).equal(recorded(b)) }

// Find returns the changes that a stack has not applied.
func Find(v *state.View, s *state.Stack) (all []Change) {
	release := lookup.Release(v, s.Applied)
	for _, n := range release.Stack.Networks {
		e := v.Networks.Ref(n.Name)
		if e == nil || n.External {
			continue
		}
		isOnlyJoining := e.Value.Stack != s.Name && declared(n).equal(layout{})
		isApplied := len(e.Value.Separate) == 0 && declared(n).equal(recorded(e.Value))
		if isOnlyJoining || isApplied {
			continue
		}
		if c := inspect(v, s, n, e.Value); len(c.Fields) > 0 {
			all = append(all, c)
		}
	}
	return all
}

// inspect compares a declaration with what the attached tasks have.
func inspect(v *state.View, s *state.Stack, want manifest.Network, have state.Network) Change {
	c := Change{Name: want.Name, stack: s.Name}
	release := lookup.Release(v, s.Applied)
	canStop := true
	for _, e := range v.Tasks.All() {
		t := &e.Value
		isAttached := t.Addrs[want.Name] != "" && v.Nodes.Has(t.Node)
		if !isAttached || !manifest.CanSee(release.Stack.Machine(), endpoints.MachineOf(v, t), want.Overlay) {
			continue
		}
		if len(c.Fields) == 0 {
			c.Fields = manifest.Fields(manifest.Canonical(recorded(have.On(t.Node))), manifest.Canonical(declared(want)))
		}
		if t.Stack == s.Name {
			c.Services = append(c.Services, t.Service)
		} else {
			c.others = append(c.others, t.Stack)
		}
		departure := change.DepartureOf(s, release, t.Service)
		isManaged := !departure.IsDropped() || departure.AwaitsPruning()
		canStop = canStop && isManaged && !nodes.IsAbsent(v, t.Node)
		c.overlaps = cmp.Or(c.overlaps, findOverlap(v, want, t.Node))
	}
	for i := range c.Fields {
		c.Fields[i].Path = "networks[" + want.Name + "]." + c.Fields[i].Path
	}
	c.others = slices.Compact(c.others)
	isPossible := canStop && len(c.others) == 0 && c.overlaps == ""
	c.IsDue = isPossible && deployment.IsOpen(s) && deployment.PolicyDenial(s).ID == "" && isRedeclared(v, s, want)
	return c
}

// findOverlap names what has addresses of a declared subnet on a node. It returns "" if they are free.
func findOverlap(v *state.View, want manifest.Network, node string) string {
	subnet, _ := netip.ParsePrefix(want.Subnet) // an invalid prefix overlaps nothing
	for name, e := range v.Networks.All() {
		if other, _ := netip.ParsePrefix(e.Value.Subnets[node]); name != want.Name && other.Overlaps(subnet) {
			return "network " + name
		}
	}
	e, _ := v.Nodes.Get(node)
	if addr, _ := netip.ParseAddr(e.Value.Addr); want.Macvlan == nil && subnet.Contains(addr) {
		return "the address of " + v.NodeName(node)
	}
	return ""
}

// isRedeclared reports whether the current deployment of a stack changes the declaration of a network. What an earlier
// one has left unapplied restarts nothing.
func isRedeclared(v *state.View, s *state.Stack, want manifest.Network) bool {
	differs := func(n manifest.Network) bool { return n.Name == want.Name && !declared(n).equal(declared(want)) }
	if len(s.History) > 0 && slices.ContainsFunc(lookup.ReleaseByHash(v, s.History[0].Release).Stack.Networks, differs) {
		return true
	}
	return slices.ContainsFunc(lookup.Release(v, s.Stable).Stack.Networks, differs)
}

// WasRecreated reports whether a service is on a network that has got other settings since the stable release.
func WasRecreated(v *state.View, s *state.Stack, spec *manifest.Service) bool {
	return slices.ContainsFunc(lookup.Release(v, s.Applied).Stack.Networks, func(n manifest.Network) bool {
		isJoined := slices.ContainsFunc(spec.Networks, func(at manifest.Attachment) bool { return at.Network == n.Name })
		isUnapplied := func(c Change) bool { return c.Name == n.Name }
		return isJoined && !n.External && isRedeclared(v, s, n) && !slices.ContainsFunc(Find(v, s), isUnapplied)
	})
}

// Explain says why tasks stop, or else how to apply the change.
func (c Change) Explain() state.Reason {
	if c.IsDue {
		return plan.Reasonf(catalog.NetworkRecreated, "network %s is recreated with its new settings", c.Name)
	}
	if c.overlaps != "" {
		return plan.Reasonf(catalog.NetworkKept, "network %s keeps its old settings, because the new subnet overlaps %s",
			c.Name, c.overlaps).Advise("choose another subnet under ipam.config")
	}
	stacks := append([]string{c.stack}, c.others...)
	commands := func(verb string) string {
		return "`gitopsctl " + verb + " " + strings.Join(stacks, "`, `gitopsctl "+verb+" ") + "`"
	}
	return plan.Reasonf(catalog.NetworkKept, "network %s keeps its old settings while tasks of %s are attached", c.Name, state.ListSome(stacks)).
		Advise("run %s, and then %s", commands("stop"), commands("start"))
}
