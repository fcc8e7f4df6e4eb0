package network

import (
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// This file supports tasks that run a VPN client. Such a task exempts only its directly attached routes from its
// tunnel and its kill switch.

// dnsClients returns the DNS clients with the paths of their network namespaces.
func (m *Manager) dnsClients() []names.Client {
	clients := slices.Clone(m.names.Clients)
	for i, c := range clients {
		if len(c.Addrs) > 0 && m.names.Tasks[c.Addrs[0]] != "" {
			clients[i].Namespace = m.pin(m.names.Tasks[c.Addrs[0]])
		}
	}
	return clients
}

// attachPeerBlocks makes the tasks of other nodes look directly attached, as they are under Compose. It runs in the
// task's namespace. The routes cover whole blocks, because a kill switch reads them only once.
func attachPeerBlocks(p wiring, l netlink.Link) error {
	for _, block := range p.attached {
		route := netlink.Route{LinkIndex: l.Attrs().Index, Dst: ipNet(block), Scope: netlink.SCOPE_LINK}
		if err := netlink.RouteReplace(&route); err != nil {
			return fmt.Errorf("add a route to %s: %w", block, err)
		}
	}
	return nil
}

// enableProxyARP makes a bridge answer for the addresses that the node routes elsewhere.
func enableProxyARP(link string) error {
	if err := writeSysctl("net.ipv4.neigh."+link+".proxy_delay", "0"); err != nil { // the default is up to 0.8 s
		return err
	}
	return writeSysctl("net.ipv4.conf."+link+".proxy_arp", "1")
}
