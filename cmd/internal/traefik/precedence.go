package traefik

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// isRouted reports whether the router becomes routes of its own.
func (r *router) isRouted() bool { return r.failure == "" && r.twin == nil && !r.isDashboard }

// mergePlainRouters leaves the work of a plain router to the HTTPS router with the same rule, because the ingress
// redirects HTTP for every HTTPS host.
func (c *converter) mergePlainRouters() {
	for _, r := range c.routers {
		if r.tls != manifest.TLSOff || r.failure != "" {
			continue
		}
		for _, other := range c.routers {
			isUncovered := func(m match) bool {
				return !slices.ContainsFunc(other.matches, func(o match) bool {
					return m.key() == o.key() || (r.onlyRedirect && m.host.value == o.host.value)
				})
			}
			isBetter := r.twin == nil || (!r.twin.isRouted() && r.onlyRedirect)
			if other.tls != manifest.TLSOff && isBetter && !slices.ContainsFunc(r.matches, isUncovered) {
				r.twin = other
			}
		}
		if r.twin == nil && r.onlyRedirect {
			r.failure = "it only redirects to HTTPS, where no router serves its host"
		}
	}
}

// holdBack skips each router whose route would receive requests that Traefik gave to another router.
func (c *converter) holdBack() {
	for _, r := range c.routers {
		for i, m := range r.matches {
			// The prefix /a/ does not match /a, which the route for /a would take from another router.
			isBelow := m.kind == prefixPath && len(m.path.value) > 1 && strings.HasSuffix(m.path.value, "/")
			if !isBelow || !r.isRouted() || !c.hasStricterNeighbor(r, m) {
				continue
			}
			if strips, _ := r.strips(m); strips || m.path.hasVariable() {
				r.failure = "its route would also match " + strings.TrimSuffix(m.path.raw, "/") + ", which another router protects"
			} else {
				r.matches[i].kind, r.matches[i].path = regexPath, literal("^"+regexp.QuoteMeta(m.path.value), m.path.pos)
			}
		}
	}
	for hasChanged := true; hasChanged; {
		hasChanged = false
		for _, r := range c.routers {
			for _, other := range c.routers {
				if r != other && r.isRouted() && c.takesRequests(r, other) {
					r.failure = r.describeConflict(other)
					hasChanged = true
				}
			}
		}
	}
}

// describeConflict returns the reason for skipping a router in favor of another.
func (r *router) describeConflict(other *router) string {
	isSameSite := slices.EqualFunc(r.matches, other.matches, func(a, b match) bool { return a.key() == b.key() })
	if isSameSite && r.proxy == nginxProxy && other.proxy == nginxProxy {
		return fmt.Sprintf("nginx-proxy balances its requests with %s (%s), but a route has one service; use replicas",
			other.name, other.pos.File)
	}
	return fmt.Sprintf("its route would take requests that %s gives to router %s (%s)", other.proxy, other.name, other.pos.File)
}

func (c *converter) hasStricterNeighbor(r *router, m match) bool {
	bare := match{host: m.host, kind: exactPath, path: text{value: strings.TrimSuffix(m.path.value, "/")}}
	return slices.ContainsFunc(c.routers, func(other *router) bool {
		return other.isStricterThan(r) && slices.ContainsFunc(other.matches, bare.overlaps)
	})
}

func (r *router) isStricterThan(other *router) bool {
	return slices.ContainsFunc(r.guards, func(guard string) bool { return !slices.Contains(other.guards, guard) })
}

func (c *converter) takesRequests(r, other *router) bool {
	if other.twin != nil || other.onlyRedirect || other.isDashboard {
		return false
	}
	for _, a := range r.matches {
		for _, b := range other.matches {
			rest, isLonger := strings.CutPrefix(b.prefix(), a.path.value)
			isInSegment := isLonger && b.kind != exactPath && !strings.HasPrefix(rest, "/") && (rest != "" || b.kind == regexPath)
			if isInSegment && other.failure == "" && a.overlaps(b) && c.leavesRestOfSegment(r, a) {
				return true // the expression for the rest of the segment would win
			}
			isUnsure := a.host.isUnknown() || b.host.isUnknown() || a.path.isUnknown() || b.path.isUnknown()
			if other.failure != "" && (a.host.isUnknown() || b.host.isUnknown()) && r.owner.stack != other.stackOrNil() {
				b.host = a.host // they may be equal in the cluster
			}
			order := slices.Compare(a.rank(), b.rank())
			switch {
			case !a.overlaps(b):
			case other.failure != "":
				if other.isStricterThan(r) && (other.priority >= r.priority || (isUnsure && b.path.value != "")) {
					return true
				}
			case other.priority < r.priority:
			case a.key() == b.key():
				return other.priority > r.priority || other.isStricterThan(r) || !r.isStricterThan(other)
			case order >= 0 && (other.priority > r.priority || other.isStricterThan(r)):
				return true
			}
		}
	}
	return false
}

func (o *object) stackOrNil() *stack {
	if o.owner == nil {
		return nil
	}
	return o.owner.stack
}

// tlsOf returns the one TLS mode of a host's routes.
func (c *converter) tlsOf(host string) string {
	mode := manifest.TLSOff
	for _, r := range c.routers {
		hasHost := slices.ContainsFunc(r.matches, func(m match) bool { return m.host.value == host })
		if hasHost && r.isRouted() && r.tls != manifest.TLSOff && mode != manifest.TLSAuto {
			mode = r.tls
		}
	}
	return mode
}

// leavesRestOfSegment reports whether a less strict route would get paths such as /admin.php, which Traefik's prefix
// /admin matches but a route's does not.
func (c *converter) leavesRestOfSegment(r *router, m match) bool {
	if m.kind != prefixPath || m.path.value == "" || strings.HasSuffix(m.path.value, "/") {
		return false
	}
	return slices.ContainsFunc(c.routers, func(other *router) bool {
		return other.isRouted() && r.isStricterThan(other) && slices.ContainsFunc(other.matches, func(o match) bool {
			return !strings.HasPrefix(o.prefix(), m.path.value) && m.overlaps(o)
		})
	})
}
