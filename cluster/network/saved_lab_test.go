package network

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"
)

// The output of `nft list ruleset` is what administrators save as /etc/nftables.conf.
func TestLabSavedRulesetLoads(t *testing.T) {
	if !inLab(t) {
		return
	}
	nft := needTool(t, "nft")
	check(t, writeSysctl(forwardKey, "0"))
	client := outside(t)
	m := newLab(t)
	ensure(t, m, "net", "10.210.1.0/24", false)
	backends := addrs("10.210.1.2", "10.210.1.3", "10.210.1.4")
	for _, addr := range backends {
		attach(t, m, addr.String(), "net "+addr.String())
		serve(t, m, addr.String(), 80)
	}
	attach(t, m, "api", "net 10.210.1.9")
	bound := Port{HostIP: addrs("192.0.2.1")[0], HostPort: 8081, Protocol: TCP, Target: 80}
	web := Service{Key: "s/web", Ports: []Port{tcp(8080, 80), bound}, Backends: backends}
	publish(t, m, web, Service{Key: "s/down", Ports: []Port{tcp(90, 80), {HostPort: 90, Protocol: UDP, Target: 80}}})
	vip := VirtualIP{Network: "net", Addr: addrs("10.209.0.1")[0], Backends: backends, Canary: backends[:1], Weight: 50,
		Proxied: []ProxiedPort{{Port: 79, Clients: backends[:1]}}}
	check(t, m.SetBalancing(t.Context(), Balancing{Block: netip.MustParsePrefix("10.210.0.0/19"),
		VirtualIPs: []VirtualIP{vip}, Exposed: []Service{web}, ProxyPort: 7000}))
	check(t, m.SetPolicy(t.Context(), Policy{
		Ingress: []Filter{{Addrs: backends, Rules: []FilterRule{{Protocol: TCP, First: 80, Last: 81}, {Group: "api"}}}},
		Groups:  map[string][]netip.Addr{"api": addrs("10.210.1.9")},
		Guarded: []Endpoint{endpoint("api", "net 10.210.1.9")},
	}))

	saved := run(t, "", nft, "-s", "list", "ruleset")
	run(t, "flush ruleset\n"+saved, nft, "-f", "-")
	works := func() {
		t.Helper()
		for _, way := range [][2]string{
			{client, "192.0.2.1:8080"}, {client, "192.0.2.1:8081"}, {m.pin("api"), "10.209.0.1:80"},
		} {
			seen := map[string]bool{}
			for range 6 {
				who, _, err := ask(t, way[0], way[1])
				check(t, err)
				seen[who] = true
			}
			if len(seen) != len(backends) {
				t.Errorf("%s leads only to %v", way[1], seen)
			}
		}
	}
	works()
	if have, err := m.readTable(); err != nil || !reflect.DeepEqual(have, m.have) {
		t.Errorf("the loaded table is read as %v, want %v; %v", have, m.have, err)
	}
	prepare(t, m)
	works()
}

func TestLabRestoredIptablesRules(t *testing.T) {
	if !inLab(t) {
		return
	}
	m := newLab(t)
	runIptables(t, "-P FORWARD DROP", "-P INPUT DROP")
	prepare(t, m)
	list := func() string { return run(t, "", "iptables-nft", "-S") }
	before := list()
	run(t, run(t, "", "iptables-nft-save"), "iptables-nft-restore")
	if got := prepare(t, m); len(got.Opened) > 0 || list() != before {
		t.Errorf("after a restore, %v changed from\n%s\nto\n%s", got.Opened, before, list())
	}
	check(t, m.Teardown(t.Context()))
	if strings.Contains(list(), "gl3x") {
		t.Errorf("teardown left restored rules:\n%s", list())
	}
}
