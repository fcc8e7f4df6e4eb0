package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// This file enforces network policy. Packets are filtered after destination NAT and before source
// NAT, so the rules see the real client and the chosen backend. Every packet from a client is
// checked, so a new rule also ends the open connections that it denies.

// Policy is the network policy that one node enforces. The zero value allows everything.
type Policy struct {
	// Ingress filters packets to tasks on any node: the routing mesh hides the client's address, so
	// the node that a connection enters must check it. Egress filters packets from local tasks.
	// An address may be in only one filter of each list.
	Ingress, Egress []Filter
	// Groups holds the addresses that rules refer to by name.
	Groups map[string][]netip.Addr
	// Guarded lists the local interfaces that may send only from their own address.
	Guarded []Endpoint
	// Separation applies before the filters, whatever they allow.
	Separation Separation
}

// Filter drops the packets of some addresses unless a rule matches.
type Filter struct {
	Addrs []netip.Addr
	Rules []FilterRule
}

// FilterRule matches the other end of a connection and the destination port. Zero fields match all.
type FilterRule struct {
	Group       string
	CIDR        netip.Prefix
	Protocol    Protocol
	First, Last uint16 // with Protocol
}

const (
	policyPrefix = "policy-" // of all its chains and sets
	ingressMap   = policyPrefix + "ingress"
	egressMap    = policyPrefix + "egress"
	policyInput  = policyPrefix + "input"

	ctReplyDirection = 1
)

// policyState is guarded by Manager.mu.
type policyState struct {
	Policy
	isSet bool  // SetPolicy was called since New
	err   error // why the policy is not in force
}

// SetPolicy replaces the network policy. Rules of an earlier run stay until the first call. After
// an error, [Manager.Attach] refuses guarded tasks until a call succeeds.
func (m *Manager) SetPolicy(_ context.Context, p Policy) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.policy = policyState{Policy: p, isSet: true}
	guardErr := m.applyGuard()
	applyErr := m.apply()
	m.policy.err = errors.Join(guardErr, applyErr)
	if len(p.Guarded) > 0 && !m.bridgeNetfilter {
		m.policy.err = errors.New("the kernel module br_netfilter is missing; install and load it")
	}
	namesErr := m.writeNames()
	return errors.Join(m.policy.err, namesErr)
}

// checkEnforced returns an error if a task would start without the policy that applies to it.
func (p *policyState) checkEnforced(task string) error {
	if p.err != nil && slices.ContainsFunc(p.Guarded, func(e Endpoint) bool { return e.Task == task }) {
		return fmt.Errorf("attach task %s: cannot enforce network policy: %w", task, p.err)
	}
	return nil
}

// isInherited reports whether a chain or set keeps what an earlier run left. The input chain does not: it
// is the same for every policy, and must admit the DNS port of this release.
func (p *policyState) isInherited(name string) bool {
	return !p.isSet && strings.HasPrefix(name, policyPrefix) && name != policyInput
}

func groupSet(group string) string { return policyPrefix + "group-" + shortHash(group, 16) }

func (m *Manager) specPolicy(spec *tableSpec) {
	// The maps always exist, so that their elements are removed before the chains they lead to.
	byAddress := nftables.Set{KeyType: nftables.TypeIPAddr, IsMap: true, DataType: nftables.TypeVerdict}
	spec.sets = append(spec.sets, setSpec{name: ingressMap, set: byAddress}, setSpec{name: egressMap, set: byAddress})
	if !m.policy.isSet && m.have != nil && m.have.chains[policyInput] != nil {
		spec.chains = append(spec.chains, m.policyHooks()...)
	}
	if !m.policy.Separation.isEmpty() {
		m.policy.Separation.addTo(spec, nftables.TypeIPAddr, netSrc, netDst)
	}
	if len(m.policy.Ingress)+len(m.policy.Egress) == 0 {
		return
	}
	for _, group := range sortedKeys(m.policy.Groups) {
		set := setSpec{name: groupSet(group), set: nftables.Set{KeyType: nftables.TypeIPAddr}}
		for _, addr := range m.policy.Groups[group] {
			set.elements = append(set.elements, nftables.SetElement{Key: addr.AsSlice()})
		}
		spec.sets = append(spec.sets, set)
	}
	spec.addFilters(egressMap, m.policy.Egress, netDst)
	spec.addFilters(ingressMap, m.policy.Ingress, netSrc,
		ruleSpec{text: "from a network that does not have the source: drop", exprs: join(iif(m.bridgePrefix()),
			reverseRoute()[:1], []expr.Any{compare(expr.CmpOpEq, make([]byte, 4))}, drop())},
		ruleSpec{text: "checked by the sending node: allow", exprs: join(payload(netSrc), inSet(meshPeerSet), pass())})
	spec.chains = append(spec.chains, m.policyHooks()...)
}

func (m *Manager) policyHooks() []chainSpec {
	dispatch := func(address field, set string) []expr.Any {
		return append(payload(address), &expr.Lookup{SourceRegister: 1, SetName: set, IsDestRegSet: true})
	}
	hook := func(name string, at *nftables.ChainHook, rules ...ruleSpec) chainSpec {
		return chainSpec{
			name: policyPrefix + name,
			base: &nftables.Chain{Type: nftables.ChainTypeFilter, Hooknum: at, Priority: nftables.ChainPriorityRef(-5)},
			rules: append([]ruleSpec{
				{text: "reply: accept", exprs: join(isReply(), accept())},
				{text: "related: accept", exprs: join(ctBits(expr.CtKeySTATE, ctRelated), accept())},
			}, rules...),
		}
	}
	egress := ruleSpec{text: "egress rules", exprs: join(iif(m.bridgePrefix()), dispatch(netSrc, egressMap))}
	ingress := ruleSpec{text: "ingress rules", exprs: dispatch(netDst, ingressMap)}
	return []chainSpec{
		hook("forward", nftables.ChainHookForward, egress, ingress),
		hook("input", nftables.ChainHookInput, acceptDNS(), acceptProxied(), egress),
	}
}

// addFilters adds a chain for each distinct list of rules, and maps the filtered addresses to it.
func (t *tableSpec) addFilters(dispatch string, filters []Filter, peer field, first ...ruleSpec) {
	added := map[string]bool{}
	for _, f := range filters {
		name := dispatch + "-" + shortHash(fmt.Sprint(f.Rules), 16)
		for _, addr := range f.Addrs {
			t.add(dispatch, nftables.SetElement{Key: addr.AsSlice(), VerdictData: verdict(expr.VerdictJump, name)})
		}
		if added[name] {
			continue
		}
		added[name] = true
		rules := slices.Clone(first)
		for _, r := range f.Rules {
			rules = append(rules, r.spec(peer))
		}
		rules = append(rules, ruleSpec{text: "no rule matches: drop", exprs: drop()})
		t.chains = append(t.chains, chainSpec{name: name, rules: rules})
	}
}

func (r FilterRule) spec(peer field) ruleSpec {
	text, match := "any peer", []expr.Any(nil)
	switch {
	case r.Group != "":
		text, match = fmt.Sprintf("%.100s", r.Group), join(payload(peer), inSet(groupSet(r.Group)))
		if peer == netSrc { // a machine outside must not pose as a task
			match = join(match, reverseRoute())
		}
	case r.CIDR.IsValid():
		text, match = r.CIDR.String(), prefixMatch(peer, r.CIDR)
	}
	if r.Protocol != "" {
		match = join(match, protocol(r.Protocol.number()), payload(transportDst), []expr.Any{
			compare(expr.CmpOpGte, binary.BigEndian.AppendUint16(nil, r.First)),
			compare(expr.CmpOpLte, binary.BigEndian.AppendUint16(nil, r.Last)),
		})
	}
	return ruleSpec{text: text + ": allow", exprs: join(match, pass())}
}

func isReply() []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 1}, compare(expr.CmpOpEq, []byte{ctReplyDirection})}
}

// pass leaves a filter's chain, so that the other direction is checked too.
func pass() []expr.Any { return []expr.Any{verdict(expr.VerdictReturn, "")} }

// limitProxy removes the backends that do not allow every client from the IPv6 proxy. It connects
// from the host, which no filter applies to.
func (p *policyState) limitProxy(ports []names.Port) []names.Port {
	filtered := map[netip.Addr][]FilterRule{}
	for _, f := range p.Ingress {
		for _, addr := range f.Addrs {
			filtered[addr] = f.Rules
		}
	}
	for i, port := range ports {
		ports[i].Backends = slices.DeleteFunc(slices.Clone(port.Backends), func(to netip.AddrPort) bool {
			rules, isFiltered := filtered[to.Addr()]
			return isFiltered && !slices.ContainsFunc(rules, func(r FilterRule) bool {
				hasPort := string(r.Protocol) == port.Protocol && r.First <= to.Port() && to.Port() <= r.Last
				return hasPort && r.Group == "" && !r.CIDR.IsValid()
			})
		})
	}
	return ports
}
