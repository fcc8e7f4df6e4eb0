package network

import (
	"fmt"
	"runtime"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

// HostSupport describes what the kernel and the host's firewall offer to task networks.
type HostSupport struct {
	Namespace    error            // why no network namespace can be created
	Missing      map[string]error // by kernel module, why its feature does not work
	FirewallErr  error            // why nftables cannot be read
	InputFilters []string         // input chains of other programs that drop by default
	LegacyFilter bool             // legacy iptables has a filter table
	BridgePrefix string           // the start of this instance's bridge names
}

// InspectHost tries the required kernel features in a temporary network namespace and reads the
// host's firewall. It does not change the host's network.
func (m *Manager) InspectHost() HostSupport {
	support := HostSupport{LegacyFilter: legacyFilter(), BridgePrefix: m.bridgePrefix()}
	chains, err := m.foreignChains(new(nftables.Conn))
	support.FirewallErr = err
	for _, c := range chains {
		isInput := c.Hooknum != nil && *c.Hooknum == *nftables.ChainHookInput
		drops := c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop
		if isInput && (drops || c.Table.Name == "firewalld") {
			support.InputFilters = append(support.InputFilters, chainTitle(c))
		}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked: no other goroutine may run in the namespace
		ns, err := netns.New()
		if support.Namespace = err; err == nil {
			defer ns.Close()
			support.Missing = m.missingModules(ns)
		}
	}()
	<-done
	return support
}

// missingModules must be called on a thread that is in the temporary namespace ns.
func (m *Manager) missingModules(ns netns.NsHandle) map[string]error {
	links := []netlink.Link{&netlink.Bridge{}, &netlink.Veth{PeerName: "peer"}}
	switch m.cfg.Overlay {
	case WireGuard:
		links = append(links, &netlink.Wireguard{})
	case VXLAN:
		links = append(links, &netlink.Vxlan{VxlanId: 1})
	}
	missing := map[string]error{}
	for _, link := range links {
		link.Attrs().Name = link.Type()
		if err := netlink.LinkAdd(link); err != nil {
			missing[link.Type()] = err
		}
	}
	conn := &nftables.Conn{NetNS: int(ns)}
	conn.AddChain(&nftables.Chain{
		Name:     "check",
		Table:    conn.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "check"}),
		Type:     nftables.ChainTypeNAT,
		Hooknum:  nftables.ChainHookPrerouting,
		Priority: nftables.ChainPriorityNATDest,
	})
	if err := conn.Flush(); err != nil {
		missing["nft_chain_nat"] = fmt.Errorf("create a NAT chain: %w", err)
	}
	return missing
}
