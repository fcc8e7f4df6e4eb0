package network

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// What is published is reachable on the host's IPv6 addresses, too: from outside, from the host and on its loopback.
func TestLabIPv6(t *testing.T) {
	if !inLab(t) {
		return
	}
	m := newLab(t)
	client := outside(t)
	addIPv6(t, host, "uplink", "2001:db8::1/64")
	addIPv6(t, client, "eth0", "2001:db8::2/64")
	ensure(t, m, "shop_default", "10.210.1.0/24", false)
	attach(t, m, "shop/web.1", "shop_default 10.210.1.2")
	serve(t, m, "shop/web.1", 80)
	serveUDP(t, m.pin("shop/web.1"), "web.1", 5140)
	on := func(address string, port uint16) Port {
		return Port{HostIP: netip.MustParseAddr(address), HostPort: port, Protocol: TCP, Target: 80}
	}
	publish(t, m, Service{Key: "shop/web", Backends: addrs("10.210.1.2"), Ports: []Port{
		tcp(8080, 80), {HostPort: 514, Protocol: UDP, Target: 5140},
		on("2001:db8::1", 8081), on("::1", 8082), on("127.0.0.1", 8083), on("::", 8084),
	}})
	if err := m.SetNames(t.Context(), Names{}); err != nil {
		t.Fatal(err)
	}
	serveNames(t, m)
	answer := func(ns, to string) (string, error) {
		c, err := within(t, ns, func() (net.Conn, error) { return net.DialTimeout("tcp6", to, patient) })
		if err != nil {
			return "", err
		}
		defer c.Close()
		who, _, err := hello(c)
		return who, err
	}
	wait.Until(t, patient, "the keeper serves the last port", func() bool { _, err := answer(host, "[::1]:8084"); return err == nil })
	for _, open := range []struct{ ns, to string }{
		{client, "[2001:db8::1]:8080"}, {host, "[2001:db8::1]:8080"}, {host, "[::1]:8080"},
		{client, "[2001:db8::1]:8081"}, {host, "[::1]:8082"}, {client, "[2001:db8::1]:8084"},
	} {
		if who, err := answer(open.ns, open.to); err != nil || who != "shop/web.1" {
			t.Errorf("%s from %s: answered by %q, %v", open.to, open.ns, who, err)
		}
	}
	for _, shut := range []struct{ ns, to string }{{host, "[::1]:8081"}, {client, "[2001:db8::1]:8082"}, {host, "[::1]:8083"}} {
		if who, err := answer(shut.ns, shut.to); err == nil {
			t.Errorf("%s from %s: answered by %q, want no way", shut.to, shut.ns, who)
		}
	}
	mustFail(t, client, "192.0.2.1:8084") // published on IPv6 only
	c, err := within(t, client, func() (net.Conn, error) { return net.Dial("udp6", "[2001:db8::1]:514") })
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	wait.Until(t, patient, "an answer over UDP", func() bool { return say(c) == "web.1" })
}

// addIPv6 gives a link an IPv6 address that can be used at once.
func addIPv6(t *testing.T, ns, link, address string) {
	t.Helper()
	_, err := within(t, ns, func() (struct{}, error) {
		l, err := netlink.LinkByName(link)
		if err != nil {
			return struct{}{}, err
		}
		addr, err := netlink.ParseAddr(address)
		if err != nil {
			return struct{}{}, err
		}
		addr.Flags = unix.IFA_F_NODAD
		if err := netlink.AddrAdd(l, addr); err != nil {
			if strings.Contains(err.Error(), "permission denied") {
				err = fmt.Errorf("IPv6 is off here: %w", err)
			}
			return struct{}{}, err
		}
		return struct{}{}, nil
	})
	if err != nil && strings.Contains(err.Error(), "IPv6 is off") {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal("add", address, "to", link, err)
	}
}

// A task that listens on IPv6 sees its client, as far as the host's input rules admit that. Others are served over IPv4.
func TestLabIPv6ClientAddress(t *testing.T) {
	if !inLab(t) {
		return
	}
	nft := needTool(t, "nft")
	m, client := newIPv6Lab(t)
	serveName(t, m.pin("web"), "tcp", ":25", "both")
	serveName(t, m.pin("web"), "tcp4", ":80", "ipv4")
	datagrams, err := within(t, m.pin("web"), func() (net.PacketConn, error) { return net.ListenPacket("udp", ":53") })
	check(t, err)
	defer datagrams.Close()
	go func() {
		b := make([]byte, 100)
		for _, from, err := datagrams.ReadFrom(b); err == nil; _, from, err = datagrams.ReadFrom(b) {
			datagrams.WriteTo([]byte(from.(*net.UDPAddr).IP.String()), from)
		}
	}()
	task, address := netip.MustParseAddr("10.210.1.2"), netip.MustParsePrefix("fd00:5::2/64")
	check(t, m.SetIPv6(t.Context(), IPv6{
		Interfaces: []IPv6Interface{{Task: "web", Name: "eth0", Network: "net", Address: address, Default: true}},
		Names:      map[netip.Addr]netip.Addr{task: address.Addr()},
		Listeners:  map[netip.Addr][]string{task: {"25/tcp", "53/udp"}},
	}))
	publish(t, m, Service{Key: "s/web", Backends: []netip.Addr{task}, Ports: []Port{
		tcp(25, 25), tcp(26, 25), tcp(80, 80), {HostPort: 5300, Protocol: UDP, Target: 53},
	}})
	await6(t, client, "[2001:db8::1]:26", "both")
	run(t, `table inet admin {
		chain reverse { type filter hook prerouting priority 10; meta l4proto ipv6-icmp accept;
			meta nfproto ipv6 fib saddr . mark . iif oif missing drop; }
		chain input { type filter hook input priority 10; policy drop; ct state established,related accept;
			meta l4proto ipv6-icmp accept; tcp dport { 25, 80 } accept; udp dport 5300 accept; }
	}`, nft, "-f", "-")
	run(t, "flush ruleset\n"+run(t, "", nft, "-s", "list", "ruleset"), nft, "-f", "-")

	await6(t, client, "[2001:db8::1]:25", "both")
	if _, from := ask6(t, client, "[2001:db8::1]:25"); from != "2001:db8::2" {
		t.Errorf("the task sees the client as %s", from)
	}
	c, err := within(t, client, func() (net.Conn, error) { return net.Dial("udp6", "[2001:db8::1]:5300") })
	check(t, err)
	defer c.Close()
	wait.Until(t, patient, "the task sees the client over UDP", func() bool { return say(c) == "2001:db8::2" })
	await6(t, client, "[2001:db8::1]:80", "ipv4")
	for _, ns := range []string{host, m.pin("web")} {
		await6(t, ns, "[2001:db8::1]:25", "both")
	}
	await6(t, host, "[::1]:25", "both")
	if who, _ := ask6(t, client, "[2001:db8::1]:26"); who != "" {
		t.Error("a port that the input rules deny is open")
	}

	check(t, m.Teardown(t.Context()))
	rules, err := netlink.RuleListFiltered(netlink.FAMILY_V6, &netlink.Rule{Table: replyTable}, netlink.RT_FILTER_TABLE)
	if err != nil || len(rules) > 0 {
		t.Errorf("the teardown has left %v: %v", rules, err)
	}
}
