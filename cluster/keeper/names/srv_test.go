package names

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/miekg/dns"
)

func TestSRV(t *testing.T) {
	gateway, task := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
	d := newDirectory(Table{Domain: "svc.internal", Networks: []Network{{
		ID: "net", Gateway: gateway, Subnet: netip.MustParsePrefix("10.0.0.0/24"),
		Records: []Record{{
			Names: []string{"web"}, Addrs: []netip.Addr{task}, VIP: netip.MustParseAddr("10.209.0.1"),
			Ports: []ServicePort{{9100, "tcp", "metrics"}, {80, "tcp", ""}},
		}},
	}}})
	query := func(name string, kind uint16) result {
		return d.answer(gateway, task, dns.Question{Name: name, Qtype: kind, Qclass: dns.ClassINET}, 0)
	}
	for name, want := range map[string]string{
		"web.": "[9100 80]", "_metrics._tcp.WEB.svc.internal.": "[9100]", "_http._tcp.web.": "[80]",
		"_5432._tcp.web.": "[5432]", "_metrics._udp.web.": "[]",
	} {
		var ports []uint16
		r := query(name, dns.TypeSRV)
		for _, rr := range r.answers {
			ports = append(ports, rr.(*dns.SRV).Port)
			a := query(rr.(*dns.SRV).Target, dns.TypeA).answers
			if len(a) != 1 || a[0].String() != r.extra[0].String() {
				t.Errorf("%s: the target resolves to %v, want %v", name, a, r.extra)
			}
		}
		if fmt.Sprint(ports) != want || r.forward {
			t.Errorf("%s: ports %v, forwarded %t; want %s", name, ports, r.forward, want)
		}
	}
	if !query("_ldap._tcp.example.org.", dns.TypeSRV).forward {
		t.Error("an outside name was not forwarded")
	}
	if r := query("10-9-9-9.addr.svc.internal.", dns.TypeA); r.rcode != dns.RcodeNameError {
		t.Errorf("an address of no task resolves: %v", r.answers)
	}
}
