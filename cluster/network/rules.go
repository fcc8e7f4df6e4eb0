package network

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// contents is a summary of an nftables table for comparison. A rule is identified by its comment, which describes what
// it does, so a foreign or replaced rule shows as a difference.
type contents struct {
	chains map[string][]string        // texts of the rules, in order
	sets   map[string]map[string]bool // the elements, by elementKey
}

// tableSpec is what our table should hold.
type tableSpec struct {
	chains []chainSpec
	sets   []setSpec
}

type chainSpec struct {
	name  string
	base  *nftables.Chain // hook, type and priority of a base chain; nil = reached by a jump
	rules []ruleSpec
}

type ruleSpec struct {
	text  string
	exprs []expr.Any
	// backends is an anonymous map from a counter value to a backend, which exprs look up.
	backends []netip.Addr
	// weight, if positive, is the size of an anonymous set that exprs look up instead.
	weight int
}

type setSpec struct {
	name     string
	set      nftables.Set // types and flags
	elements []nftables.SetElement
}

// Names of chains and sets in our table. Services have a chain for each protocol, portChain-tcp-shop/web, and networks two each.
const (
	portChain    = "port"
	networkChain = "network"
	acrossChain  = "across"
	publishChain = "published"

	portSet       = "ports"       // protocol . port -> chain of the service
	hostPortSet   = "hostports"   // address . protocol . port -> chain of the service
	targetSet     = "targets"     // protocol . port -> port of the tasks
	hostTargetSet = "hosttargets" // address . protocol . port -> port of the tasks
	gatewaySet    = "gateways"
	subnetSet     = "outward" // subnets that may reach the outside
	pairSet       = "within"  // bridge . bridge, for traffic inside one network
	networkSet    = "networks"
	blockSet      = "blocks"  // addresses of other nodes' tasks
	partSet       = "parts"   // subnet, or a task's address, that a network has on another node -> chain of the network
	senderSet     = "senders" // a peer's end of the VXLAN . addresses of its tasks
)

// isPortChain reports whether a chain belongs to published ports. Such chains and sets are left alone until
// SetPublished is called.
func isPortChain(name string) bool {
	return len(name) > len(portChain) && name[:len(portChain)+1] == portChain+"-"
}
func isPortSet(name string) bool {
	return slices.Contains([]string{portSet, hostPortSet, targetSet, hostTargetSet}, name)
}
func isPeerSet(name string) bool {
	return slices.Contains([]string{blockSet, partSet, senderSet, meshPeerSet}, name)
}

// spec returns the desired contents of our table.
//
// Its NAT chains run 10 priority points before those of iptables, so our ports win over another program's and a port
// rule never sees a packet twice.
func (m *Manager) spec() tableSpec {
	ours, internal := m.bridgePrefix(), m.internalPrefix()
	hook := func(t nftables.ChainType, h *nftables.ChainHook, prio nftables.ChainPriority) *nftables.Chain {
		return &nftables.Chain{Type: t, Hooknum: h, Priority: &prio}
	}
	toPublished := ruleSpec{text: "to the host: see published", exprs: join(toLocalAddress(), []expr.Any{verdict(expr.VerdictJump, publishChain)})}
	port := nftables.MustConcatSetType(nftables.TypeInetProto, nftables.TypeInetService)
	hostPort := nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeInetProto, nftables.TypeInetService)
	senders := nftables.MustConcatSetType(nftables.TypeEtherAddr, nftables.TypeIPAddr)
	networks := ifnameSet()
	networks.IsMap, networks.DataType = true, nftables.TypeVerdict
	overlay := m.overlayLink() + "\x00"
	spec := tableSpec{
		chains: []chainSpec{
			{name: "loopback-guard", base: hook(nftables.ChainTypeFilter, nftables.ChainHookPrerouting, -300), rules: []ruleSpec{
				// Bridges have route_localnet set. Tasks must not use that to reach listeners on 127.0.0.1.
				{text: "from a bridge to 127.0.0.0/8: drop", exprs: join(iif(ours), toPrefix("127.0.0.0/8"), drop())},
			}},
			{name: "overlay-guard", base: hook(nftables.ChainTypeFilter, nftables.ChainHookPrerouting, -300), rules: m.overlayGuard(overlay)},
			{name: "incoming", base: hook(nftables.ChainTypeNAT, nftables.ChainHookPrerouting, -110),
				rules: append(m.vipIncomingRules(), jumpRule(meshIncomingChain), toPublished)},
			{name: "internal-guard", base: hook(nftables.ChainTypeFilter, nftables.ChainHookInput, 0), rules: m.internalGuard()},
			{name: "local", base: hook(nftables.ChainTypeNAT, nftables.ChainHookOutput, -110), rules: []ruleSpec{jumpRule(hostVIPChain), toPublished}},
			{name: publishChain, rules: append(dnsRedirectRules(), []ruleSpec{
				{text: "address . protocol . port: chain of the service", exprs: toChain(hostPortSet, true)},
				// Other loopback addresses belong to the host's services, such as systemd-resolved on 127.0.0.53.
				{text: "127.0.0.0/8 but 127.0.0.1: not published", exprs: join(toPrefix("127.0.0.0/8"),
					payload(netDst), []expr.Any{compare(expr.CmpOpNeq, []byte{127, 0, 0, 1}), verdict(expr.VerdictReturn, "")})},
				{text: "protocol . port: chain of the service", exprs: toChain(portSet, false)},
			}...)},
			m.clampChain(),
			{name: "forward", base: hook(nftables.ChainTypeFilter, nftables.ChainHookForward, 0), rules: append([]ruleSpec{
				{text: "established or related: accept", exprs: join(ctBits(expr.CtKeySTATE, ctEstablished|ctRelated), accept())},
				{text: "within one network: accept", exprs: join([]expr.Any{
					&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, &expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 2},
					&expr.Lookup{SourceRegister: 1, SetName: pairSet}}, accept())},
				jumpRule(meshForwardChain),
				{text: "to another node: chain of the network that has it", exprs: toPart(netDst)},
				{text: "from another node: chain of the network that has it", exprs: toPart(netSrc)},
				{text: "from the overlay: drop", exprs: join(iif(overlay), drop())},
				{text: "to the overlay: drop", exprs: join(oif(overlay), drop())},
				// Without the overlay, this traffic must not leave by another route.
				{text: "from a network to another node's tasks: drop", exprs: join(iif(ours), payload(netDst), inSet(blockSet), drop())},
				{text: "from an internal network: drop", exprs: join(iif(internal), drop())},
				{text: "to an internal network: drop", exprs: join(oif(internal), drop())},
				// Tasks on other networks, and external clients, reach a task only through published ports.
				{text: "to a network, published: accept", exprs: join(oif(ours), ctBits(expr.CtKeySTATUS, ctDNAT), accept())},
				{text: "to a network: drop", exprs: join(oif(ours), drop())},
			}, uplinkRules()...)},
			{name: "outgoing", base: hook(nftables.ChainTypeNAT, nftables.ChainHookPostrouting, 90), rules: []ruleSpec{
				jumpRule(hostSourceChain), // first, because vipMark is also the mark of public IPv6 clients
				jumpRule(meshProxiedChain),
				{text: "from 127.0.0.0/8 to a network: masquerade", exprs: join(oif(ours), fromPrefix(netip.MustParsePrefix("127.0.0.0/8")), masquerade())},
				m.vipOutgoingRule(),
				{text: "to a network: its chain", exprs: []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
					&expr.Lookup{SourceRegister: 1, SetName: networkSet, IsDestRegSet: true}}},
				{text: "to another node's tasks: chain of the mesh", exprs: join(payload(netDst), inSet(blockSet),
					[]expr.Any{verdict(expr.VerdictGoto, meshOutgoingChain)})},
				// What the host sends to its own gateway address leaves by lo, and keeps its source.
				{text: "from a network to the outside: masquerade", exprs: join(notOif(ours), []expr.Any{compare(expr.CmpOpNeq, ifname("lo"))},
					payload(netSrc), inSet(subnetSet), masquerade())},
			}},
		},
		sets: []setSpec{
			{name: gatewaySet, set: nftables.Set{KeyType: nftables.TypeIPAddr}},
			{name: subnetSet, set: nftables.Set{KeyType: nftables.TypeIPAddr, Interval: true}},
			{name: pairSet, set: nftables.Set{KeyType: nftables.MustConcatSetType(nftables.TypeIFName, nftables.TypeIFName)}},
			{name: networkSet, set: networks},
			{name: blockSet, set: nftables.Set{KeyType: nftables.TypeIPAddr, Interval: true}},
			{name: partSet, set: nftables.Set{KeyType: nftables.TypeIPAddr, Interval: true, IsMap: true, DataType: nftables.TypeVerdict}},
			{name: senderSet, set: nftables.Set{KeyType: senders, Interval: true, Concatenation: true}},
			{name: portSet, set: nftables.Set{KeyType: port, IsMap: true, DataType: nftables.TypeVerdict}},
			{name: hostPortSet, set: nftables.Set{KeyType: hostPort, IsMap: true, DataType: nftables.TypeVerdict}},
			{name: targetSet, set: nftables.Set{KeyType: port, IsMap: true, DataType: nftables.TypeInetService}},
			{name: hostTargetSet, set: nftables.Set{KeyType: hostPort, IsMap: true, DataType: nftables.TypeInetService}},
		},
	}
	m.specNetworks(&spec)
	m.specUplinks(&spec)
	m.specPeers(&spec)
	m.specPorts(&spec)
	m.specVirtualIPs(&spec)
	m.specHostClients(&spec)
	m.specMesh(&spec)
	m.specPolicy(&spec)
	return spec
}

func (t *tableSpec) add(set string, e nftables.SetElement) {
	i := slices.IndexFunc(t.sets, func(s setSpec) bool { return s.name == set })
	t.sets[i].elements = append(t.sets[i].elements, e)
}

// addInterval adds a prefix to a set of intervals, or to a map with what it leads to.
func (t *tableSpec) addInterval(set string, p netip.Prefix, to *expr.Verdict) {
	t.add(set, nftables.SetElement{Key: p.Addr().AsSlice(), KeyEnd: lastAddr(p).AsSlice(), VerdictData: to})
}

func (m *Manager) specNetworks(spec *tableSpec) {
	for _, id := range sortedKeys(m.networks) {
		b := m.networks[id]
		name := ifname(b.link)
		chain := networkChain + "-" + b.link
		// Masquerade hairpin traffic that returns to its own network through a published port. Otherwise the backend
		// would reply directly, and the client would discard the reply.
		spec.chains = append(spec.chains, chainSpec{name: chain, rules: []ruleSpec{{
			text:  fmt.Sprintf("from %s, published: masquerade", b.Subnet),
			exprs: join(fromPrefix(b.Subnet), ctBits(expr.CtKeySTATUS, ctDNAT), masquerade()),
		}}})
		spec.add(networkSet, nftables.SetElement{Key: name, VerdictData: verdict(expr.VerdictGoto, chain)})
		spec.add(pairSet, nftables.SetElement{Key: slices.Concat(name, name)})
		spec.add(gatewaySet, nftables.SetElement{Key: b.Gateway.AsSlice()})
		spec.chains = append(spec.chains, chainSpec{name: acrossChain + "-" + b.link, rules: m.crossNodeRules(b)})
		if !b.Internal {
			spec.addInterval(subnetSet, b.Subnet, nil)
		}
	}
}

// internalGuard keeps tasks on internal networks away from the node's own ports. DNS, ICMP and
// replies to the node's health probes pass.
func (m *Manager) internalGuard() []ruleSpec {
	return []ruleSpec{
		{text: "not from an internal network: accept", exprs: join([]expr.Any{
			&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, compare(expr.CmpOpNeq, []byte(m.internalPrefix())),
		}, accept())},
		{text: "established or related: accept", exprs: join(ctBits(expr.CtKeySTATE, ctEstablished|ctRelated), accept())},
		acceptDNS(),
		{text: "icmp: accept", exprs: join(protocol(unix.IPPROTO_ICMP), accept())},
		acceptProxied(),
		{text: "from an internal network to the host: drop", exprs: drop()},
	}
}

// overlayGuard filters what arrives on the overlay link, regardless of other accept rules.
func (m *Manager) overlayGuard(overlay string) []ruleSpec {
	// Peers may reach this node's tasks over the overlay, but not the host.
	out := []ruleSpec{{text: "from the overlay to the host: drop", exprs: join(iif(overlay), toLocalAddress(), drop())}}
	out = append(out, ruleSpec{
		text:  "from the overlay with a loopback source: drop",
		exprs: join(iif(overlay), fromPrefix(netip.MustParsePrefix("127.0.0.0/8")), drop()),
	})
	if m.cfg.Overlay == VXLAN { // WireGuard enforces this through AllowedIPs
		out = append(out, ruleSpec{text: "from a peer with an address that is not of its block: drop", exprs: join(iif(overlay), []expr.Any{
			payloadTo(linkSrc, 1), payloadTo(netSrc, secondWord+1), &expr.Lookup{SourceRegister: 1, SetName: senderSet, Invert: true}}, drop())})
	}
	return out
}

// crossNodeRules accept traffic between a network's local tasks and its tasks on other nodes. A source address from
// another network does not match, and outbound traffic must use the overlay.
func (m *Manager) crossNodeRules(b bridge) []ruleSpec {
	name, way, around := b.link+"\x00", "through the overlay", oif(m.overlayLink()+"\x00")
	if m.cfg.Overlay == Routes {
		way, around = "by its route", nil
	}
	return []ruleSpec{
		{text: fmt.Sprintf("from %s, to another node %s: accept", b.Subnet, way), exprs: join(iif(name), fromPrefix(b.Subnet), around, accept())},
		{text: "from another node: accept", exprs: join(oif(name), reverseRoute(), accept())},
	}
}

// toPart jumps to the chain of the network that a remote address belongs to.
func toPart(address field) []expr.Any {
	return join(payload(address), []expr.Any{&expr.Lookup{SourceRegister: 1, DestRegister: unix.NFT_REG_VERDICT, IsDestRegSet: true, SetName: partSet}})
}

// reverseRoute is a strict reverse-path check. It keeps hosts on other links from spoofing a peer's addresses.
func reverseRoute() []expr.Any {
	return []expr.Any{&expr.Fib{Register: 1, FlagSADDR: true, FlagIIF: true, ResultOIF: true}, compare(expr.CmpOpNeq, make([]byte, 4))}
}

func (m *Manager) specPeers(spec *tableSpec) {
	for _, p := range m.peers {
		for _, r := range p.ranges() {
			spec.addInterval(blockSet, r, nil)
			if m.cfg.Overlay == VXLAN {
				end := slices.Concat(vtepMAC(p.Key), []byte{0, 0})
				spec.add(senderSet, nftables.SetElement{Key: slices.Concat(end, r.Addr().AsSlice()), KeyEnd: slices.Concat(end, lastAddr(r).AsSlice())})
			}
		}
		part := func(id string, r netip.Prefix) {
			if b, here := m.networks[id]; here {
				spec.addInterval(partSet, r, verdict(expr.VerdictJump, acrossChain+"-"+b.link))
			}
		}
		for _, id := range sortedKeys(p.Subnets) {
			part(id, p.Subnets[id])
		}
		for _, id := range sortedKeys(p.Hosts) {
			for _, a := range p.Hosts[id] {
				part(id, netip.PrefixFrom(a, a.BitLen()))
			}
		}
	}
}

func (m *Manager) specPorts(spec *tableSpec) {
	made := map[string]bool{}
	for _, e := range entries(m.services) {
		name := e.chain()
		if !made[name] {
			made[name] = true
			spec.chains = append(spec.chains, chainSpec{name: name, rules: e.rules()})
		}
		key, ports, targets := e.key()
		spec.add(ports, nftables.SetElement{Key: key, VerdictData: verdict(expr.VerdictGoto, name)})
		spec.add(targets, nftables.SetElement{Key: key, Val: binary.BigEndian.AppendUint16(nil, e.Target)})
	}
}

// rules handle a new connection to a published port of the service.
func (e entry) rules() []ruleSpec {
	if len(e.backends) == 0 {
		return []ruleSpec{{text: "no backends: refuse", exprs: refuse(e.Protocol)}}
	}
	targets := targetSet
	if e.HostIP.IsValid() {
		targets = hostTargetSet
	}
	rules := balanceRules(e.backends, ", target of the port", append(lookupPort(targets, e.HostIP.IsValid(), secondWord),
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1, RegProtoMin: secondWord}))
	for i := range rules { // always true here, but nft loads a port translation only after such a match
		rules[i].exprs = join(protocol(e.Protocol.number()), rules[i].exprs)
	}
	return rules
}

// balanceRules load the backends into register 1 in turn and then run translate.
//
// The kernel swaps rules atomically but not map contents: a packet passing through the old rule
// finds the old map empty (nft_map_deactivate). A final rule with one backend catches that packet.
func balanceRules(backends []netip.Addr, suffix string, translate []expr.Any) []ruleSpec {
	to := func(text string, address ...expr.Any) ruleSpec {
		return ruleSpec{text: text + suffix, exprs: join(address, translate)}
	}
	first := to("to "+backends[0].String(), &expr.Immediate{Register: 1, Data: backends[0].AsSlice()})
	if len(backends) == 1 {
		return []ruleSpec{first}
	}
	sum := sha256.New()
	for _, b := range backends {
		fmt.Fprintln(sum, b)
	}
	all := to(fmt.Sprintf("to %d backends in turn (%s)", len(backends), hex.EncodeToString(sum.Sum(nil)[:12])),
		append(nextTurn(len(backends)),
			&expr.Lookup{SourceRegister: 1, DestRegister: 1, IsDestRegSet: true})...) // the map of ruleSpec.backends; addRule names it
	all.backends = backends
	return []ruleSpec{all, first}
}

// nextTurn loads a counter below n into register 1. It is big-endian, because the library declares the keys of every
// anonymous set so, and nft lists them accordingly.
func nextTurn(n int) []expr.Any {
	return []expr.Any{
		&expr.Numgen{Register: 1, Modulus: uint32(n), Type: unix.NFT_NG_INCREMENTAL},
		&expr.Byteorder{SourceRegister: 1, DestRegister: 1, Op: expr.ByteorderHton, Len: 4, Size: 4},
	}
}

// backendMap returns the anonymous map from a counter value to a backend.
func backendMap(table *nftables.Table, to []netip.Addr) (*nftables.Set, []nftables.SetElement) {
	set := &nftables.Set{
		Table: table, Anonymous: true, Constant: true, IsMap: true,
		KeyType: nftables.TypeInteger, DataType: nftables.TypeIPAddr,
	}
	var elems []nftables.SetElement
	for i, b := range to {
		elems = append(elems, nftables.SetElement{Key: binary.BigEndian.AppendUint32(nil, uint32(i)), Val: b.AsSlice()})
	}
	return set, elems
}

// Bits of ct state and ct status, ICMP codes and registers, as in the kernel's headers nf_conntrack_common.h, icmp.h and nf_tables.h.
const (
	ctEstablished = 1 << 1
	ctRelated     = 1 << 2
	ctDNAT        = 1 << 5

	icmpPortUnreachable = 3

	// The 32-bit words of register 1 are 8, 9, 10, 11, those of register 2 the next four: a concatenation lies in them one by one.
	secondWord = unix.NFT_REG32_00 + 1
	keyWord    = unix.NFT_REG32_00 + 4
)

type field struct{ base, offset, length uint32 }

var (
	linkSrc      = field{uint32(expr.PayloadBaseLLHeader), 6, 6}
	netProtocol  = field{uint32(expr.PayloadBaseNetworkHeader), 9, 1}
	netSrc       = field{uint32(expr.PayloadBaseNetworkHeader), 12, 4}
	netDst       = field{uint32(expr.PayloadBaseNetworkHeader), 16, 4}
	transportDst = field{uint32(expr.PayloadBaseTransportHeader), 2, 2}
)

func join(parts ...[]expr.Any) []expr.Any { return slices.Concat(parts...) }

func payloadTo(f field, register uint32) *expr.Payload {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBase(f.base), Offset: f.offset, Len: f.length}
}

func payload(f field) []expr.Any { return []expr.Any{payloadTo(f, 1)} }

func compare(op expr.CmpOp, data []byte) *expr.Cmp { return &expr.Cmp{Op: op, Register: 1, Data: data} }

// iif matches interfaces by the beginning of their name.
func iif(prefix string) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, compare(expr.CmpOpEq, []byte(prefix))}
}

func oif(prefix string) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1}, compare(expr.CmpOpEq, []byte(prefix))}
}

func notOif(prefix string) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1}, compare(expr.CmpOpNeq, []byte(prefix))}
}

func prefixMatch(f field, p netip.Prefix) []expr.Any {
	return []expr.Any{payloadTo(f, 1),
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: ipNet(p).Mask, Xor: make([]byte, 4)},
		compare(expr.CmpOpEq, p.Masked().Addr().AsSlice())}
}

func toPrefix(p string) []expr.Any         { return prefixMatch(netDst, netip.MustParsePrefix(p)) }
func fromPrefix(p netip.Prefix) []expr.Any { return prefixMatch(netSrc, p) }

func inSet(name string) []expr.Any { return []expr.Any{&expr.Lookup{SourceRegister: 1, SetName: name}} }

func toLocalAddress() []expr.Any {
	return []expr.Any{&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		compare(expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, unix.RTN_LOCAL))}
}

// dport matches a port of TCP and UDP: the number in the protocol's header, which others have elsewhere.
func dport(port uint16) []expr.Any {
	return []expr.Any{payloadTo(transportDst, 1), compare(expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, port))}
}

// lookupPort looks a packet's protocol and port up in a map, with its address before them or without. The key is built in register 2, to leave what
// register 1 holds.
func lookupPort(set string, withAddress bool, into uint32) []expr.Any {
	var key []expr.Any
	at := uint32(keyWord)
	if withAddress {
		key = append(key, payloadTo(netDst, at))
		at++
	}
	return append(key, &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: at}, payloadTo(transportDst, at+1),
		&expr.Lookup{SourceRegister: keyWord, DestRegister: into, SetName: set, IsDestRegSet: true})
}

// toChain goes to the chain that a map has for the packet's port.
func toChain(set string, withAddress bool) []expr.Any {
	return lookupPort(set, withAddress, unix.NFT_REG_VERDICT)
}

// ctBits matches when any of the bits is set.
func ctBits(key expr.CtKey, bits uint32) []expr.Any {
	return []expr.Any{&expr.Ct{Key: key, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binary.NativeEndian.AppendUint32(nil, bits), Xor: make([]byte, 4)},
		compare(expr.CmpOpNeq, make([]byte, 4))}
}

func verdict(kind expr.VerdictKind, chain string) *expr.Verdict {
	return &expr.Verdict{Kind: kind, Chain: chain}
}

func jumpRule(chain string) ruleSpec {
	return ruleSpec{text: "see " + chain, exprs: []expr.Any{verdict(expr.VerdictJump, chain)}}
}

func protocol(number byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, compare(expr.CmpOpEq, []byte{number})}
}

// refuse answers as a closed port does.
func refuse(p Protocol) []expr.Any {
	if p == TCP {
		return []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}
	}
	return []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: icmpPortUnreachable}}
}

func accept() []expr.Any     { return []expr.Any{verdict(expr.VerdictAccept, "")} }
func drop() []expr.Any       { return []expr.Any{&expr.Counter{}, verdict(expr.VerdictDrop, "")} }
func masquerade() []expr.Any { return []expr.Any{&expr.Counter{}, &expr.Masq{}} }

// ifnameSet is a set of interface names. Without the byte order, nft would list them reversed, as empty strings.
func ifnameSet() nftables.Set {
	return nftables.Set{KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian}
}

// ifname is an interface name as the kernel compares it.
func ifname(name string) []byte {
	b := make([]byte, unix.IFNAMSIZ)
	copy(b, name)
	return b
}

// key is that of a port in the two maps of its kind: to the chain of its service, and to the port of the tasks.
func (p Port) key() (key []byte, ports, targets string) {
	key = slices.Concat([]byte{p.Protocol.number(), 0, 0, 0}, binary.BigEndian.AppendUint16(nil, p.HostPort), []byte{0, 0})
	if p.HostIP.IsValid() {
		return slices.Concat(p.HostIP.AsSlice(), key), hostPortSet, hostTargetSet
	}
	return key, portSet, targetSet
}
