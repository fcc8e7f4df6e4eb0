package routes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// claim is a stack's use of a route or a host port.
type claim struct {
	stack, source string
	route         *manifest.Route // nil for a published port
}

// Claims records which stacks use which hosts, paths and ingress ports.
type Claims struct {
	settings  IngressSettings
	hosts     map[string][]claim
	routed    map[uint16]string // a stack whose routes need the port
	published map[uint16]string // a stack that publishes the port
	unlisted  map[uint16]string // the same, without listed stacks
	listed    map[machinePort]string
	view      *state.View // set by NewClaims
}

// Successor returns the rendering that is about to replace a deployed stack, an empty stack if it
// is being removed, or nil if it stays as it is.
type Successor func(*state.Stack) *manifest.Stack

// NewClaims collects what the stacks run, are about to run or may roll back to. A stack with a
// successor keeps only what the successor uses too, so that one commit can move a route.
func NewClaims(v *state.View, successor Successor) *Claims {
	c := newClaims(SettingsOf(v).Value)
	c.view = v
	for name := range v.Stacks.All() {
		stack := &v.Stacks.Ref(name).Value
		var kept *Claims
		if next := successor(stack); next != nil {
			kept = newClaims(c.settings)
			kept.Add(stack.Source, next)
		}
		for _, hash := range specsInUse(v, stack) {
			c.add(claim{stack: name, source: stack.Source}, v.ServiceSpec(hash), kept)
		}
	}
	return c
}

func newClaims(settings IngressSettings) *Claims {
	return &Claims{
		settings: settings, hosts: map[string][]claim{}, routed: map[uint16]string{},
		published: map[uint16]string{}, unlisted: map[uint16]string{}, listed: map[machinePort]string{},
	}
}

func specsInUse(v *state.View, stack *state.Stack) (hashes []string) {
	for _, e := range v.Services.Below(stack.Name + "/") {
		hashes = append(hashes, e.Value.Target, e.Value.Stable)
	}
	hashes = append(hashes, lookup.Hashes(lookup.Release(v, stack.Applied))...)
	if stack.Wanted.Decision == state.DecisionAccepted {
		hashes = append(hashes, lookup.Hashes(lookup.ReleaseByHash(v, stack.Wanted.Release))...)
	}
	slices.Sort(hashes)
	return slices.Compact(hashes)
}

// Add records the claims of an accepted stack.
func (c *Claims) Add(source string, stack *manifest.Stack) {
	for i := range stack.Services {
		c.add(claim{stack: stack.Name, source: source}, &stack.Services[i], nil)
	}
}

// add records the claims of a service. If kept is not nil, it skips those that kept lacks.
func (c *Claims) add(owner claim, s *manifest.Service, kept *Claims) {
	for _, p := range s.Ports {
		if p.Proto() == "tcp" && (kept == nil || kept.published[p.Published] != "") {
			c.published[p.Published] = owner.stack
		}
		if p.Proto() == "tcp" && s.Machine() == "" && (kept == nil || kept.unlisted[p.Published] != "") {
			c.unlisted[p.Published] = owner.stack
		}
	}
	c.addListedPorts(owner.stack, s.Machine(), s, kept)
	for i := range s.Routes {
		owner.route = &s.Routes[i]
		if kept != nil {
			owner.route = kept.held(owner.stack, owner.route)
		}
		if r := owner.route; r != nil && !r.Internal {
			c.hosts[r.Host] = append(c.hosts[r.Host], owner)
			for _, port := range c.settings.Ports(r) {
				c.routed[port] = owner.stack
			}
		}
	}
}

// held returns the stack's route with the same host and path, or nil.
func (c *Claims) held(stack string, r *manifest.Route) *manifest.Route {
	for _, other := range c.hosts[r.Host] {
		if other.stack == stack && hasSamePaths(other.route, r) {
			return other.route
		}
	}
	return nil
}

func hasSamePaths(a, b *manifest.Route) bool {
	return a.Path == b.Path && a.Exact == b.Exact && a.PathRegex == b.PathRegex
}

// Publisher returns a stack that publishes a TCP port, or "".
func (c *Claims) Publisher(port uint16) string { return c.published[port] }

// HostUser returns a stack that has a route for exactly this host, or "".
func (c *Claims) HostUser(host string) string {
	if claims := c.hosts[host]; len(claims) > 0 {
		return claims[0].stack
	}
	return ""
}

// Check returns the first conflict between a stack and the claims, or nil.
func (c *Claims) Check(source string, stack *manifest.Stack) *state.Reason {
	const portFix = "remove one of them, or move the ingress with `gitopsctl ingress set`"
	own := newClaims(c.settings)
	own.Add(source, stack)
	lastHolder := c.lastHolder(own)
	reject := func(id, field, next, format string, args ...any) *state.Reason {
		why := state.Reason{ID: id, Message: Locate(stack.Origin(field), fmt.Sprintf(format, args...))}
		return new(why.Advise("%s", next))
	}
	for i := range stack.Services {
		s := &stack.Services[i]
		for k := range s.Routes {
			r, field := &s.Routes[k], manifest.RouteField(s.Name, k)
			if conflict, fix := c.conflict(claim{stack.Name, source, r}); conflict != "" {
				return reject(catalog.RouteConflict, field, fix, "route %s %s", r.URL(s.Name), conflict)
			}
			if !r.Internal && c.held(stack.Name, r) == nil && c.isOnRepeatedSubnet(s) {
				return reject(catalog.RouteConflict, field, "give the network its own name and subnet, or publish a port instead",
					"route %s leads to network %s, whose addresses another node repeats", r.URL(s.Name), s.Networks[0].Network)
			}
			for _, port := range c.settings.Ports(r) {
				if s.NetworkMode == "host" && r.Port == port {
					const loop = "route %s leads to host port %d, which the ingress itself uses"
					return reject(catalog.RoutePort, field, "set the route's port", loop, r.URL(s.Name), port)
				}
				if by := cmp.Or(c.unlisted[port], own.unlisted[port]); by != "" {
					return reject(catalog.RoutePort, field, portFix, "route %s needs port %d, which stack %s publishes",
						r.URL(s.Name), port, by)
				}
				if lastHolder != "" {
					return reject(catalog.RoutePort, field, portFix, "route %s has no node to serve it: listed stacks such as %s "+
						"publish the ports of the ingress on every node", r.URL(s.Name), lastHolder)
				}
			}
		}
		if s.Machine() != "" && lastHolder == "" {
			continue // the ingress skips its node
		}
		for _, p := range s.Ports {
			isUIPort := p.Published == c.settings.HTTPPort || p.Published == c.settings.HTTPSPort
			if isUIPort && c.settings.UIHost != "" && p.Proto() == "tcp" {
				return reject(catalog.RoutePort, s.Name+".ports", portFix, "port %d serves the web UI", p.Published)
			}
			if by := c.routed[p.Published]; by != "" && p.Proto() == "tcp" {
				return reject(catalog.RoutePort, s.Name+".ports", portFix, "port %d serves the routes of stack %s",
					p.Published, by)
			}
		}
	}
	return nil
}

// conflict describes why a route cannot be claimed, or returns "". Stacks of one source may divide
// a host among themselves. Another source may not take any request that a route already matches.
func (c *Claims) conflict(next claim) (problem, fix string) {
	r := next.route
	if r.Host != "" && r.Host == c.settings.UIHost {
		return "has the host name of the web UI", "use another host, or change `gitopsctl ingress set --ui-host`"
	}
	isHeld := c.held(next.stack, r) != nil
	_, domain, _ := strings.Cut(r.Host, ".")
	for _, others := range [][]claim{c.hosts[r.Host], c.hosts["*."+domain]} {
		for _, other := range others {
			if other.stack == next.stack {
				continue
			}
			sameHost, sameSource := other.route.Host == r.Host, other.source == next.source
			isEqual := sameHost && hasSamePaths(other.route, r)
			isCovered := !sameSource && (r.PathRegex != "" || strings.HasPrefix(r.Path+"/", other.route.Path+"/"))
			// An exact host wins over a wildcard even if its path is shorter.
			hidesWildcard := !sameSource && !sameHost && strings.HasPrefix(other.route.Path, r.Path+"/")
			switch {
			case !isHeld && (isEqual || isCovered || hidesWildcard):
				return fmt.Sprintf("would take requests from stack %s", other.stack), "use another host or path"
			case sameHost && other.route.TLS != r.TLS:
				return fmt.Sprintf("has other TLS settings than stack %s on that host", other.stack), "make them equal"
			}
		}
	}
	return "", ""
}

// Locate prefixes a message with a position, if that is known.
func Locate(pos manifest.Pos, message string) string {
	if pos.File == "" {
		return message
	}
	return fmt.Sprintf("%s:%d: %s", pos.File, pos.Line, message)
}
