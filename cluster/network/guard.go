package network

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file prevents address spoofing. Only the bridge family sees the port that a frame came
// from, so these rules have a table of their own, which exists while a task is guarded.

const (
	guardedSet  = "guarded"   // bridge ports
	sourceSet   = "sources"   // bridge port . MAC address . IP address
	shieldedSet = "shielded"  // bridge ports of tasks with ingress rules
	addressSet  = "addresses" // bridge port . IP address
)

var (
	// etherType is 802.1Q for a tagged frame, which br_netfilter would not filter.
	etherType    = field{uint32(expr.PayloadBaseLLHeader), 12, 2}
	arpSenderMAC = field{uint32(expr.PayloadBaseNetworkHeader), 8, 6}
	arpSenderIP  = field{uint32(expr.PayloadBaseNetworkHeader), 14, 4}
)

// applyGuard rewrites the bridge table in one transaction.
func (m *Manager) applyGuard() error {
	conn, err := nftables.New(nftables.WithSockOptions(growSocketBuffers))
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	table := &nftables.Table{Name: m.cfg.Name, Family: nftables.TableFamilyBridge}
	if len(m.policy.Guarded) > 0 {
		err = rewriteTable(conn, table, m.guardSpec())
	} else if _, missing := conn.ListTableOfFamily(table.Name, table.Family); missing == nil {
		conn.DelTable(table)
	}
	if err == nil {
		err = conn.Flush()
	}
	if err != nil {
		return fmt.Errorf("change nftables table bridge %s: %w", table.Name, err)
	}
	return nil
}

func rewriteTable(conn *nftables.Conn, table *nftables.Table, spec tableSpec) error {
	conn.AddTable(table)
	for _, s := range spec.sets {
		set := named(table, s)
		if err := conn.AddSet(set, nil); err != nil {
			return err
		}
		conn.FlushSet(set)
		for part := range slices.Chunk(s.elements, elementsPerMessage) {
			if err := conn.SetAddElements(set, part); err != nil {
				return err
			}
		}
	}
	for _, c := range spec.chains {
		c.base.Table, c.base.Name = table, c.name
		conn.FlushChain(conn.AddChain(c.base))
		for _, r := range c.rules {
			if err := addRule(conn, table, c.base, r); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *Manager) guardSpec() tableSpec {
	link, ip := nftables.TypeIFName, nftables.TypeIPAddr
	spec := tableSpec{chains: guardChains(), sets: []setSpec{
		{name: guardedSet, set: ifnameSet()},
		{name: shieldedSet, set: ifnameSet()},
		{name: sourceSet, set: nftables.Set{KeyType: nftables.MustConcatSetType(link, nftables.TypeEtherAddr, ip)}},
		{name: addressSet, set: nftables.Set{KeyType: nftables.MustConcatSetType(link, ip)}},
	}}
	filtered := map[netip.Addr]bool{}
	for _, f := range m.policy.Ingress {
		for _, addr := range f.Addrs {
			filtered[addr] = true
		}
	}
	for _, e := range m.policy.Guarded {
		for _, i := range e.Interfaces {
			port, addr := ifname(m.hostLink(e.Task, i.Name)), i.Address.AsSlice()
			spec.add(guardedSet, nftables.SetElement{Key: port})
			spec.add(sourceSet, nftables.SetElement{Key: slices.Concat(port, i.hardwareAddr(), []byte{0, 0}, addr)})
			if filtered[i.Address] {
				spec.add(shieldedSet, nftables.SetElement{Key: port})
				spec.add(addressSet, nftables.SetElement{Key: slices.Concat(port, addr)})
			}
		}
	}
	return spec
}

// hardwareAddr returns the interface's own MAC address, or else the derived one.
func (i Interface) hardwareAddr() net.HardwareAddr {
	if mac, err := net.ParseMAC(i.MAC); err == nil && len(mac) == 6 {
		return mac
	}
	return hardwareAddr(i.Address)
}

func guardChains() []chainSpec {
	in, out := &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, &expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1}
	notIn := func(set string) expr.Any { return &expr.Lookup{SourceRegister: 1, SetName: set, Invert: true} }
	carries := func(kind uint16) []expr.Any {
		return append(payload(etherType), compare(expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, kind)))
	}
	isOwn := func(mac, ip field) []expr.Any {
		return join([]expr.Any{in, payloadTo(mac, keyWord), payloadTo(ip, keyWord+2)}, inSet(sourceSet))
	}
	sources := []ruleSpec{
		{text: "not guarded: accept", exprs: join([]expr.Any{in, notIn(guardedSet)}, accept())},
		{text: "own address: accept", exprs: join(carries(unix.ETH_P_IP), isOwn(linkSrc, netSrc), accept())},
		{text: "arp for the own address: accept", exprs: join(carries(unix.ETH_P_ARP),
			isOwn(linkSrc, arpSenderIP), isOwn(arpSenderMAC, arpSenderIP), accept())},
		{text: "spoofed: drop", exprs: drop()},
	}
	// Ingress rules are found by the destination address, which a broadcast does not have.
	broadcasts := []ruleSpec{{text: "not addressed to the task: drop", exprs: join([]expr.Any{out}, inSet(shieldedSet),
		carries(unix.ETH_P_IP), []expr.Any{out, payloadTo(netDst, keyWord), notIn(addressSet)}, drop())}}
	hook := func(at *nftables.ChainHook) *nftables.Chain {
		return &nftables.Chain{Type: nftables.ChainTypeFilter, Hooknum: at, Priority: nftables.ChainPriorityRaw}
	}
	return []chainSpec{
		{name: "prerouting", base: hook(nftables.ChainHookPrerouting), rules: sources},
		{name: "input", base: hook(nftables.ChainHookInput), rules: sources}, // link-local frames skip prerouting
		{name: "forward", base: hook(nftables.ChainHookForward), rules: broadcasts},
	}
}
