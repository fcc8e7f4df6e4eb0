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
	LockedChains []string         // filtering chains that only their owner may change, and that do not name our bridges
	LockedFix    string           // what to do about LockedChains
	LegacyFilter bool             // legacy iptables has a filter table
	BridgePrefix string           // the start of this instance's bridge names
}

// InspectHost tries the required kernel features in a temporary network namespace and reads the
// host's firewall. It does not change the host's network.
func (m *Manager) InspectHost() HostSupport {
	support := HostSupport{LegacyFilter: legacyFilter(), BridgePrefix: m.bridgePrefix()}
	support.FirewallErr = m.inspectFirewall(&support)
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked: no other goroutine may run in the namespace
		ns, err := netns.New()
		support.Namespace = err
		if err == nil {
			defer ns.Close()
			support.Missing = m.missingModules(ns)
		}
	}()
	<-done
	return support
}

func (m *Manager) inspectFirewall(support *HostSupport) error {
	conn := new(nftables.Conn)
	chains, err := m.foreignChains(conn)
	if err != nil {
		return err
	}
	getsZone := m.wantsZone(conn, firewalldTableOf(chains))
	var locked []*nftables.Chain
	for _, c := range chains {
		table := foreignTable{conn, c.Table}
		_, denies := table.findEnd(table.rules(c.Name), 0)
		if isDockerUser(c) || (!denies && !hasDropPolicy(c) && c.Table.Name != firewalldTable) {
			continue
		}
		if *c.Hooknum == *nftables.ChainHookInput {
			support.InputFilters = append(support.InputFilters, chainTitle(c))
		}
		if isLocked(conn, c.Table) && !m.isConfiguredIn(conn, c.Table) && (!getsZone || c.Table.Name != firewalldTable) {
			locked = append(locked, c)
		}
	}
	if len(locked) > 0 {
		support.LockedChains, support.LockedFix = chainTitles(locked), m.lockedFix(locked)
	}
	return nil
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
