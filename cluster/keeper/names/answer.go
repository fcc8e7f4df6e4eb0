package names

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// ttl is the TTL of local records, in seconds. Clients must soon stop using a removed task, and another query costs a
// fraction of a millisecond.
const ttl = 1

// directory is a table indexed for queries. It is immutable.
type directory struct {
	table    Table
	networks map[string]*zone
	gateways map[netip.Addr]*zone
	clients  map[netip.Addr]*Client
}

type zone struct {
	*Network
	records map[string][]*Record
	derived map[string][]*Record
	byAddr  map[netip.Addr]*Record
	listed  *zone // as listed clients see it
}

func newDirectory(t Table) *directory {
	t.Domain = normal(t.Domain)
	d := &directory{table: t, networks: map[string]*zone{}, gateways: map[netip.Addr]*zone{}, clients: map[netip.Addr]*Client{}}
	for i := range t.Networks {
		n := &t.Networks[i]
		z := newZone(n, true)
		z.listed = z
		if slices.ContainsFunc(n.Records, func(r Record) bool { return r.Elsewhere }) {
			z.listed = newZone(n, false)
		}
		d.networks[n.ID], d.gateways[n.Gateway] = z, z
	}
	for i := range t.Clients {
		for _, a := range t.Clients[i].Addrs {
			d.clients[a] = &t.Clients[i]
		}
	}
	return d
}

func newZone(n *Network, withElsewhere bool) *zone {
	z := &zone{
		Network: n,
		records: map[string][]*Record{},
		derived: map[string][]*Record{},
		byAddr:  map[netip.Addr]*Record{},
	}
	for i := range n.Records {
		r := &n.Records[i]
		if r.Elsewhere && !withElsewhere {
			continue
		}
		addRecord(z.records, r.Names, r)
		addRecord(z.derived, r.Derived, r)
		if r.NoReverse {
			continue
		}
		if r.VIP.IsValid() {
			z.byAddr[r.VIP] = r
		}
		for _, a := range r.Addrs {
			// Prefer the record with fewer addresses: a task's own name is more specific.
			if old := z.byAddr[a]; old == nil || len(r.Addrs) < len(old.Addrs) {
				z.byAddr[a] = r
			}
		}
	}
	return z
}

func addRecord(index map[string][]*Record, names []string, r *Record) {
	for _, name := range names {
		if name = normal(name); name != "" && !slices.Contains(index[name], r) {
			index[name] = append(index[name], r)
		}
	}
}

func normal(name string) string { return strings.ToLower(strings.Trim(name, ".")) }

// result is the outcome of a query: a local response, or the decision to forward it.
type result struct {
	rcode   int
	answers []dns.RR
	extra   []dns.RR
	// forward: the query goes to resolvers; none = those of the table, or else of the host.
	forward   bool
	resolvers []string
}

// answer resolves a question that arrived at a gateway address. turn rotates the addresses in the response.
func (d *directory) answer(gateway, source netip.Addr, q dns.Question, turn int) result {
	z := d.gateways[gateway]
	// Queries from the host have the gateway as their source. Refuse all other external sources, so that this is not an
	// open resolver.
	if z == nil || (source != gateway && !d.isOnNetwork(z, source)) {
		return result{rcode: dns.RcodeRefused}
	}
	zones, stack, resolvers := []*zone{z}, "", []string(nil)
	self := []netip.Addr{source}
	if c := d.clients[source]; c != nil {
		stack, resolvers, self = c.Stack, c.Resolvers, c.Addrs
		for _, id := range c.Networks {
			if other := d.networks[id]; other != nil && other != z {
				zones = append(zones, other)
			}
		}
		slices.SortStableFunc(zones, func(a, b *zone) int { return slices.Index(c.Networks, a.ID) - slices.Index(c.Networks, b.ID) })
		for i := 0; c.Listed && i < len(zones); i++ {
			zones[i] = zones[i].listed
		}
	}
	up := result{forward: true, resolvers: resolvers}
	if !slices.ContainsFunc(zones, func(z *zone) bool { return !z.Internal }) {
		up = result{rcode: dns.RcodeNameError}
	}
	if q.Qclass != dns.ClassINET {
		return up
	}
	name := normal(q.Name)
	if addr, ok := reverse(name); ok {
		return d.pointer(zones, addr, q, up)
	}
	rest, below := strings.CutSuffix(name, "."+d.table.Domain)
	if d.table.Domain == "" {
		rest, below = name, false
	}
	if srv, known := d.answerSRV(zones, stack, rest, q); known {
		return srv
	}
	if addrs, known := lookup(zones, stack, d.clients[source].reachesVIP, self, rest); known {
		if q.Qtype == dns.TypeAAAA {
			addrs = d.toIPv6(self, addrs)
		}
		return result{answers: addressRecords(q, addrs, turn)}
	}
	switch {
	case name == d.table.Domain && name != "":
		return result{}
	case below, d.clients[source].ownsName(name):
		return result{rcode: dns.RcodeNameError}
	}
	return up
}

// toIPv6 returns the IPv6 addresses that go with addrs, or none if the client with the addresses self has no IPv6.
func (d *directory) toIPv6(self, addrs []netip.Addr) (out []netip.Addr) {
	if !slices.ContainsFunc(self, func(a netip.Addr) bool { return d.table.IPv6[a].IsValid() }) {
		return nil
	}
	for _, a := range addrs {
		if addr, ok := d.table.IPv6[a]; ok {
			out = append(out, addr)
		}
	}
	return out
}

// isOnNetwork reports whether an address may be a task of the zone. A LAN has other machines too.
func (d *directory) isOnNetwork(z *zone, addr netip.Addr) bool {
	return z.Subnet.Contains(addr) || (z.LAN.Contains(addr) && d.clients[addr] != nil)
}

// lookup returns the addresses of a name for a task of the stack that has the addresses self.
// Declared names win over derived ones, then the task's own stack over others on a shared network,
// then earlier networks over later ones.
func lookup(
	zones []*zone, stack string, reachesVIP func(netip.Addr) bool, self []netip.Addr, name string,
) (addrs []netip.Addr, known bool) {
	for _, find := range []func(*zone, string) []*Record{(*zone).findDeclared, (*zone).findDerived} {
		for _, ownStack := range []bool{true, false} {
			var idle []netip.Addr // virtual IPs without backends
			for _, z := range zones {
				for _, r := range find(z, name) {
					if ownStack && (stack == "" || r.Stack != stack) {
						continue
					}
					known, addrs = true, append(addrs, r.addrsFor(self, reachesVIP)...)
					if r.VIP.IsValid() && idle == nil {
						idle = []netip.Addr{r.VIP}
					}
				}
				if len(addrs) > 0 {
					return addrs, true
				}
			}
			if known {
				return idle, true
			}
		}
	}
	return nil, false
}

func (z *zone) findDeclared(name string) []*Record { return z.records[name] }

func (z *zone) findDerived(name string) []*Record {
	short, qualified := strings.CutSuffix(name, "."+normal(z.ID))
	if !qualified || len(z.derived[name]) > 0 {
		return z.derived[name]
	}
	found := z.records[short]
	if len(found) == 0 {
		found = z.derived[short]
	}
	return slices.DeleteFunc(slices.Clone(found), func(r *Record) bool { return !r.Qualified })
}

// addrsFor returns the addresses that answer now for the task with the addresses self.
func (r *Record) addrsFor(self []netip.Addr, reachesVIP func(netip.Addr) bool) []netip.Addr {
	i := slices.IndexFunc(self, func(a netip.Addr) bool { return slices.Contains(r.Members, a) })
	switch {
	case i >= 0 && r.VIP.IsValid():
		return self[i : i+1]
	case i >= 0 && !slices.Contains(r.Addrs, self[i]):
		return slices.Concat(self[i:i+1], r.Addrs)
	case r.VIP.IsValid() && len(r.Addrs) > 0 && reachesVIP(r.VIP):
		return []netip.Addr{r.VIP}
	}
	return r.Addrs
}

func addressRecords(q dns.Question, addrs []netip.Addr, turn int) []dns.RR {
	if len(addrs) == 0 || (q.Qtype != dns.TypeA && q.Qtype != dns.TypeAAAA && q.Qtype != dns.TypeANY) {
		return nil // NODATA, not NXDOMAIN: clients that query AAAA first would give up
	}
	out := make([]dns.RR, 0, len(addrs))
	seen := map[netip.Addr]bool{}
	for i := range addrs {
		a := addrs[(i+turn)%len(addrs)]
		switch {
		case seen[a]:
		case a.Is6():
			out = append(out, &dns.AAAA{Hdr: header(q.Name, dns.TypeAAAA), AAAA: a.AsSlice()})
		default:
			out = append(out, &dns.A{Hdr: header(q.Name, dns.TypeA), A: a.AsSlice()})
		}
		seen[a] = true
	}
	return out
}

func (d *directory) pointer(zones []*zone, addr netip.Addr, q dns.Question, up result) result {
	for _, z := range zones {
		r := z.byAddr[addr]
		if r == nil || len(r.Names)+len(r.Derived) == 0 {
			continue
		}
		if q.Qtype != dns.TypePTR && q.Qtype != dns.TypeANY {
			return result{}
		}
		name := join(normal(slices.Concat(r.Names, r.Derived)[0]), d.table.Domain)
		return result{answers: []dns.RR{&dns.PTR{Hdr: header(q.Name, dns.TypePTR), Ptr: dns.Fqdn(name)}}}
	}
	for _, n := range d.table.Networks {
		if n.Subnet.Contains(addr) {
			return result{rcode: dns.RcodeNameError} // a task subnet: never forward it upstream
		}
	}
	return up
}

func join(name, domain string) string {
	if domain == "" {
		return name
	}
	return name + "." + domain
}

// reverse reads the address of 4.3.2.1.in-addr.arpa.
func reverse(name string) (netip.Addr, bool) {
	rest, ok := strings.CutSuffix(name, ".in-addr.arpa")
	if !ok {
		return netip.Addr{}, false
	}
	parts := strings.Split(rest, ".")
	slices.Reverse(parts)
	a, err := netip.ParseAddr(strings.Join(parts, "."))
	return a, err == nil && a.Is4()
}

func header(name string, typ uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: typ, Class: dns.ClassINET, Ttl: ttl}
}

// reply builds the response for a result that is not forwarded.
func (d *directory) reply(req *dns.Msg, r result) *dns.Msg {
	m := new(dns.Msg)
	m.SetRcode(req, r.rcode)
	m.RecursionAvailable = true
	m.Answer, m.Extra = r.answers, r.extra
	if r.rcode != dns.RcodeRefused {
		m.Authoritative = true
		if len(r.answers) == 0 {
			zone := dns.Fqdn(d.table.Domain)
			below := strings.TrimPrefix(zone, ".") // empty for the root
			m.Ns = []dns.RR{&dns.SOA{Hdr: header(zone, dns.TypeSOA), Ns: "ns." + below, Mbox: "hostmaster." + below,
				Serial: 1, Refresh: ttl, Retry: ttl, Expire: ttl, Minttl: ttl}}
		}
	}
	if opt := req.IsEdns0(); opt != nil {
		m.SetEdns0(ednsSize, opt.Do())
	}
	return m
}

func addrOf(a net.Addr) netip.Addr {
	switch a := a.(type) {
	case *net.UDPAddr:
		return a.AddrPort().Addr().Unmap()
	case *net.TCPAddr:
		return a.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}
