package network

import (
	"maps"
	"net/netip"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// labFirewall checks filters without waiting for timeouts: the kernel delivers or drops a datagram
// between local namespaces during the send, and counts the drops.
type labFirewall struct{ *Manager }

func (f labFirewall) mustDrop(t *testing.T, path, source, to string) {
	t.Helper()
	counters := func() (out string) {
		for line := range strings.Lines(run(t, "", "nft", "list", "ruleset")) {
			if strings.Contains(line, " drop comment") {
				out += line
			}
		}
		return out
	}
	before := counters()
	send(t, path, source, to)
	wait.Until(t, patient, "a packet to "+to+" is dropped", func() bool { return counters() != before })
}

func TestLabNetworkPolicy(t *testing.T) {
	if !inLab(t) {
		return
	}
	m := labFirewall{newLab(t)}
	check(t, writeSysctl("net.bridge.bridge-nf-call-iptables", "0"))
	ensure(t, m.Manager, "net", "10.210.1.0/24", false)
	policy := Policy{
		Groups: map[string][]netip.Addr{"s/api": addrs("10.210.1.3"), "s/db": addrs("10.210.1.2")},
		Ingress: []Filter{{addrs("10.210.1.2"), []FilterRule{
			{Group: "s/api", Protocol: TCP, First: 79, Last: 80},
			{Group: "s/api", Protocol: UDP, First: 90, Last: 90},
			{CIDR: netip.MustParsePrefix("192.0.2.0/24"), Protocol: TCP, First: 80, Last: 80},
		}}},
		Egress: []Filter{{addrs("10.210.1.3"), []FilterRule{{Group: "s/db"}}}},
	}
	for task, addr := range map[string]string{"db": "10.210.1.2", "api": "10.210.1.3", "other": "10.210.1.4"} {
		attach(t, m.Manager, task, "net "+addr)
		serve(t, m.Manager, task, 80)
		policy.Guarded = append(policy.Guarded, endpoint(task, "net "+addr))
	}
	api, other, client := m.pin("api"), m.pin("other"), outside(t)
	received := count(t, m.pin("db"), 90)
	serveOn(t, host, "proxy", "127.0.0.1:7000")
	serveUDP(t, host, "dns", names.ListenPort)
	vip := virtualIP("net", "10.209.0.1", "10.210.1.2")
	vip.Proxied = []ProxiedPort{{Port: 79, Clients: addrs("10.210.1.3")}}
	check(t, m.SetBalancing(t.Context(), Balancing{VirtualIPs: []VirtualIP{vip}, ProxyPort: 7000}))
	publish(t, m.Manager, Service{Key: "s/db", Backends: vip.Backends,
		Ports: []Port{tcp(8080, 80), {HostPort: 8090, Protocol: UDP, Target: 90}}})
	check(t, m.SetPolicy(t.Context(), policy))

	mustSee(t, api, "10.210.1.2:80", "db", "10.210.1.3")
	mustSee(t, api, "10.209.0.1:80", "db", "10.210.1.3")
	mustSee(t, api, "10.209.0.1:79", "proxy", "10.210.1.3")
	mustSee(t, client, "192.0.2.1:8080", "db", "192.0.2.2")
	mustSee(t, host, "10.210.1.2:80", "db", "10.210.1.1")
	mustSee(t, other, "10.210.1.3:80", "api", "10.210.1.4") // egress rules do not apply to replies
	udpClient(t, api, "10.210.1.1:53")()
	for _, denied := range [][3]string{
		{other, "", "10.210.1.2:90"}, {other, "", "10.209.0.1:90"}, {other, "", "192.0.2.1:8090"},
		{other, "", "10.210.1.255:90"}, {client, "", "192.0.2.1:8090"},
		{api, "", "10.210.1.2:80"}, {api, "", "10.210.1.2:91"},
		{api, "", "10.210.1.4:90"}, {api, "", "192.0.2.2:90"}, {api, "", "10.210.1.1:90"},
		{other, "10.210.1.3", "10.210.1.2:90"}, {api, "10.210.1.9", "192.0.2.2:90"},
	} {
		m.mustDrop(t, denied[0], denied[1], denied[2])
	}

	restarted, err := New(m.cfg, nil)
	check(t, err)
	_, err = restarted.Prepare(t.Context())
	check(t, err)
	m.mustDrop(t, other, "", "10.210.1.2:90")
	run(t, "", "nft", "flush", "ruleset")
	_, err = m.Prepare(t.Context())
	check(t, err)
	m.mustDrop(t, other, "10.210.1.3", "10.210.1.2:90")
	if received.Load() != 0 {
		t.Errorf("%d denied datagrams arrived", received.Load())
	}
	check(t, m.SetPolicy(t.Context(), policy))
	send(t, api, "", "10.210.1.2:90")
	wait.Until(t, patient, "the allowed datagram arrives", func() bool { return received.Load() == 1 })

	m.bridgeNetfilter = false
	failure := m.SetPolicy(t.Context(), policy)
	if _, err := m.Attach(t.Context(), policy.Guarded[0]); failure == nil || err == nil {
		t.Errorf("without br_netfilter: SetPolicy returned %v, Attach %v", failure, err)
	}
	check(t, m.SetPolicy(t.Context(), Policy{}))
	mustAsk(t, other, "10.210.1.2:80", "db")
	left := run(t, "", "nft", "list", "ruleset")
	if strings.Contains(left, "table bridge") || strings.Contains(left, "chain policy") {
		t.Errorf("rules are left:\n%s", left)
	}
}

func TestIPv6ProxyServesOnlyOpenPorts(t *testing.T) {
	p := policyState{Policy: Policy{Ingress: []Filter{{addrs("10.0.0.2"), []FilterRule{
		{Protocol: TCP, First: 80, Last: 80}, {CIDR: netip.MustParsePrefix("192.0.2.0/24")},
	}}}}}
	for backend, want := range map[string]int{"10.0.0.2:80": 1, "10.0.0.2:81": 0, "10.0.0.3:81": 1} {
		ports := []names.Port{{Protocol: "tcp", Backends: []netip.AddrPort{netip.MustParseAddrPort(backend)}}}
		if got := len(p.limitProxy(ports)[0].Backends); got != want {
			t.Errorf("%s: %d backends, want %d", backend, got, want)
		}
	}
}

func TestLabCanaryWeight(t *testing.T) {
	if !inLab(t) {
		return
	}
	m := newLab(t)
	ensure(t, m, "net", "10.210.1.0/24", false)
	for task, last := range map[string]string{"stable": "2", "a": "3", "b": "4", "client": "5"} {
		attach(t, m, task, "net 10.210.1."+last)
		serve(t, m, task, 80)
	}
	vip := virtualIP("net", "10.209.0.1", "10.210.1.2", "10.210.1.3", "10.210.1.4")
	vip.Canary = vip.Backends[1:]
	for _, c := range []struct {
		weight int
		want   map[string]int
	}{
		{10, map[string]int{"stable": 54, "a": 3, "b": 3}},
		{100, map[string]int{"a": 30, "b": 30}},
		{0, map[string]int{"stable": 20, "a": 20, "b": 20}},
	} {
		vip.Weight = c.weight
		check(t, m.SetBalancing(t.Context(), Balancing{VirtualIPs: []VirtualIP{vip}}))
		_, err := m.Prepare(t.Context()) // reads the rules back
		check(t, err)
		run(t, "", "nft", "list", "ruleset")
		got := map[string]int{}
		for range 60 {
			who, _, err := ask(t, m.pin("client"), "10.209.0.1:80")
			check(t, err)
			got[who]++
		}
		if !maps.Equal(got, c.want) {
			t.Errorf("weight %d: got %v, want %v", c.weight, got, c.want)
		}
	}
}

func TestLabMacvlan(t *testing.T) {
	if !inLab(t) {
		return
	}
	m, router, side := newLab(t), outside(t), MacvlanBridge("lan")
	serveAt(t, router, "router", 80)
	check(t, m.EnsureNetwork(t.Context(), side))
	attachTo := func(parent, task string) error {
		e := endpoint(task, "lan 192.0.2.50")
		e.Interfaces[0].LAN = LAN{Parent: parent, Subnet: prefixes("192.0.2.0/24")[0], Router: addrs("192.0.2.2")[0]}
		_, err := m.Attach(t.Context(), e)
		return err
	}
	for _, task := range []string{"old", "successor"} {
		check(t, attachTo("uplink", task))
		check(t, attachTo("uplink", task))
		serve(t, m, task, 80)
		mustSee(t, router, "192.0.2.50:80", task, "192.0.2.2")
		mustSee(t, m.pin(task), "192.0.2.2:80", "router", "192.0.2.50")
		mustSee(t, host, "192.0.2.50:80", task, side.Gateway.String())
		check(t, m.Detach(t.Context(), task))
	}
	if err := attachTo("absent0", "lost"); err == nil || !strings.Contains(err.Error(), "macvlan parent absent0") {
		t.Errorf("got %v, want an error about the parent", err)
	}
	if routes := run(t, "", "ip", "route"); strings.Contains(routes, "192.0.2.50") {
		t.Errorf("a route is left:\n%s", routes)
	}
}
