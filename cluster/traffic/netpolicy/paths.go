package netpolicy

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// path is one way from a client to a server. Addresses may be translated on the way, so each end's rules see a
// different peer.
type path struct {
	from, to   end
	dialed     endpoints.Party // as the client's egress rules see the server
	dialedPort uint16
	source     endpoints.Party // as the server's ingress rules see the client
	port       uint16

	message                            string
	isBlocked, isPublished, isFromNode bool
	isShared                           bool // both ends are on one network
}

func directPath(from, to end, port uint16, format string, args ...any) path {
	return path{
		from: from, to: to, dialed: to.Party, dialedPort: port, source: from.Party, port: port,
		message: fmt.Sprintf(format, args...), isFromNode: from.networkMode() == "host",
	}
}

func (p path) blocked() path {
	p.isBlocked = true
	return p
}

// findPaths lists the paths between two ends, the most direct first. There is at least one.
func findPaths(v *state.View, from, to end, port manifest.PortRange) (paths []path) {
	if to.entry != nil {
		port.First, port.Last = to.entry.port.Target, to.entry.port.Target
	}
	hasSameName := func(network string) bool { return slices.Contains(to.networks, network) }
	isShared := func(network string) bool {
		canSee := func(isOverlay bool) bool { return manifest.CanSee(from.task.Machine, to.task.Machine, isOverlay) }
		return hasSameName(network) && (canSee(false) || canSee(v.OverlayNetworks()[network]))
	}
	if i := slices.IndexFunc(from.networks, isShared); i >= 0 && to.entry == nil {
		network := from.networks[i]
		from.Party, to.Party = from.task.Party(network), to.task.Party(network)
		paths = append(paths, directPath(from, to, port.First, "both are on network %s", network))
		paths[0].isShared = true
	}
	unreachable := fmt.Sprintf("they share no network, and %s does not publish %s", to.name, port)
	if i := slices.IndexFunc(from.networks, hasSameName); i >= 0 && !isShared(from.networks[i]) {
		unreachable = fmt.Sprintf("they are listed for different nodes, %s is not an overlay network, and %s does not "+
			"publish %s", from.networks[i], to.name, port)
	}
	hasRoute, isReachable := from.useOuterAddress(v), to.useOuterAddress(v)
	isOnLAN := func(network string) bool {
		n, _ := v.Networks.Get(network)
		return n.Value.On(to.task.Node).Macvlan != nil
	}
	switch lan := slices.IndexFunc(to.networks, isOnLAN); {
	case !hasRoute:
		unreachable = "they share no network, and " + from.name + " has no route beyond its own"
	case !isReachable:
		unreachable = "they share no network, and " + to.name + " has no route beyond its own"
	case to.task.Task == nil || to.networkMode() == "host":
		paths = append(paths, directPath(from, to, port.First, "%s is outside the task networks", to.name))
	case lan >= 0:
		paths = append(paths, directPath(from, to, port.First, "%s is on the LAN through network %s",
			to.name, to.networks[lan]))
	default:
		paths = append(paths, publishedPaths(v, from, to, port)...)
	}
	if hasRoute && to.task.Task != nil && to.entry == nil {
		paths = append(paths, routePaths(v, from, to, port)...)
	}
	if len(paths) == 0 {
		paths = append(paths, directPath(from, to, port.First, "%s", unreachable).blocked())
	}
	return paths
}

func nodeParty(v *state.View, id string) endpoints.Party {
	node, _ := v.Nodes.Get(id)
	addr, _ := netip.ParseAddr(node.Value.Addr)
	return endpoints.Party{Addr: addr}
}

// publishedPaths returns a path for each node on which a port of the server answers. On its own node, a client
// reaches the server itself. On another, it connects to that node, and arrives with its own node's address.
func publishedPaths(v *state.View, from, to end, port manifest.PortRange) (paths []path) {
	for _, published := range to.ports {
		if !port.Contains(published.Proto(), published.Target) || to.entry != nil && to.entry.port != published {
			continue
		}
		nodes := []string{to.task.Node}
		if to.entry != nil {
			nodes = []string{to.entry.node}
		} else if to.isOnMesh(published) {
			for id := range v.Nodes.All() {
				nodes = append(nodes, id)
			}
		}
		for _, node := range nodes {
			p := directPath(from, to, port.First, "through port %d that %s publishes", published.Published, to.name)
			p.isPublished = true
			switch {
			case node != to.task.Node && !to.isOnMesh(published):
				p.message, p.isBlocked = fmt.Sprintf("port %d of %s answers only on the nodes that run it",
					published.Published, to.name), true
			case from.task.Task == nil:
			case from.task.Node == node:
				p.message += ", at the address of the client's own node"
			default:
				p.dialed, p.dialedPort, p.source = nodeParty(v, node), published.Published, nodeParty(v, from.task.Node)
				p.message, p.isFromNode = p.message+", at the address of another node than the client's", false
			}
			paths = append(paths, p)
		}
	}
	return paths
}

// routePaths returns a path for each public route to the port. The proxy connects from its node.
func routePaths(v *state.View, from, to end, port manifest.PortRange) (paths []path) {
	for _, route := range to.task.Manifest.Routes {
		if route.Internal || !port.Contains("tcp", routes.PortOn(v, &route, to.task)) {
			continue
		}
		p := directPath(from, to, port.First, "through the public route %s", route.URL(to.task.Service))
		p.isFromNode, p.dialedPort = true, 443
		if route.TLS.Mode == manifest.TLSOff {
			p.dialedPort = 80
		}
		clients := []netip.Addr{from.Addr}
		if from.task.Task != nil {
			p.dialed = nodeParty(v, from.task.Node)
			clients = append(clients, p.dialed.Addr)
		}
		admits := func(cidr string) bool {
			prefix, _ := netip.ParsePrefix(cidr)
			return slices.ContainsFunc(clients, prefix.Contains)
		}
		if len(route.AllowFrom) > 0 && !slices.ContainsFunc(route.AllowFrom, admits) {
			p.message, p.isBlocked = fmt.Sprintf("allowFrom of the route %s excludes %s",
				route.URL(to.task.Service), from.name), true
		}
		paths = append(paths, p)
	}
	return paths
}
