package discovery

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the sites of a source, each with the service that gets its requests.

// member is a service with what its own settings say about sites.
type member struct {
	key     string
	spec    *manifest.Service
	own     []Target
	labeled []host
	proxyFiles

	nodes []string // on which it runs, as far as that is known
	sight change.Sight
	// listedFor is the node for which its stack is listed. It runs elsewhere while a move waits.
	listedFor string
	stable    *member // as it was before the open deployment, or nil; it has no sites
}

// versions returns the service as it is, and as it was before the open deployment.
func (m *member) versions() []*member {
	if m.stable == nil {
		return []*member{m}
	}
	return []*member{m, m.stable}
}

func newMember(key string, spec *manifest.Service, files change.MountedFiles) *member {
	m := &member{key: key, spec: spec}
	if IsChecked(spec) {
		m.own = OwnTargets(key, spec)
		m.labeled = labeledHosts(spec)
		m.proxyFiles = readProxyFiles(spec, files)
	}
	return m
}

// source has the services of one source.
type source []*member

// targets lists its sites. Several may have the same URL; see [Catalog.identify].
func (s source) targets() (all []Target) {
	proxies := map[string]source{}
	for _, m := range s {
		for _, program := range []string{traefik, caddy} {
			if IsChecked(m.spec) && runsProxy(m.spec, program) {
				proxies[program] = append(proxies[program], m)
			}
		}
	}
	for _, m := range s {
		for _, t := range m.own {
			if isUnread := t.ExposedScheme != "" && len(proxies[traefik].readersOf(m)) == 0; !isUnread {
				all = append(all, t)
			}
		}
		for _, h := range slices.Concat(m.labeled, proxies[traefik].readersOf(m).hostsByDefault(m)) {
			if proxy := proxies[h.program].readersOf(m).nearest(m, &h); proxy != nil {
				t := proxy.through(&h, m)
				t.IsHidden = !change.MayShareMachine(proxy.spec, m.spec)
				all = append(all, t)
			}
		}
		all = append(all, s.targetsInFiles(m)...)
	}
	all = s.withoutIgnored(all)
	markProxyPorts(all)
	known := all
	for _, m := range s {
		for _, t := range declaredTargets(m.spec) {
			if IsChecked(m.spec) && !isOwnHost(t.Host, m.spec) {
				all = append(all, s.resolve(t, m, known))
			}
		}
	}
	return all[:min(len(all), maxPerSource)]
}

// hostsByDefault returns the hosts that the first default rule of some proxies gives a service.
func (s source) hostsByDefault(m *member) []host {
	at := slices.IndexFunc(s, func(proxy *member) bool { return proxy.defaultRule != "" })
	if at < 0 || !IsChecked(m.spec) {
		return nil
	}
	return hostsByDefaultRule(m.key, m.spec, s[at].defaultRule)
}

// withoutIgnored removes the hosts that their service or their proxy exempts.
//
//inplace:ok it filters targets that were just listed
func (s source) withoutIgnored(all []Target) []Target {
	for _, m := range s {
		for _, name := range m.spec.IgnoredHosts {
			var urls []string
			for _, t := range all {
				if t.Host == name && (t.Service == m.key || t.Proxy == m.key) {
					urls = append(urls, t.URL)
				}
			}
			all = slices.DeleteFunc(all, func(t Target) bool { return t.Kind != KindDeclared && slices.Contains(urls, t.URL) })
		}
	}
	return all
}

// markProxyPorts sets [Target.IsOfProxy].
func markProxyPorts(all []Target) {
	hasHosts := map[string]bool{}
	for i := range all {
		hasHosts[all[i].Receiver()] = hasHosts[all[i].Receiver()] || all[i].IsNamedHost()
	}
	for i := range all {
		all[i].IsOfProxy = all[i].Kind == KindEntrance && all[i].Host == "" && hasHosts[all[i].Service]
	}
}

// IsNamedHost reports whether a target is a host of a proxy, other than localhost.
func (t *Target) IsNamedHost() bool {
	return t.Kind == KindProxied && strings.ContainsAny(t.Host, ".{")
}

// through returns the site for a host of this proxy.
func (m *member) through(h *host, owner *member) Target {
	t := m.requestFor(h, owner)
	t.link = m.linkTo(h, &t)
	return t
}

func (m *member) requestFor(h *host, owner *member) Target {
	t := h.target(KindProxied)
	t.Service = owner.key
	t.IsDisabled = h.lacksEnable && m.needsEnable
	t.IsRestricted = h.isRestricted
	if owner != m {
		t.Proxy = m.key
		t.IsCutOff = m.isCutOff(h, owner.spec)
	}
	if h.port != 0 {
		t.SetPort(h.port, h.scheme == "https")
		return t
	}
	t.Port = cmp.Or(m.entryPoints["web"], m.entryPoints["http"], m.behindPort(80), 80)
	if h.scheme != "http" {
		t.TLSPort = cmp.Or(m.entryPoints["websecure"], m.entryPoints["https"], m.behindPort(443), 443)
	}
	if len(h.entryPoints) > 0 {
		if port := m.entryPoints[h.entryPoints[0]]; port != 0 && port != t.Port && port != t.TLSPort {
			t.Port = port // Traefik serves both protocols on each entry point
			t.TLSPort = port
		}
	}
	return t
}

// isCutOff reports whether this proxy passes a host to a task on a network that it has not joined.
func (m *member) isCutOff(h *host, to *manifest.Service) bool {
	callsTask := h.upstream.port != 0 || h.usesImagePort
	if !callsTask || m.spec.NetworkMode != "" || to.NetworkMode != "" {
		return false
	}
	isChosen := func(at manifest.Attachment) bool { return at.Network == h.network }
	if slices.ContainsFunc(to.Networks, isChosen) {
		return !slices.ContainsFunc(m.spec.Networks, isChosen)
	}
	return !m.sight.CanCall(m.spec, to)
}

// behindPort returns the container port to which a published port leads, or 0.
func (m *member) behindPort(published uint16) uint16 {
	for _, p := range m.spec.Ports {
		if p.Published == published && p.Proto() == "tcp" {
			return p.Target
		}
	}
	return 0
}

// targetsInFiles lists the hosts in a proxy's files. Each belongs to its upstream, or else to the proxy.
func (s source) targetsInFiles(proxy *member) (all []Target) {
	var ignored []string
	var hidden []Target
	for _, h := range proxy.hosts[:min(len(proxy.hosts), maxPerSource)] {
		named := s.named(h.upstream.host, proxy)
		if named == nil && s.isArriving(h.upstream.host, proxy) {
			continue
		}
		owner := cmp.Or(named, proxy)
		t := proxy.through(&h, owner)
		t.Unknown = s.findUnknown(h.upstream, proxy)
		if !strings.ContainsAny(h.host, ".~") { // many services have a server called localhost
			t.URL = proxy.key + " as " + t.URL
		}
		if !IsChecked(owner.spec) {
			ignored = append(ignored, t.URL)
		}
		if owner != proxy && h.upstream.port != 0 && len(owner.labeled) == 0 && !secretMarker.MatchString(h.host) {
			behind := h.behind()
			behind.URL = t.URL
			behind.Service = owner.key
			behind.UpstreamOf = proxy.key
			hidden = append(hidden, behind)
		}
		at := slices.IndexFunc(all, func(o Target) bool { return o.URL == t.URL })
		if at < 0 {
			all = append(all, t)
			continue
		}
		first := &all[at] // nginx often has one server for each scheme
		first.Port = cmp.Or(first.Port, t.Port)
		first.TLSPort = cmp.Or(first.TLSPort, t.TLSPort)
		if first.Proxy == "" {
			first.Service = t.Service
			first.Proxy = t.Proxy
			first.IsCutOff = t.IsCutOff
			first.Unknown = cmp.Or(first.Unknown, t.Unknown)
		}
	}
	return slices.DeleteFunc(append(all, hidden...), func(t Target) bool { return slices.Contains(ignored, t.URL) })
}

// named returns the service that a caller means by a name, or nil. Its own stack comes first, then its networks,
// and then its node. One that is out of its sight does not count.
func (s source) named(name string, caller *member) (found *member) {
	closeness := func(m *member) int {
		return 2*count(caller.sight.CanCall(m.spec, caller.spec)) + count(Overlap(m.nodes, caller.nodes))
	}
	for _, m := range s {
		switch {
		case name == "" || !change.HasName(lookup.StackName(m.key), m.spec, name):
		case lookup.StackName(m.key) == lookup.StackName(caller.key):
			return m
		case !caller.canSee(m):
		case found == nil, closeness(m) > closeness(found), closeness(found) == 0:
			found = m
		}
	}
	return found
}

// isArriving reports whether a service with a name has yet to move to a caller's machine. Its old proxy still serves it.
func (s source) isArriving(name string, caller *member) bool {
	return name != "" && slices.ContainsFunc(s, func(m *member) bool {
		return m.listedFor != "" && m.listedFor == caller.spec.Machine() && change.HasName(lookup.StackName(m.key), m.spec, name)
	})
}

// canSee reports whether two services are not isolated from each other by their machines.
func (m *member) canSee(other *member) bool {
	return change.MayShareMachine(m.spec, other.spec) || m.sight.CanCall(m.spec, other.spec)
}

// resolve finds the service that gets a declared request: the one with that name, the one that serves that host, the
// one that publishes that port, or else the declaring one. No name is looked up outside the source.
func (s source) resolve(t Target, owner *member, known []Target) Target {
	t.Service = owner.key
	site := s.findServing(&t, owner, known)
	port := max(t.Port, t.TLSPort)
	publisher := slices.IndexFunc(s, func(m *member) bool { return m.behindPort(port) != 0 && Overlap(m.nodes, owner.nodes) })
	if publisher < 0 {
		publisher = slices.IndexFunc(s, func(m *member) bool { return m.behindPort(port) != 0 && owner.canSee(m) })
	}
	switch named := s.named(t.Host, owner); {
	case site != nil:
		t.Proxy = cmp.Or(site.Proxy, site.Service)
		t.Port = site.Port
		t.TLSPort = site.TLSPort
		t.H2C = site.H2C
		t.Scheme = site.Scheme
		t.Route = site.Route
		if t.Route != nil && t.Route.StripPrefix {
			t.Path = cmp.Or(strings.TrimPrefix(t.Path, t.Route.Path), "/")
		}
	case named != nil:
		t.Proxy = named.key
		t.URL = named.key + t.URL[len(t.Host):]
	case publisher >= 0:
		t.Proxy = s[publisher].key
		t.SetPort(s[publisher].behindPort(port), t.TLSPort != 0)
	}
	if t.Proxy == t.Service {
		t.Proxy = ""
	}
	return t
}

// findServing returns the known site that serves a declared request, or nil.
func (s source) findServing(t *Target, owner *member, known []Target) *Target {
	var site *Target
	for i := range known {
		k := &known[i]
		isPrefix := k.Host == t.Host && k.Kind != KindBehind && strings.HasPrefix(t.Host+t.Path, k.URL)
		if !isPrefix || k.Route == nil && !s.isWithinSight(k.Receiver(), owner) {
			continue
		}
		isOwnRepeat := site != nil && k.URL == site.URL && !s.isBeside(site.Service, owner) && s.isBeside(k.Service, owner)
		if site == nil || len(k.URL) > len(site.URL) || isOwnRepeat {
			site = k
		}
	}
	return site
}

// isWithinSight reports whether a service is seen by another one.
func (s source) isWithinSight(key string, viewer *member) bool {
	return slices.ContainsFunc(s, func(m *member) bool { return m.key == key && viewer.canSee(m) })
}

// isBeside reports whether a service runs on a node of another one.
func (s source) isBeside(key string, other *member) bool {
	return slices.ContainsFunc(s, func(m *member) bool { return m.key == key && Overlap(m.nodes, other.nodes) })
}

// sourceOf returns the services of a revision.
func sourceOf(b *manifest.Bundle, files change.MountedFiles) (s source) {
	var stacks []*manifest.Stack
	for i := range b.Stacks {
		stacks = append(stacks, &b.Stacks[i])
	}
	sight := change.SightOf(stacks)
	for i := range b.Stacks {
		for k := range b.Stacks[i].Services {
			spec := &b.Stacks[i].Services[k]
			m := newMember(state.ServiceKey(b.Stacks[i].Name, spec.Name), spec, files)
			m.sight = sight
			if spec.Node != "" {
				m.nodes = []string{spec.Node}
			}
			s = append(s, m)
		}
	}
	return s
}

// checkedBy returns the stacks and services of a revision that have a site, or get the requests for one.
func checkedBy(b *manifest.Bundle, files change.MountedFiles) map[string]bool {
	checked := map[string]bool{}
	for _, t := range sourceOf(b, files).targets() {
		for _, key := range []string{t.Service, t.Proxy} {
			checked[key] = true
			checked[lookup.StackName(key)] = true
		}
	}
	return checked
}

// ClosedHosts returns the hosts in the labels of a service that a revision no longer has on its machine, and those that
// lose their proxy because the service is listed for a node. next may be nil.
func ClosedHosts(old, next *manifest.Service, b *manifest.Bundle, files change.MountedFiles) []string {
	if old == nil || next != nil && next.IgnoresAnswers {
		return nil
	}
	closed := map[string]bool{}
	hidden := hiddenHosts(old, next, b)
	for _, h := range labeledHosts(old) {
		isSame := func(o host) bool { return o.host == h.host && o.lacksEnable == h.lacksEnable }
		if isKept := next != nil && slices.ContainsFunc(labeledHosts(next), isSame); !isKept && !h.isSecret {
			closed[h.host] = true
		}
	}
	if len(closed) == 0 {
		return hidden
	}
	s := sourceOf(b, files)
	all := s.targets()
	isDisabled := map[string]bool{}
	for _, t := range all {
		isDisabled[t.Service] = isDisabled[t.Service] || t.IsDisabled
	}
	for _, t := range all {
		isServed := closed[t.Host] && (t.Kind == KindEntrance || !isDisabled[t.Service])
		if isServed && (t.Route != nil || s.isWithinSight(t.Receiver(), &member{spec: old})) {
			delete(closed, t.Host)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(append(state.Keys(closed), hidden...))))
}

// hiddenHosts returns the sorted hosts that no proxy of a revision reads any more, because a service gets another
// machine. That service has the labels, or is the proxy.
func hiddenHosts(old, next *manifest.Service, b *manifest.Bundle) []string {
	if next == nil || next.Machine() == "" || next.Machine() == old.Machine() {
		return nil
	}
	var specs []*manifest.Service
	for i := range b.Stacks {
		for k := range b.Stacks[i].Services {
			specs = append(specs, &b.Stacks[i].Services[k])
		}
	}
	isRead := func(h host, owner *manifest.Service) bool {
		return slices.ContainsFunc(specs, func(proxy *manifest.Service) bool {
			return change.MayShareMachine(proxy, owner) && runsProxy(proxy, h.program)
		})
	}
	hidden := map[string]bool{}
	add := func(owner *manifest.Service, wasRead func(host) bool) {
		for _, h := range labeledHosts(owner) {
			if IsChecked(owner) && !h.isSecret && wasRead(h) && !isRead(h, owner) {
				hidden[h.host] = true
			}
		}
	}
	add(next, func(h host) bool { return isRead(h, old) })
	for i := 0; IsProxy(old) && i < len(specs); i++ {
		add(specs[i], func(h host) bool { return runsProxy(old, h.program) && change.MayShareMachine(old, specs[i]) })
	}
	return state.Keys(hidden)
}

// Unchecked returns the services that some steps start or replace, and that have neither a health check nor a
// site. For one without a published port, any site of its stack will do.
func Unchecked(b *manifest.Bundle, files change.MountedFiles, steps []plan.Step) (keys []string) {
	var hasSites map[string]bool
	revision := change.Revision{Bundle: b}
	hasOwnCheck := func(c manifest.Container) bool {
		return c.Health != nil && !c.Health.Disabled || c.Probe != nil || c.Readiness != nil
	}
	for _, step := range steps {
		stack := revision.Rendered(step.Stack)
		if stack == nil || step.Action != plan.ActCreate && step.Action != plan.ActReplace {
			continue
		}
		spec := stack.Service(step.Service)
		if spec == nil || !IsChecked(spec) || slices.ContainsFunc(spec.Containers, hasOwnCheck) {
			continue
		}
		if hasSites == nil {
			hasSites = checkedBy(b, files)
		}
		key := state.ServiceKey(step.Stack, step.Service)
		if !hasSites[step.Stack] || len(spec.Ports) > 0 && !hasSites[key] {
			keys = append(keys, key)
		}
	}
	return slices.Compact(keys)
}
