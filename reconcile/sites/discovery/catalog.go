package discovery

import (
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Catalog has the targets of a cluster. It reads each spec once.
type Catalog struct {
	index   uint64
	specs   []deployed
	members map[deployed]*member
	sight   change.Sight
	nodes   map[string][]string // by service
	sites   map[string]*Target  // by ID
	trials  map[string]*Target
}

// deployed is a service with the hashes of its target and of its spec in the stack's stable release. machine is
// the one for which the applied release lists it.
type deployed struct{ source, key, spec, stable, machine string }

// NodesOf returns the nodes on which a service runs or last ran, as of the last call of Targets.
func (c *Catalog) NodesOf(key string) []string { return c.nodes[key] }

// Targets returns all that is checked in a view, by ID.
func (c *Catalog) Targets(v *state.View, files change.MountedFiles) map[string]*Target {
	hasChanged := func(table string) bool {
		keys, isComplete := v.Since(c.index, table)
		return len(keys) > 0 || !isComplete || c.index == 0
	}
	if hasChanged("services") || hasChanged("stacks") || hasChanged("tasks") {
		c.update(v, files)
	}
	c.index = v.Index
	all := clientTargets(v)
	maps.Copy(all, c.sites)
	maps.Copy(all, c.trials)
	return all
}

func (c *Catalog) update(v *state.View, files change.MountedFiles) {
	var staying, leaving, withheld []deployed
	located := map[string][]string{}
	for name, stack := range v.Stacks.All() {
		s := &stack.Value
		applied := v.AppliedRelease(s)
		listedFor := lookup.Release(v, s.Applied).Stack.Node
		isStuck := s.Waits != nil || deployment.HasRolloutFailed(s) || hasLostSuccessor(v, s) // what has left Git serves for now
		for key, e := range v.Services.Below(name + "/") {
			d := deployed{s.Source, key, e.Value.Target, lookup.Release(v, s.Stable).Services[key[len(name)+1:]], listedFor}
			if located[key] = nodes.OfService(v, key); len(located[key]) == 0 { // it is between two tasks, or asleep
				located[key] = c.nodes[key]
			}
			switch {
			case e.Value.Removing || change.WasHandedOver(&e.Value):
			case !change.DepartureOf(s, applied, key[len(name)+1:]).WillBeRemoved():
				staying = append(staying, d)
			case isStuck:
				leaving = append(leaving, d)
			}
			if len(e.Value.Withheld) > 0 {
				withheld = append(withheld, d)
			}
		}
	}
	specs := slices.Concat(staying, leaving)
	sight := v.OverlayNetworks()
	if !slices.Equal(specs, c.specs) || !maps.EqualFunc(located, c.nodes, slices.Equal) || !maps.Equal(sight, c.sight) {
		c.sight = sight
		c.specs = specs
		c.nodes = located
		c.discover(v, files)
	}
	c.trials = map[string]*Target{}
	for _, d := range withheld {
		c.addTrials(v, d, lookup.Service(v, d.key).Withheld)
	}
}

// hasLostSuccessor reports whether a stack keeps services for another one that has gone back.
func hasLostSuccessor(v *state.View, s *state.Stack) bool {
	hasGoneBack := func(name string) bool { return deployment.WentBack(*lookup.Stack(v, name)) }
	return change.IsKeeping(s) && slices.ContainsFunc(slices.Concat(s.Ties.Awaits, s.Ties.Follows), hasGoneBack)
}

func (c *Catalog) discover(v *state.View, files change.MountedFiles) {
	known := c.members
	c.members = map[deployed]*member{}
	sources := map[string]source{}
	for _, d := range c.specs {
		m := known[d]
		if m == nil {
			m = newMember(d.key, v.ServiceSpec(d.spec), files)
			m.listedFor = d.machine
			if old := v.FindSpec(d.stable); old != nil && d.stable != d.spec {
				m.stable = &member{key: d.key, spec: old}
				if IsProxy(old) {
					m.stable.proxyFiles = readProxyFiles(old, files)
				}
			}
		}
		for _, version := range m.versions() {
			version.nodes = c.nodes[d.key]
			version.sight = c.sight
		}
		c.members[d] = m
		sources[d.source] = append(sources[d.source], m)
	}
	c.sites = map[string]*Target{}
	for _, name := range state.Keys(sources) {
		c.identify(v, name, sources[name].targets())
	}
}

func (c *Catalog) addTrials(v *state.View, d deployed, withheld []int) {
	var proxied, upstreams []Target
	for _, id := range state.Keys(c.sites) {
		if t := c.sites[id]; (t.Kind == KindProxied && t.Proxy == d.key || t.IsNamedHost() && t.Receiver() == d.key) && !t.IsHidden {
			proxied = append(proxied, *t)
		} else if t.UpstreamOf != "" && t.Service == d.key && len(upstreams) < MaxPerService {
			upstreams = append(upstreams, *t)
		}
	}
	proxied = proxied[:min(len(proxied), MaxPerService)]
	for task, e := range v.TasksOf(d.key) {
		if !slices.Contains(withheld, e.Value.Gen) {
			continue
		}
		for _, t := range slices.Concat(OwnTargets(d.key, v.ServiceSpec(e.Value.Spec)), proxied, upstreams) {
			t.Task = task
			t.IsOfProxy = t.Kind == KindEntrance && t.Host == "" && slices.ContainsFunc(proxied, func(p Target) bool { return p.IsNamedHost() })
			c.trials[TrialID(IDAmong(c.sites, &t, d.source), task)] = &t
		}
	}
}

// clientTargets has a target for each route on which clients get errors.
func clientTargets(v *state.View) map[string]*Target {
	all := map[string]*Target{}
	for id, node := range v.Nodes.All() {
		if !IsTrusted(&node.Value) {
			continue
		}
		for name, e := range state.RouteFaults.OnNode(id).All(v) {
			t := &Target{Kind: KindClients, URL: "route " + e.Value.URL, Fault: e}
			t.Service = state.ServiceKey(lookup.StackName(name), e.Value.Service)
			svc := v.Services.Ref(t.Service)
			isMeant := svc != nil && !svc.Value.Removing && !v.ServiceSpec(svc.Value.Target).IgnoresAnswers
			if other := all[t.id(t.Service)]; isMeant && (other == nil || e.At.After(other.Fault.At)) {
				all[t.id(t.Service)] = t
			}
		}
	}
	return all
}

// IsTrusted reports whether the errors that a node has counted are current. A restricted worker could forge them.
func IsTrusted(n *state.Node) bool { return n.Gone == nil && !n.Restricted }
