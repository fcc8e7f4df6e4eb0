package network

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/google/nftables/xt"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// Neighbours describes the other firewalls on the host.
type Neighbours struct {
	Opened []string // chains in which our accept rules were changed now, as "ip filter FORWARD"
	// Problems describe what gitopsd cannot change, each with its remediation.
	Problems []string
	// Blocked is the one of Problems that names filtering chains which refused our rules; empty if there is none.
	Blocked string
}

// EnsureForwarding lets our traffic through other firewalls. Every base chain on the path has to accept a packet, so an
// accept in our own table does not help against a drop in theirs.
//
// Forward chains that deny by default, by policy or with a final rule, get accept rules for our bridges and the overlay.
// These follow the administrator's rules and precede the default. Input chains get rules at the top for the keeper's
// DNS and for internal routes. Our own table decides what may pass between networks and from outside. firewalld gets a
// zone instead of rules. DOCKER-USER is called if nothing else calls it.
//
// It is idempotent, and must be repeated: a restart of dockerd, ufw or firewalld rewrites the chains. Our rules are
// recognized by their comment. A chain that refuses changes is reported in the result and is no error.
func (m *Manager) EnsureForwarding(ctx context.Context) (Neighbours, error) {
	var out Neighbours
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return out, fmt.Errorf("open nftables: %w", err)
	}
	defer func() { _ = conn.CloseLasting() }()
	chains, err := m.foreignChainsWithIPv6(conn)
	if err != nil {
		return out, err
	}
	if m.ensureZone(ctx, conn, firewalldTableOf(chains)) {
		if chains, err = m.foreignChains(conn); err != nil {
			return out, err
		}
	}
	if i := slices.IndexFunc(chains, isDockerUser); i >= 0 { // before our rules accept anything
		if err := m.callDockerUser(conn, chains[i]); err != nil {
			out.Problems = append(out.Problems, fmt.Sprintf("gitopsd cannot call DOCKER-USER (%v), so its rules do not "+
				"apply to tasks; run: iptables -I FORWARD -j DOCKER-USER", err))
		}
	}
	firewalld := firewalldTableOf(chains)
	hasZone := firewalld != nil && exists(m.firewalldRecord()) && m.isConfiguredIn(conn, firewalld)
	var refused []*nftables.Chain
	for _, c := range chains {
		if hasZone && c.Table.Name == firewalldTable {
			continue
		}
		changed, err := m.openChain(conn, c)
		switch {
		case err != nil && !m.isConfiguredIn(conn, c.Table):
			m.log.Debug("failed to change a firewall chain", "chain", chainTitle(c), "error", err)
			refused = append(refused, c)
		case changed:
			out.Opened = append(out.Opened, chainTitle(c))
		}
	}
	if len(refused) > 0 {
		out.Blocked = fmt.Sprintf("gitopsd cannot add its rules to %s, which may drop task traffic; %s",
			strings.Join(chainTitles(refused), ", "), m.lockedFix(refused))
		if m.zoneErr != nil {
			out.Blocked += fmt.Sprintf(" (%v)", m.zoneErr)
		}
		out.Problems = append(out.Problems, out.Blocked)
	}
	if legacyFilter() {
		out.Problems = append(out.Problems, fmt.Sprintf("legacy iptables has a filter table that gitopsd cannot change; if it drops forwarded "+
			"traffic, run: iptables-legacy -I FORWARD -i %[1]s+ -j ACCEPT; iptables-legacy -I FORWARD -o %[1]s+ -j ACCEPT; "+
			"if it drops input, accept UDP and TCP port %[2]d (DNS) from %[1]s+", m.bridgePrefix(), names.ListenPort))
	}
	return out, nil
}

// openChain makes our rules in a foreign chain match the wanted ones. It writes through a connection of its own, because
// a refused transaction leaves errors on the socket that would fail the next read.
func (m *Manager) openChain(reader *nftables.Conn, c *nftables.Chain) (changed bool, err error) {
	rules, err := reader.GetRules(c.Table, c)
	if err != nil {
		return false, fmt.Errorf("list rules: %w", err)
	}
	rules = slices.DeleteFunc(rules, isDockerUserCall)
	foreign := slices.DeleteFunc(slices.Clone(rules), m.isOpening)
	position, denies := foreignTable{reader, c.Table}.findDefault(foreign)
	wanted := m.openings(c, denies, len(foreign) > 0)
	// firewalld rejects in the chains of its zones, and accepts published ports before them.
	isHostFirst := isForwardHook(c) && c.Table.Name != firewalldTable
	var have []string
	for _, r := range rules {
		if m.isOpening(r) {
			have = append(have, comment(r))
		}
	}
	isComplete := slices.EqualFunc(have, wanted, func(text string, w ruleSpec) bool { return text == w.text })
	if isComplete && m.isInPlace(rules, position, isHostFirst) {
		return false, nil
	}
	if !isHostFirst {
		position = 0
	}
	var writer nftables.Conn
	for _, r := range rules {
		if m.isOpening(r) {
			r.Table, r.Chain = c.Table, c
			if err := writer.DelRule(r); err != nil {
				return false, err
			}
		}
	}
	for _, want := range wanted {
		r := &nftables.Rule{Table: c.Table, Chain: c, Exprs: want.exprs,
			UserData: userdata.AppendString(nil, userdata.TypeComment, want.text)}
		if position == len(foreign) {
			writer.AddRule(r)
		} else {
			r.Position = foreign[position].Handle
			writer.InsertRule(r)
		}
	}
	err = writer.Flush()
	return err == nil, err
}

// isInPlace reports whether our rules precede the chain's default, which begins at that index among the foreign rules.
// With isHostFirst, they must also follow every other foreign rule that could deny a packet.
func (m *Manager) isInPlace(rules []*nftables.Rule, defaultStart int, isHostFirst bool) bool {
	foreign, afterOurs := 0, false
	for _, r := range rules {
		if m.isOpening(r) {
			afterOurs = true
			if foreign > defaultStart {
				return false
			}
			continue
		}
		if isHostFirst && afterOurs && foreign < defaultStart && parseRule(r).action != actionAccept {
			return false
		}
		foreign++
	}
	return true
}

// closeForwarding removes our rules from foreign chains.
func (m *Manager) closeForwarding() error {
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	defer func() { _ = conn.CloseLasting() }()
	chains, err := m.foreignChainsWithIPv6(conn)
	if err != nil {
		return err
	}
	for _, c := range chains {
		rules, err := conn.GetRules(c.Table, c)
		if err != nil {
			return fmt.Errorf("list rules of %s: %w", chainTitle(c), err)
		}
		if isLocked(conn, c.Table) {
			continue
		}
		n := 0
		for _, r := range rules {
			if !m.isOpening(r) {
				continue
			}
			r.Table, r.Chain = c.Table, c
			if err := conn.DelRule(r); err != nil {
				return fmt.Errorf("delete gitopsd's rule in %s: %w", chainTitle(c), err)
			}
			n++
		}
		if n == 0 {
			continue
		}
		if err := conn.Flush(); err != nil {
			return fmt.Errorf("delete gitopsd's rules in %s: %w", chainTitle(c), err)
		}
	}
	return nil
}

// foreignChains lists the chains of other programs that may hold our accept rules: those on the forward and input
// hooks, and DOCKER-USER, where earlier releases put them.
func (m *Manager) foreignChains(conn *nftables.Conn) ([]*nftables.Chain, error) {
	var out []*nftables.Chain
	for _, family := range []nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyINet} {
		chains, err := conn.ListChainsOfTableFamily(family)
		if err != nil {
			return nil, fmt.Errorf("list nftables chains: %w", err)
		}
		for _, c := range chains {
			c.Table.Family = family
			onHook := c.Type == nftables.ChainTypeFilter && c.Hooknum != nil &&
				(*c.Hooknum == *nftables.ChainHookForward || *c.Hooknum == *nftables.ChainHookInput)
			if isDockerUser(c) || (onHook && !(family == nftables.TableFamilyIPv4 && c.Table.Name == m.cfg.Name)) {
				out = append(out, c)
			}
		}
	}
	return out, nil
}

// foreignChainsWithIPv6 adds the forward chains of others' ip6 tables.
func (m *Manager) foreignChainsWithIPv6(conn *nftables.Conn) ([]*nftables.Chain, error) {
	out, err := m.foreignChains(conn)
	chains, _ := conn.ListChainsOfTableFamily(nftables.TableFamilyIPv6) // the kernel may have no IPv6
	for _, c := range chains {
		c.Table.Family = nftables.TableFamilyIPv6
		if c.Type == nftables.ChainTypeFilter && isForwardHook(c) && c.Table.Name != m.cfg.Name {
			out = append(out, c)
		}
	}
	return out, err
}

func isForwardHook(c *nftables.Chain) bool {
	return c.Hooknum != nil && *c.Hooknum == *nftables.ChainHookForward
}

func hasDropPolicy(c *nftables.Chain) bool {
	return c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop
}

// ofIptables reports whether iptables-nft manages the chain's table. Rules there must use expressions that it can
// parse.
func ofIptables(c *nftables.Chain) bool {
	return c.Table.Family == nftables.TableFamilyIPv4 && c.Table.Name == "filter"
}

// openings returns the accept rules that a foreign chain needs for task traffic.
func (m *Manager) openings(c *nftables.Chain, endsInDenial, hasRules bool) []ruleSpec {
	ours := m.bridgePrefix()
	tag := m.cfg.Name + ": "
	through := []ruleSpec{
		{text: tag + "from our networks", exprs: join(iif(ours), []expr.Any{&expr.Counter{}}, accept())},
		{text: tag + "to our networks", exprs: join(oif(ours), []expr.Any{&expr.Counter{}}, accept())},
	}
	if m.cfg.Overlay != Routes { // the routing mesh forwards between the outside and the overlay
		overlay, count := m.overlayLink()+"\x00", []expr.Any{&expr.Counter{}}
		through = append(through,
			ruleSpec{text: tag + "from our overlay", exprs: join(iif(overlay), count, accept())},
			ruleSpec{text: tag + "to our overlay", exprs: join(oif(overlay), count, accept())})
	}
	needed := endsInDenial || hasDropPolicy(c) || (hasRules && (ofIptables(c) || c.Table.Name == firewalldTable))
	switch {
	case c.Table.Family == nftables.TableFamilyIPv6 && !m.hasIPv6Table():
		return nil
	case isDockerUser(c) || !needed:
		return nil
	case isForwardHook(c):
		return through
	}
	var dns []ruleSpec
	for _, p := range []Protocol{UDP, TCP} {
		dns = append(dns, ruleSpec{text: fmt.Sprintf("%sdns on port %d/%s", tag, names.ListenPort, p),
			exprs: join(iif(ours), dnsMatch(p, ofIptables(c)), []expr.Any{&expr.Counter{}}, accept())})
	}
	// Only redirected packets have this destination: loopback-guard drops the others.
	return append(dns, ruleSpec{text: tag + "internal routes",
		exprs: join(iif(ours), isAddress(netDst, proxyAddr), []expr.Any{&expr.Counter{}}, accept())})
}

// dnsMatch matches the keeper's DNS port. iptables refuses to show a table that has native port matches, so it gets its own.
func dnsMatch(p Protocol, iptables bool) []expr.Any {
	if !iptables {
		return join(protocol(p.number()), dport(names.ListenPort))
	}
	proto := []expr.Any{payloadTo(netProtocol, 1), compare(expr.CmpOpEq, []byte{p.number()})}
	anyPort, port := [2]uint16{0, 65535}, [2]uint16{names.ListenPort, names.ListenPort}
	if p == UDP {
		info := xt.InfoAny(&xt.Udp{SrcPorts: anyPort, DstPorts: port})
		return append(proto, &expr.Match{Name: "udp", Info: info})
	}
	info := xt.InfoAny(&xt.Tcp{SrcPorts: anyPort, DstPorts: port})
	return append(proto, &expr.Match{Name: "tcp", Info: info})
}

func (m *Manager) isOpening(r *nftables.Rule) bool {
	return strings.HasPrefix(comment(r), m.cfg.Name+": ")
}

func chainTitle(c *nftables.Chain) string {
	family := "ip"
	if c.Table.Family == nftables.TableFamilyINet {
		family = "inet"
	} else if c.Table.Family == nftables.TableFamilyIPv6 {
		family = "ip6"
	}
	return family + " " + c.Table.Name + " " + c.Name
}

func chainTitles(chains []*nftables.Chain) (titles []string) {
	for _, c := range chains {
		titles = append(titles, chainTitle(c))
	}
	return titles
}

// legacyFilter reports whether iptables-legacy, which nftables cannot see, has a filter table.
func legacyFilter() bool {
	data, err := os.ReadFile("/proc/net/ip_tables_names")
	return err == nil && slices.Contains(strings.Fields(string(data)), "filter")
}
