package names

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"
)

// ServicePort is a container port that SRV records announce.
type ServicePort struct {
	Port     uint16 `json:"port"`
	Protocol string `json:"protocol"`
	Name     string `json:"name,omitempty"`
}

// targetSuffix ends the name of an SRV target, as in 10-210-0-5.addr. Unlike the name of a slot, it
// denotes one task even while two versions run.
const targetSuffix = ".addr"

// answerSRV answers for NAME, with all declared ports, for _PORT._PROTOCOL.NAME (RFC 2782), where
// PORT is a name or number, and for the targets of those records.
func (d *directory) answerSRV(zones []*zone, stack, name string, q dns.Question) (out result, known bool) {
	if label, isTarget := strings.CutSuffix(name, targetSuffix); isTarget {
		addr, _ := netip.ParseAddr(strings.ReplaceAll(label, "-", "."))
		if slices.ContainsFunc(zones, func(z *zone) bool { return z.byAddr[addr] != nil }) {
			return result{answers: addressRecords(q, []netip.Addr{addr}, 0)}, true
		}
	}
	if q.Qtype != dns.TypeSRV {
		return out, false
	}
	port, protocol := "", ""
	if labels := strings.SplitN(name, ".", 3); len(labels) == 3 && name[0] == '_' {
		port, protocol, name = labels[0][1:], strings.TrimPrefix(labels[1], "_"), labels[2]
	}
	records := findRecords(zones, stack, name)
	for _, r := range records {
		ports := selectPorts(r.Ports, port, protocol)
		if len(ports) == 0 {
			continue
		}
		for _, addr := range r.Addrs {
			target := dns.Fqdn(join(strings.ReplaceAll(addr.String(), ".", "-")+targetSuffix, d.table.Domain))
			out.extra = append(out.extra, &dns.A{Hdr: header(target, dns.TypeA), A: addr.AsSlice()})
			for _, number := range ports {
				srv := &dns.SRV{Hdr: header(q.Name, dns.TypeSRV), Weight: 1, Port: number, Target: target}
				out.answers = append(out.answers, srv)
			}
		}
	}
	return out, len(records) > 0
}

// findRecords returns the records of a name, with the precedence of [lookup].
func findRecords(zones []*zone, stack, name string) []*Record {
	for _, find := range []func(*zone, string) []*Record{(*zone).findDeclared, (*zone).findDerived} {
		for _, ownStack := range []bool{true, false} {
			isExcluded := func(r *Record) bool { return ownStack && r.Stack != stack }
			for _, z := range zones {
				if found := slices.DeleteFunc(slices.Clone(find(z, name)), isExcluded); len(found) > 0 {
					return found
				}
			}
		}
	}
	return nil
}

// selectPorts returns the ports that a query asks for. A number needs no declaration, and unnamed
// ports stand in for a name that no port has.
func selectPorts(declared []ServicePort, name, protocol string) []uint16 {
	if number, err := strconv.ParseUint(name, 10, 16); err == nil {
		return []uint16{uint16(number)}
	}
	var out []uint16
	for _, wanted := range []string{name, ""} {
		for _, p := range declared {
			matches := protocol == "" || (p.Protocol == protocol && p.Name == wanted)
			if matches && !slices.Contains(out, p.Port) {
				out = append(out, p.Port)
			}
		}
		if len(out) > 0 {
			break
		}
	}
	return out
}
