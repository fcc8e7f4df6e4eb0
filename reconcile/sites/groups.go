package sites

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Groups has the stacks and sites of one view, by the networks that connect them. It reads the view on first use.
type Groups struct {
	View *state.View

	groups   map[string]string   // by stack
	atPorts  map[string][]string // the further groups of a stack; see groupAtPort
	machines *machines
	stacks   map[string][]*state.Stack
	active   map[string][]*state.Stack // those that are not off
	sites    map[string][]*state.Site
	off      map[*state.Site][]string // see offStacks
	byID     map[string]*state.Site
	ids      map[*state.Site]string
	tasks    map[[2]string]taskSet    // by stack and proxy
	trials   map[string][]*state.Site // by task

	upstreams map[string][]string // the IDs of the sites that the files of proxies give a service
}

func (g *Groups) groupOf(stack string) string {
	if g.groups == nil {
		var index routes.Index
		g.machines = readMachines(g.View)
		g.groups = map[string]string{}
		g.atPorts = map[string][]string{}
		g.stacks = map[string][]*state.Stack{}
		g.active = map[string][]*state.Stack{}
		hasAbsentNode := len(absentNodes(g.View)) > 0
		for name := range g.View.Stacks.All() {
			s := &g.View.Stacks.Ref(name).Value
			group := index.Group(g.View, s)
			g.groups[name] = group
			g.stacks[group] = append(g.stacks[group], s)
			if !hasAbsentNode || !nodes.IsStackOff(g.View, name) {
				g.active[group] = append(g.active[group], s)
			}
		}
	}
	return g.groups[stack]
}

// groupsOf returns the group of a site's stack, and that of its proxy, which may use the host's network. If the
// upstream is a node's address, the other one has the stacks that may listen there.
func (g *Groups) groupsOf(s *state.Site) (own, other string) {
	own = g.groupOf(s.Stack)
	if other = g.groupOf(lookup.StackName(s.Proxy)); other == own {
		other = ""
	}
	if other == "" && s.HostPort != 0 {
		other = g.groupAtPort(own, lookup.Stack(g.View, s.Stack).Source, s.HostPort)
	}
	return own, other
}

// groupAtPort returns a group of the stacks outside another that may listen at a port of a node.
func (g *Groups) groupAtPort(outside, source string, port uint16) string {
	group := fmt.Sprint(outside, " ", port)
	if _, isKnown := g.stacks[group]; isKnown {
		return group
	}
	stacks := g.servingAtPort(source, port)
	g.stacks[group] = slices.DeleteFunc(stacks, func(s *state.Stack) bool { return g.groups[s.Name] == outside })
	for _, s := range g.stacks[group] {
		g.atPorts[s.Name] = append(g.atPorts[s.Name], group)
		if slices.Contains(g.active[g.groups[s.Name]], s) {
			g.active[group] = append(g.active[group], s)
		}
	}
	return group
}

// servingAtPort returns the stacks of a source that publish a port, or else those that use the host's network.
func (g *Groups) servingAtPort(source string, port uint16) []*state.Stack {
	having := func(matches func(*manifest.Service) bool) (all []*state.Stack) {
		for name := range g.View.Stacks.All() {
			s := &g.View.Stacks.Ref(name).Value
			has := func(a *state.Applied) bool {
				return slices.ContainsFunc(lookup.Specs(g.View, lookup.Release(g.View, a)), matches)
			}
			if s.Source == source && (has(s.Applied) || has(s.Stable)) {
				all = append(all, s)
			}
		}
		return all
	}
	stacks := having(func(spec *manifest.Service) bool {
		return slices.ContainsFunc(spec.Ports, func(p manifest.Port) bool { return p.Published == port })
	})
	if len(stacks) == 0 {
		stacks = having(func(spec *manifest.Service) bool { return spec.NetworkMode == "host" })
	}
	return stacks
}

// StacksOf returns the stacks that may be behind a site.
func (g *Groups) StacksOf(s *state.Site) []*state.Stack {
	own, other := g.groupsOf(s)
	return g.withinSight(s, append(slices.Clip(g.stacks[own]), g.stacks[other]...))
}

// ActiveStacksOf is [Groups.StacksOf] without the stacks whose nodes are off. Their deployments change nothing.
func (g *Groups) ActiveStacksOf(s *state.Site) []*state.Stack {
	own, other := g.groupsOf(s)
	return g.withinSight(s, append(slices.Clip(g.active[own]), g.active[other]...))
}

// withinSight leaves out the stacks of other machines than a site's.
func (g *Groups) withinSight(s *state.Site, stacks []*state.Stack) (seen []*state.Stack) {
	if !g.machines.isListed(s.Stack) {
		return stacks
	}
	for _, stack := range stacks {
		if g.machines.mayBeBehind(g.View, stack.Name, s) {
			seen = append(seen, stack)
		}
	}
	return seen
}

// scopeOf returns a key that is equal only for sites with the same [Groups.StacksOf].
func (g *Groups) scopeOf(s *state.Site) [2]string {
	own, other := g.groupsOf(s)
	if g.machines.isListed(s.Stack) {
		return [2]string{"/" + s.Stack, s.Proxy}
	}
	return [2]string{own, other}
}

func absentNodes(v *state.View) (all []*state.Node) {
	for id := range v.Nodes.All() {
		if nodes.IsAbsent(v, id) {
			all = append(all, &v.Nodes.Ref(id).Value)
		}
	}
	return all
}

// offStacks returns the stacks of a site's service and proxy, if their nodes are off. An upstream that is the address
// of such a node is in no stack, and adds "".
func offStacks(v *state.View, s *state.Site, absent []*state.Node) (stacks []string) {
	if len(absent) == 0 {
		return nil
	}
	for _, key := range []string{state.ServiceKey(s.Stack, s.Service), s.Proxy} {
		if key != "" && nodes.IsServiceOff(v, key) {
			stacks = append(stacks, lookup.StackName(key))
		}
	}
	host, _, _ := strings.Cut(s.AcceptedUpstream, ":")
	isUpstream := func(n *state.Node) bool { return slices.Contains([]string{n.Addr, n.Name, n.Hostname}, host) }
	if host != "" && slices.ContainsFunc(absent, isUpstream) {
		stacks = append(stacks, "")
	}
	return stacks
}

func (g *Groups) readSites() {
	if g.byID != nil {
		return
	}
	g.byID = map[string]*state.Site{}
	g.ids = map[*state.Site]string{}
	g.sites = map[string][]*state.Site{}
	g.trials = map[string][]*state.Site{}
	g.upstreams = map[string][]string{}
	g.off = map[*state.Site][]string{}
	absent := absentNodes(g.View)
	for name, e := range state.Sites.All(g.View) {
		g.byID[idOf(name)] = &e.Value
		g.ids[&e.Value] = idOf(name)
		if e.Value.IsTrial {
			g.trials[e.Value.Task] = append(g.trials[e.Value.Task], &e.Value)
			continue
		}
		if key := state.ServiceKey(e.Value.Stack, e.Value.Service); e.Value.UpstreamOf != "" && e.Value.Grade != state.SiteDoubted {
			g.upstreams[key] = append(g.upstreams[key], idOf(name))
		}
		if stacks := offStacks(g.View, &e.Value, absent); len(stacks) > 0 {
			g.off[&e.Value] = stacks
		}
		own, other := g.groupsOf(&e.Value)
		for _, group := range []string{own, other} {
			if group != "" {
				g.sites[group] = append(g.sites[group], &e.Value)
			}
		}
	}
}

// SitesOf returns the sites that a stack may be behind. A site that needs a node which is off says nothing about the
// stacks on other nodes.
func (g *Groups) SitesOf(stack string) []*state.Site {
	if g.readSites(); len(g.sites) == 0 {
		return nil
	}
	all := g.sites[g.groupOf(stack)]
	for _, group := range g.atPorts[stack] {
		all = append(slices.Clip(all), g.sites[group]...)
	}
	if len(g.off) == 0 && !g.machines.isListed(stack) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(s *state.Site) bool {
		isOff := len(g.off[s]) > 0 && !slices.Contains(g.off[s], stack)
		return isOff || !g.machines.mayBeBehind(g.View, stack, s)
	})
}

// IDOf returns the ID of a site that [Groups.SitesOf] has returned.
func (g *Groups) IDOf(s *state.Site) string { return g.ids[s] }

// Trials returns a record for each request that a new task must answer because its predecessors have. It is empty if
// the task has not been asked yet.
func (g *Groups) Trials(stack *state.Stack, spec *manifest.Service, task string) (all []state.Site) {
	if g.readSites(); len(g.byID) == 0 {
		return nil
	}
	for _, t := range discovery.OwnTargets(state.ServiceKey(stack.Name, spec.Name), spec) {
		id := discovery.IDAmong(g.byID, &t, stack.Source)
		trial := g.byID[discovery.TrialID(id, task)]
		if site := g.byID[id]; site == nil || !needsTrial(g.View, site, trial) || wasClosed(g.View, &t, site) {
			continue
		}
		all = append(all, *cmp.Or(trial, &state.Site{URL: t.ShownURL()}))
	}
	if !discovery.IsChecked(spec) {
		return all
	}
	ids := g.upstreams[state.ServiceKey(stack.Name, spec.Name)]
	for _, id := range ids[:min(len(ids), discovery.MaxPerService)] {
		trial := g.byID[discovery.TrialID(id, task)]
		if site := g.byID[id]; needsTrial(g.View, site, trial) && isUnchanged(g.View, site.UpstreamOf) { // otherwise the port may be moving
			all = append(all, *cmp.Or(trial, &state.Site{URL: site.URL}))
		}
	}
	return all
}

// wasClosed reports whether the published port of a site was closed before the update, while another one worked.
func wasClosed(v *state.View, t *discovery.Target, site *state.Site) bool {
	before := lookup.Service(v, t.Service).Baseline
	isPort := t.Kind == discovery.KindEntrance && t.Route == nil && site.Port != 0
	if !isPort || site.Grade == state.SiteWorking || before == nil || len(before.Entrances) == 0 {
		return false
	}
	return !slices.Contains(before.Open, fmt.Sprint(site.Port, "/tcp"))
}

// isUnchanged reports whether a service runs what Git wants, and no deployment is changing it.
func isUnchanged(v *state.View, key string) bool {
	name, service, _ := strings.Cut(key, "/")
	stack := lookup.Stack(v, name)
	stable := lookup.Release(v, stack.Stable).Services[service]
	return stable == lookup.ReleaseByHash(v, stack.Wanted.Release).Services[service] && stable == lookup.Service(v, key).Target
}

// HasWorkingTrial reports whether a withheld task serves any site: its own, or one for which it is the proxy.
func (g *Groups) HasWorkingTrial(task string) bool {
	g.readSites()
	return slices.ContainsFunc(g.trials[task], func(s *state.Site) bool { return s.Grade == state.SiteWorking })
}

// failsOwnTrial reports whether a withheld task fails one of the requests that [Groups.Trials] lists.
func (g *Groups) failsOwnTrial(task string) bool {
	g.readSites()
	return slices.ContainsFunc(g.trials[task], func(s *state.Site) bool { return s.Proxy == "" && s.Grade == state.SiteFailing })
}

// isBaseline reports whether a site worked before the open deployments.
func isBaseline(s *state.Site) bool { return s.Good != "" && !s.IsUnrelated && !s.IsOutside }

func idOf(recordName string) string {
	_, id, _ := strings.Cut(recordName, "/")
	return id
}

// Of returns the sites of a stack, sorted.
func Of(v *state.View, stack string) (all []state.Site) {
	if v.Records.Len() == 0 {
		return nil
	}
	for _, e := range state.Sites.Below(v, stack+"/") {
		if !e.Value.IsTrial {
			all = append(all, e.Value)
		}
	}
	slices.SortStableFunc(all, func(a, b state.Site) int { return strings.Compare(a.URL+" "+a.Proxy, b.URL+" "+b.Proxy) })
	return all
}
