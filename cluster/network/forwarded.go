package network

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// This file keeps a forwarded port free for the host's own programs. On IPv6, the keeper's proxy listens on a private
// port instead. The firewall exchanges the two after all input rules and before all output rules, so those and conntrack
// see only the published port. A redirect would show them the private one, and TPROXY fails on a host whose uplink is a
// bridge with br_netfilter.

// Private ports are taken from the top, because ephemeral ports end at 60999 by default.
const (
	highestPrivatePort = math.MaxUint16
	lowestPrivatePort  = 32768
)

// portNumber is a port on all IPv6 addresses.
type portNumber struct {
	protocol Protocol
	number   uint16
}

// proxyPorts is guarded by Manager.mu.
type proxyPorts struct {
	// listens maps each published port to the one on which the proxy listens. That is 0 if the port has yielded.
	listens    map[portNumber]uint16
	applied    map[portNumber]uint16 // the private ports in the table; nil if unknown
	generation uint32                // of nftables, after the table was written
	hasFailed  bool
}

// applyProxyPorts assigns the proxy's ports and updates the table. With repairs, it also rewrites a table that another
// program may have changed. If the kernel refuses the rules, the proxy binds the published ports themselves.
func (m *Manager) applyProxyPorts(repairs bool) {
	if !m.servicesSet {
		return
	}
	s := &m.proxyPorts
	if s.listens == nil {
		s.listens = m.readProxyPorts()
	}
	s.listens = assignProxyPorts(m.services, s.listens, listHostListeners)
	private := maps.Clone(s.listens)
	maps.DeleteFunc(private, func(p portNumber, at uint16) bool { return at == p.number || at == 0 })
	isCurrent := s.applied != nil && maps.Equal(private, s.applied)
	if isCurrent && repairs && len(private) > 0 {
		generation, err := queryGeneration()
		isCurrent = err == nil && generation == s.generation
	}
	if isCurrent {
		return
	}
	err := m.writeProxyTable(private)
	if err != nil && !s.hasFailed {
		m.log.Warn("forwarded ports keep their IPv6 sockets, so other programs cannot bind them", "error", err)
	}
	s.hasFailed = err != nil
	if err != nil {
		s.applied = nil
		for p := range private {
			s.listens[p] = p.number
		}
		return
	}
	s.applied = private
	s.generation, _ = queryGeneration() // otherwise the next repair rewrites the table
}

// readProxyPorts returns the assignment of an earlier run, whose connections depend on it.
func (m *Manager) readProxyPorts() map[portNumber]uint16 {
	listens := map[portNumber]uint16{}
	data, _ := os.ReadFile(m.NamesFile())
	table, _ := names.Decode(data) // without a file, nothing is assigned
	for _, p := range table.Ports {
		if p.Address.IsUnspecified() {
			listens[portNumber{Protocol(p.Protocol), p.PublishedPort()}] = p.Port
		}
	}
	return listens
}

// listHostListeners returns the ports on which a program listens over IPv6. It binds none, which could make the
// program's own attempt fail.
func listHostListeners() map[portNumber]bool {
	busy := map[portNumber]bool{}
	for _, protocol := range []Protocol{TCP, UDP} {
		sockets, _ := dumpListeners(unix.AF_INET6, protocol) // skipHeldPorts still finds those that also serve IPv4
		for _, socket := range sockets {
			if len(socket) >= diagMessageSize {
				busy[portNumber{protocol, binary.BigEndian.Uint16(socket[4:])}] = true
			}
		}
	}
	return busy
}

// assignProxyPorts returns the next value of [proxyPorts.listens]. A port keeps its private one when a task comes to
// this node, so that open connections continue.
func assignProxyPorts(
	services []Service, before map[portNumber]uint16, listeners func() map[portNumber]bool,
) map[portNumber]uint16 {
	listens, taken := map[portNumber]uint16{}, map[portNumber]bool{}
	var forwarded []portNumber
	for _, s := range services {
		for _, p := range proxied([]Service{s}) {
			key := portNumber{Protocol(p.Protocol), p.Port}
			taken[key] = true
			if !p.Address.IsUnspecified() {
				continue
			}
			listens[key] = key.number
			if s.Remote {
				forwarded = append(forwarded, key)
			}
		}
	}
	for key := range listens {
		if private := (portNumber{key.protocol, before[key]}); private.number != 0 && !taken[private] {
			listens[key] = private.number
			taken[private] = true
		}
	}
	if len(forwarded) == 0 {
		return listens
	}
	busy := listeners()
	next := map[Protocol]uint16{TCP: highestPrivatePort, UDP: highestPrivatePort}
	for _, key := range forwarded {
		isOwnSocket := before[key] == key.number
		if busy[key] && !isOwnSocket {
			listens[key] = 0
			continue
		}
		for listens[key] == key.number && next[key.protocol] >= lowestPrivatePort {
			private := portNumber{key.protocol, next[key.protocol]}
			next[key.protocol]--
			if !taken[private] && !busy[private] {
				listens[key] = private.number
			}
		}
	}
	return listens
}

// relocate moves the ports of the keeper's table to their private ones, and drops those that have yielded.
func (s *proxyPorts) relocate(ports []names.Port) (out []names.Port) {
	for _, p := range ports {
		at, isAssigned := s.listens[portNumber{Protocol(p.Protocol), p.Port}]
		switch {
		case !isAssigned, !p.Address.IsUnspecified(), at == p.Port:
		case at == 0:
			continue
		default:
			p.Published = p.Port
			p.Port = at
		}
		out = append(out, p)
	}
	return out
}

// writeProxyTable rewrites the table in one transaction. Without private ports, there is none.
func (m *Manager) writeProxyTable(private map[portNumber]uint16) error {
	table := &nftables.Table{Name: m.cfg.Name + "-forwarded", Family: nftables.TableFamilyIPv6}
	conn, err := nftables.New(nftables.WithSockOptions(growSocketBuffers))
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	if len(private) > 0 {
		err = rewriteTable(conn, table, proxyTableSpec(private))
	} else if _, missing := conn.ListTableOfFamily(table.Name, table.Family); missing == nil {
		conn.DelTable(table)
	}
	if err == nil {
		err = conn.Flush()
	}
	if err != nil {
		return fmt.Errorf("change nftables table ip6 %s: %w", table.Name, err)
	}
	return nil
}

// Offsets in the transport header. An ICMPv6 error quotes the packet that caused it, after eight bytes of its own.
const (
	offsetTCPChecksum    = 16
	offsetUDPChecksum    = 6
	offsetICMPChecksum   = 2
	offsetQuotedProtocol = 8 + 6
	offsetQuotedSource   = 8 + 40

	icmp6PacketTooBig = 2
)

func proxyTableSpec(private map[portNumber]uint16) (spec tableSpec) {
	const header = expr.PayloadBaseTransportHeader
	port := func(n uint16) []byte { return binary.BigEndian.AppendUint16(nil, n) }
	load := func(offset, length uint32) []expr.Any { return payload(field{uint32(header), offset, length}) }
	store := func(offset, checksum uint32) []expr.Any {
		return []expr.Any{&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: 1, Base: header, Offset: offset, Len: 2,
			CsumType: expr.CsumTypeInet, CsumOffset: checksum,
		}}
	}
	exchange := func(offset, checksum uint32, by string) []expr.Any {
		lookup := &expr.Lookup{SourceRegister: 1, DestRegister: 1, IsDestRegSet: true, SetName: by}
		return join(load(offset, 2), []expr.Any{lookup}, store(offset, checksum))
	}
	input := []ruleSpec{{text: "reply: accept", exprs: join(isReply(), accept())}}
	var output []ruleSpec
	portMap := nftables.Set{KeyType: nftables.TypeInetService, IsMap: true, DataType: nftables.TypeInetService}
	for _, p := range []Protocol{TCP, UDP} {
		in, out, hidden := "in-"+string(p), "out-"+string(p), "private-"+string(p)
		spec.sets = append(spec.sets, setSpec{name: in, set: portMap}, setSpec{name: out, set: portMap},
			setSpec{name: hidden, set: nftables.Set{KeyType: nftables.TypeInetService}})
		checksum := uint32(offsetTCPChecksum)
		if p == UDP {
			checksum = offsetUDPChecksum
		}
		is := protocol(p.number())
		input = append(input,
			ruleSpec{text: "to a private port: drop", exprs: join(is, load(offsetDestinationPort, 2), inSet(hidden), drop())},
			ruleSpec{text: "to a forwarded port: its private one", exprs: join(is, exchange(offsetDestinationPort, checksum, in))})
		output = append(output,
			ruleSpec{text: "from a private port: its published one", exprs: join(is, exchange(offsetSourcePort, checksum, out))})
	}
	// The kernel learns a path's MTU only from an error that quotes a socket. nft cannot load a map for that field.
	isTooBig := join(protocol(unix.IPPROTO_ICMPV6), load(0, 1), []expr.Any{compare(expr.CmpOpEq, []byte{icmp6PacketTooBig})})
	input = append(input, ruleSpec{text: "not icmpv6: accept",
		exprs: join(matchMeta(expr.MetaKeyL4PROTO, expr.CmpOpNeq, unix.IPPROTO_ICMPV6), accept())})
	byNumber := func(a, b portNumber) int { return int(a.number) - int(b.number) }
	for _, p := range slices.SortedFunc(maps.Keys(private), byNumber) {
		published, at := port(p.number), port(private[p])
		spec.add("in-"+string(p.protocol), nftables.SetElement{Key: published, Val: at})
		spec.add("out-"+string(p.protocol), nftables.SetElement{Key: at, Val: published})
		spec.add("private-"+string(p.protocol), nftables.SetElement{Key: at})
		input = append(input, ruleSpec{
			text: fmt.Sprintf("packet too big, from %d/%s: its private port", p.number, p.protocol),
			exprs: join(isTooBig,
				load(offsetQuotedProtocol, 1), []expr.Any{compare(expr.CmpOpEq, []byte{p.protocol.number()})},
				load(offsetQuotedSource, 2), []expr.Any{compare(expr.CmpOpEq, published), &expr.Immediate{Register: 1, Data: at}},
				store(offsetQuotedSource, offsetICMPChecksum)),
		})
	}
	hook := func(at *nftables.ChainHook, priority nftables.ChainPriority) *nftables.Chain {
		return &nftables.Chain{Type: nftables.ChainTypeFilter, Hooknum: at, Priority: &priority}
	}
	spec.chains = []chainSpec{
		{name: "input", base: hook(nftables.ChainHookInput, math.MaxInt32-1), rules: input},
		{name: "output", base: hook(nftables.ChainHookOutput, *nftables.ChainPriorityRaw-10), rules: output},
	}
	return spec
}
