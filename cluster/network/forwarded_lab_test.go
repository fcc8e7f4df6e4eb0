package network

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// newIPv6Lab returns a node with one task, and a client that reaches it at 2001:db8::1.
func newIPv6Lab(t *testing.T) (m *Manager, client string) {
	m = newLab(t)
	client = outside(t)
	addIPv6(t, host, "uplink", "2001:db8::1/64")
	addIPv6(t, client, "eth0", "2001:db8::2/64")
	ensure(t, m, "net", "10.210.1.0/24", false)
	attach(t, m, "web", "net 10.210.1.2")
	check(t, m.SetNames(t.Context(), Names{}))
	serveNames(t, m)
	return m, client
}

// ask6 returns who answers over IPv6 and the client's address that it saw, or nothing.
func ask6(t *testing.T, ns, to string) (who, from string) {
	c, err := within(t, ns, func() (net.Conn, error) { return net.DialTimeout("tcp6", to, noWay) })
	if err != nil {
		return "", ""
	}
	defer c.Close()
	who, from, _ = hello(c)
	return who, from
}

func await6(t *testing.T, ns, to, want string) {
	t.Helper()
	wait.Until(t, patient, want+" answers at "+to, func() bool {
		who, _ := ask6(t, ns, to)
		return who == want
	})
}

// serveName answers like serveOn, for any network.
func serveName(t *testing.T, ns, network, addr, name string) net.Listener {
	t.Helper()
	l, err := within(t, ns, func() (net.Listener, error) { return net.Listen(network, addr) })
	check(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			from, _, _ := net.SplitHostPort(c.RemoteAddr().String())
			io.WriteString(c, name+" "+from+"\n")
			c.Close()
		}
	}()
	return l
}

// forwardedWeb returns a remote service. The local task stands in for its backend.
func forwardedWeb(m *Manager) Service {
	m.peers = []Peer{{Block: netip.MustParsePrefix("10.210.1.2/32")}} // without SetPeers, it gets no route
	return Service{Key: "s/web", Remote: true, Backends: addrs("10.210.1.2"), Ports: []Port{
		tcp(80, 80), {HostPort: 514, Protocol: UDP, Target: 514},
	}}
}

func TestLabForwardedPortYields(t *testing.T) {
	if !inLab(t) {
		return
	}
	m, client := newIPv6Lab(t)
	serve(t, m, "web", 80)
	serveUDP(t, m.pin("web"), "web", 514)
	publish(t, m, forwardedWeb(m))
	await6(t, client, "[2001:db8::1]:80", "web")
	await6(t, host, "[::1]:80", "web")
	datagrams, err := within(t, client, func() (net.Conn, error) { return net.Dial("udp6", "[2001:db8::1]:514") })
	check(t, err)
	defer datagrams.Close()
	wait.Until(t, patient, "an answer over UDP", func() bool { return say(datagrams) == "web" })
	if who, _ := ask6(t, client, "[2001:db8::1]:65535"); who != "" {
		t.Error("the private port is open")
	}
	own, err := net.ListenPacket("udp", ":514")
	check(t, err)
	own.Close()

	for _, network := range []string{"tcp", "tcp6"} { // both families, and IPv6 alone
		own := serveName(t, host, network, ":80", "nas")
		prepare(t, m)
		err := m.SetPublished(t.Context(), []Service{forwardedWeb(m)})
		if held := new(HeldError); errors.As(err, &held) != (network == "tcp") {
			t.Fatalf("with a program on %s: %v", network, err)
		}
		await6(t, client, "[2001:db8::1]:80", "nas")
		mustAsk(t, client, "192.0.2.1:80", map[string]string{"tcp": "nas", "tcp6": "web"}[network])
		own.Close()
		publish(t, m, forwardedWeb(m))
		await6(t, client, "[2001:db8::1]:80", "web")
	}
}

func TestLabForwardedPortPassesTheFirewall(t *testing.T) {
	if !inLab(t) {
		return
	}
	nft := needTool(t, "nft")
	m, client := newIPv6Lab(t)
	serve(t, m, "web", 80)
	web := forwardedWeb(m)
	web.Ports = append(web.Ports, tcp(81, 80))
	publish(t, m, web)
	await6(t, client, "[2001:db8::1]:81", "web")
	run(t, `table ip6 admin { chain input { type filter hook input priority 10; policy drop;
		ct state established,related accept; ct status dnat accept; meta l4proto ipv6-icmp accept; tcp dport 80 accept; }; }`,
		nft, "-f", "-")
	verify := func() {
		t.Helper()
		await6(t, client, "[2001:db8::1]:80", "web")
		if who, _ := ask6(t, client, "[2001:db8::1]:81"); who != "" {
			t.Error("a port that the input rules deny is open")
		}
	}
	verify()
	run(t, "flush ruleset\n"+run(t, "", nft, "-s", "list", "ruleset"), nft, "-f", "-")
	verify()
	run(t, "", nft, "delete", "table", "ip6", m.cfg.Name+"-forwarded")
	prepare(t, m)
	verify()
}

// A connection survives a restart of the agent, other ports, and a task that comes to the node.
func TestLabForwardedConnectionContinues(t *testing.T) {
	if !inLab(t) {
		return
	}
	m, client := newIPv6Lab(t)
	serve(t, m, "web", 80)
	web := forwardedWeb(m)
	publish(t, m, web)
	await6(t, client, "[2001:db8::1]:80", "web")
	c, err := within(t, client, func() (net.Conn, error) { return net.Dial("tcp6", "[2001:db8::1]:80") })
	check(t, err)
	defer c.Close()
	_, _, err = hello(c)
	check(t, err)

	next, err := New(m.cfg, nil)
	check(t, err)
	prepare(t, next)
	check(t, next.SetNames(t.Context(), Names{}))
	forwardedWeb(next)
	other := Service{Key: "a/other", Remote: true, Backends: web.Backends, Ports: []Port{tcp(79, 80)}}
	for _, web.Remote = range []bool{true, false} {
		publish(t, next, other, web)
		await6(t, client, "[2001:db8::1]:79", "web")
		if answer := sayFor(c, patient); answer != "x" {
			t.Fatalf("the connection has ended; remote is %t", web.Remote)
		}
	}
}

// The uplink is a bridge that passes netfilter, and a router on the way has a smaller MTU.
func TestLabForwardedPortOnABridgeAndANarrowPath(t *testing.T) {
	if !inLab(t) {
		return
	}
	ip := needTool(t, "ip")
	m, router := newIPv6Lab(t)
	serve(t, m, "web", 80)
	publish(t, m, forwardedWeb(m))
	attach(t, m, "far", "net 10.210.1.3") // only for its namespace
	far := m.pin("far")
	in := func(ns, script string) {
		out, err := within(t, ns, func() ([]byte, error) {
			cmd := exec.Command(ip, "-batch", "-")
			cmd.Stdin = strings.NewReader(strings.ReplaceAll(script, ";", "\n") + "\n")
			return cmd.CombinedOutput()
		})
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	in(host, "addr del 2001:db8::1/64 dev uplink;link add br0 type bridge nf_call_ip6tables 1;link set uplink master br0;"+
		"link set br0 up;addr add 2001:db8::1/64 dev br0 nodad;route add 2001:db8:1::/64 via 2001:db8::2")
	in(router, "link add near type veth peer name wan netns "+far+";link set near up;addr add 2001:db8:1::1/64 dev near nodad "+
		"noprefixroute;route add 2001:db8:1::/64 dev near mtu lock 1280")
	_, err := within(t, router, func() (any, error) { return nil, writeSysctl(forward6Key, "1") })
	check(t, err)
	_, err = within(t, far, func() (netlink.Link, error) {
		return addAddress6("wan", netip.MustParsePrefix("2001:db8:1::2/64"), unix.IFA_F_NODAD)
	})
	check(t, err)
	in(far, "link set wan up;route add 2001:db8::/64 via 2001:db8:1::1")

	await6(t, far, "[2001:db8::1]:80", "web")
	c, err := within(t, far, func() (net.Conn, error) { return net.Dial("tcp6", "[2001:db8::1]:80") })
	check(t, err)
	defer c.Close()
	_, _, err = hello(c)
	check(t, err)
	check(t, c.SetDeadline(time.Now().Add(patient/4)))
	large := make([]byte, 20000)
	_, err = c.Write(large)
	check(t, err)
	_, err = io.ReadFull(c, large)
	check(t, err)
}
