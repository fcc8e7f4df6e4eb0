package sites

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds what a failing site needs. That is partly a guess, which limits the rollbacks for an observed failure.
// Only the checker reads mounted files, so it stores its result in [state.Site.Needs], and the decision continues there.

// Databases returns the keys of the databases that a service of a stack uses.
type Databases func(stack string, client *manifest.Service) []string

// Needs follows the dependencies in one view. It reads the settings of each service once.
type Needs struct {
	*Groups
	DatabasesOf Databases // may be nil

	files   change.MountedFiles
	specs   map[string][]*manifest.Service // by stack
	callees map[user][]string
}

// user is a service of a stack. Stacks can share a spec.
type user struct {
	stack string
	spec  *manifest.Service
}

// Stacks returns the stacks that a site needs, directly or through others, including its own. That of its proxy is
// among them only if something else leads there.
func (n *Needs) Stacks(site *state.Site) []string {
	from := slices.Concat([]string{site.Stack}, strings.Fields(site.Needs), n.stacksAtPort(site))
	return n.follow(site, from, n.ProxiesOf(site))
}

// ProxiesOf returns the keys of the services through which the service of a site is requested.
func (g *Groups) ProxiesOf(site *state.Site) (proxies []string) {
	for _, other := range g.SitesOf(site.Stack) {
		if isOfSameService(other, site) {
			proxies = append(proxies, other.Proxy, other.UpstreamOf)
		}
	}
	return slices.DeleteFunc(proxies, func(key string) bool { return key == "" })
}

func isOfSameService(a, b *state.Site) bool { return a.Stack == b.Stack && a.Service == b.Service }

// stacksAtPort returns the stacks that may listen at the node's address to which a proxy passes a site.
func (n *Needs) stacksAtPort(site *state.Site) (names []string) {
	if site.HostPort == 0 {
		return nil
	}
	for _, stack := range n.servingAtPort(lookup.Stack(n.View, site.Stack).Source, site.HostPort) {
		names = append(names, stack.Name)
	}
	return names
}

// follow returns some stacks and all that they need, sorted. A proxy names every application behind it, so no need
// passes through one.
func (n *Needs) follow(site *state.Site, from, proxies []string) []string {
	isProxy := func(key string) bool { return slices.Contains(proxies, key) }
	found := map[string]bool{}
	for len(from) > 0 {
		stack := from[0]
		if from = from[1:]; found[stack] {
			continue
		}
		found[stack] = true
		hasProxy := slices.ContainsFunc(proxies, func(key string) bool { return lookup.StackName(key) == stack })
		if !hasProxy || stack == site.Stack {
			from = append(from, n.declaredBy(stack)...)
		}
		for _, spec := range n.specsOf(stack) {
			if isProxy(state.ServiceKey(stack, spec.Name)) {
				continue
			}
			for _, key := range n.calleesOf(stack, spec) {
				if !isProxy(key) {
					from = append(from, lookup.StackName(key))
				}
			}
		}
	}
	return state.Keys(found)
}

// declaredBy returns the stacks on which one depends, or to which it is tied.
func (n *Needs) declaredBy(stack string) []string {
	names := slices.Concat(lookup.Applied(n.View, stack).Stack.DependsOn, lookup.Ties(lookup.Stack(n.View, stack)).Follows)
	for name, e := range n.View.Stacks.All() {
		if slices.Contains(lookup.Ties(&e.Value).Follows, stack) {
			names = append(names, name)
		}
	}
	return names
}

// specsOf returns the services of a stack as they are, and as they were before its deployment. A bad commit may have
// removed the very name that is called.
func (n *Needs) specsOf(stack string) []*manifest.Service {
	specs, isKnown := n.specs[stack]
	if isKnown {
		return specs
	}
	s := lookup.Stack(n.View, stack)
	hashes := slices.Concat(lookup.Hashes(lookup.Release(n.View, s.Applied)), lookup.Hashes(lookup.Release(n.View, s.Stable)))
	for _, hash := range slices.Compact(slices.Sorted(slices.Values(hashes))) {
		if spec := n.View.FindSpec(hash); spec != nil {
			specs = append(specs, spec)
		}
	}
	if n.specs == nil {
		n.specs = map[string][]*manifest.Service{}
	}
	n.specs[stack] = specs
	return specs
}

// calleesOf returns the keys of the services that one depends on, uses as its databases, or names in its settings.
func (n *Needs) calleesOf(stack string, spec *manifest.Service) []string {
	keys, isKnown := n.callees[user{stack, spec}]
	if isKnown {
		return keys
	}
	for _, d := range spec.DependsOn {
		keys = append(keys, state.ServiceKey(stack, d.Service))
	}
	if n.DatabasesOf != nil {
		keys = append(keys, n.DatabasesOf(stack, spec)...)
	}
	caller := change.NewCaller(spec, n.files)
	group := n.groupOf(stack)
	for _, other := range n.stacks[group] {
		for _, callee := range n.specsOf(other.Name) {
			if n.isNamed(caller, user{stack, spec}, user{other.Name, callee}) {
				keys = append(keys, state.ServiceKey(other.Name, callee.Name))
			}
		}
	}
	if n.callees == nil {
		n.callees = map[user][]string{}
	}
	n.callees[user{stack, spec}] = keys
	return keys
}

// isNamed reports whether the settings of a service use a name of another one as an address. A name that the caller's
// own stack has leads there.
func (n *Needs) isNamed(settings change.Caller, caller, callee user) bool {
	isShadowed := func(name string) bool {
		hasName := func(own *manifest.Service) bool { return change.HasName(caller.stack, own, name) }
		return caller.stack != callee.stack && slices.ContainsFunc(lookup.Specs(n.View, lookup.Applied(n.View, caller.stack)), hasName)
	}
	return slices.ContainsFunc(change.NamesFor(caller.spec, callee.stack, callee.spec), func(name change.Holding) bool {
		return settings.Call(name, callee.stack) != "" && !isShadowed(name.Value)
	})
}

// CalledBy returns the keys of the services of its source that the service of a site calls, directly or through
// others, nearest first.
func (n *Needs) CalledBy(site *state.Site) []string {
	proxies := n.ProxiesOf(site)
	source := lookup.Stack(n.View, site.Stack).Source
	found := []string{state.ServiceKey(site.Stack, site.Service)}
	for i := 0; i < len(found); i++ {
		spec := n.View.ServiceSpec(lookup.Service(n.View, found[i]).Target)
		for _, key := range n.calleesOf(lookup.StackName(found[i]), spec) {
			callee := n.View.FindSpec(lookup.Service(n.View, key).Target)
			isServer := callee != nil && !callee.Job() && lookup.Stack(n.View, lookup.StackName(key)).Source == source
			if isServer && !slices.Contains(proxies, key) && !slices.Contains(found, key) {
				found = append(found, key)
			}
		}
	}
	return found[1:]
}

// FindStopped returns the key of a service that a user has stopped, and that the service of a site calls, directly or
// through others, or else of one in a needed stack that is stopped as a whole. It returns "" if there is none.
func (n *Needs) FindStopped(site *state.Site) string {
	for _, key := range n.CalledBy(site) {
		if stack, service, _ := strings.Cut(key, "/"); deployment.IsStopped(n.View, stack, service) {
			return key
		}
	}
	for stack := range strings.FieldsSeq(site.Needs) {
		servers := slices.DeleteFunc(lookup.Specs(n.View, lookup.Applied(n.View, stack)), (*manifest.Service).Job)
		runs := func(spec *manifest.Service) bool { return !deployment.IsStopped(n.View, stack, spec.Name) }
		isOfSource := lookup.Stack(n.View, stack).Source == lookup.Stack(n.View, site.Stack).Source
		if isOfSource && len(servers) > 0 && !slices.ContainsFunc(servers, runs) {
			return state.ServiceKey(stack, servers[0].Name)
		}
	}
	return ""
}

// findNeeds returns [state.Site.Needs].
func (r *round) findNeeds(t *discovery.Target, s *state.Site) string {
	from := []string{s.Stack}
	var proxies []string
	isReceiverAProxy := false
	for _, id := range r.ids {
		other := r.targets[id]
		if other == nil || other.Kind != discovery.KindProxied || other.Proxy == "" {
			continue
		}
		if other.Service == t.Service || other.Proxy == t.Proxy {
			proxies = append(proxies, other.Proxy)
		}
		isReceiverAProxy = isReceiverAProxy || other.Proxy == t.Proxy
	}
	if t.Proxy != "" && !isReceiverAProxy { // a declared check names that service
		from = append(from, lookup.StackName(t.Proxy))
	}
	if u := t.Unknown; u.Address != "" && !u.IsLoopback { // the site belongs to its proxy for lack of a service
		proxies = append(proxies, t.Service)
		from = append(from, r.formerHolders(s, u.Address)...)
	}
	stacks := r.needs.follow(s, from, proxies)
	return strings.Join(slices.DeleteFunc(stacks, func(name string) bool { return name == s.Stack }), " ")
}

// formerHolders returns the stacks that had the name of an upstream before their deployments.
func (r *round) formerHolders(s *state.Site, address string) (names []string) {
	host, _, _ := strings.Cut(address, ":")
	for _, stack := range r.groups.StacksOf(s) {
		hasName := func(spec *manifest.Service) bool { return change.HasName(stack.Name, spec, host) }
		if slices.ContainsFunc(r.needs.specsOf(stack.Name), hasName) {
			names = append(names, stack.Name)
		}
	}
	return names
}
