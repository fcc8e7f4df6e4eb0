package network

import (
	"fmt"
	"net/netip"
	"os"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// dockerResolver is the address of Docker's embedded DNS server. Many images and configurations name it.
var dockerResolver = netip.MustParsePrefix("127.0.0.11/32")

// redirectResolver sends queries for 127.0.0.11 to the DNS server on the gateway. It runs in the
// task's namespace. NAT is used instead of a socket so that the task can listen on port 53 itself.
func redirectResolver(ns *os.File, lo netlink.Link, p wiring) error {
	have, err := netlink.RouteGet(dockerResolver.Addr().AsSlice())
	if err == nil && len(have) > 0 && have[0].Src.Equal(p.Address.AsSlice()) {
		return nil // the route is added last
	}
	conn, err := nftables.New(nftables.WithNetNSFd(int(ns.Fd())))
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	table := conn.AddTable(&nftables.Table{Name: "resolver", Family: nftables.TableFamilyIPv4})
	chain := conn.AddChain(&nftables.Chain{
		Table:    table,
		Name:     "output",
		Type:     nftables.ChainTypeNAT,
		Hooknum:  nftables.ChainHookOutput,
		Priority: nftables.ChainPriorityNATDest,
	})
	conn.FlushChain(chain)
	conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: join(prefixMatch(netDst, dockerResolver), dport(53),
		[]expr.Any{
			&expr.Immediate{Register: 1, Data: p.bridge.Gateway.AsSlice()},
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1},
		})})
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("add the NAT rule: %w", err)
	}
	// A loopback source could not leave the namespace, so the route selects the task's address.
	return netlink.RouteReplace(&netlink.Route{
		LinkIndex: lo.Attrs().Index,
		Dst:       ipNet(dockerResolver),
		Src:       p.Address.AsSlice(),
		Table:     unix.RT_TABLE_LOCAL,
		Type:      unix.RTN_LOCAL,
		Scope:     netlink.SCOPE_HOST,
	})
}
