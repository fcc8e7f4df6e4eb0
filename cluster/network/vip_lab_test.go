package network

import (
	"errors"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

func virtualIP(network, addr string, backends ...string) VirtualIP {
	return VirtualIP{Network: network, Addr: netip.MustParseAddr(addr), Backends: addrs(backends...)}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// mustSee connects and checks who answers and which client address it sees.
func mustSee(t *testing.T, path, to, server, client string) {
	t.Helper()
	if who, from, err := askFor(t, path, to, 15*time.Second); who != server || from != client {
		t.Errorf("%s: %q saw client %q (%v), want %s to see %s", to, who, from, err, server, client)
	}
}

// udpClient returns a function that sends one datagram on a lasting socket and returns the reply.
func udpClient(t *testing.T, path, to string) func() string {
	t.Helper()
	c, err := within(t, path, func() (net.Conn, error) { return net.Dial("udp4", to) })
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return func() string {
		t.Helper()
		check(t, c.SetDeadline(time.Now().Add(patient)))
		b := make([]byte, 100)
		_, err := c.Write(b)
		check(t, err)
		n, err := c.Read(b)
		check(t, err)
		return string(b[:n])
	}
}

func TestLabVirtualIPs(t *testing.T) {
	if !inLab(t) {
		return
	}
	m := newLab(t)
	check(t, writeSysctl("net.bridge.bridge-nf-call-iptables", "0")) // as on a host without Docker
	ensure(t, m, "front", "10.210.1.0/24", false)
	ensure(t, m, "back", "10.210.2.0/24", true)
	attach(t, m, "proxy", "front 10.210.1.2", "back 10.210.2.2")
	attach(t, m, "a", "front 10.210.1.3")
	attach(t, m, "b", "front 10.210.1.4")
	attach(t, m, "db", "back 10.210.2.3")
	for _, task := range []string{"a", "b", "db"} {
		serve(t, m, task, 80)
		serveUDP(t, m.pin(task), task, 53)
	}
	proxy := m.pin("proxy")
	const web, db = "10.209.0.1:80", "10.209.0.2:80"
	balance := func(t *testing.T, backends ...string) {
		t.Helper()
		check(t, m.SetBalancing(t.Context(), Balancing{VirtualIPs: []VirtualIP{
			virtualIP("front", "10.209.0.1", backends...), virtualIP("back", "10.209.0.2", "10.210.2.3"),
		}}))
	}
	t.Run("connections are spread and keep the client address", func(t *testing.T) {
		balance(t, "10.210.1.3", "10.210.1.4")
		seen := map[string]int{}
		for range 10 {
			who, from, err := ask(t, proxy, web)
			check(t, err)
			seen[who+" "+from]++
		}
		if want := map[string]int{"a 10.210.1.2": 5, "b 10.210.1.2": 5}; !maps.Equal(seen, want) {
			t.Errorf("got %v, want %v", seen, want)
		}
		mustSee(t, proxy, db, "db", "10.210.2.2")
	})
	t.Run("a task reaches itself but no other network", func(t *testing.T) {
		balance(t, "10.210.1.3")
		mustAsk(t, m.pin("a"), web, "a")
		mustAsk(t, m.pin("db"), db, "db")
		mustFail(t, m.pin("a"), db)
	})
	t.Run("a backend change keeps TCP and moves UDP", func(t *testing.T) {
		c, err := dial(t, proxy, web, patient)
		check(t, err)
		defer c.Close()
		_, _, err = hello(c)
		check(t, err)
		query := udpClient(t, proxy, "10.209.0.1:53")
		before := query()
		balance(t, "10.210.1.4")
		if after := query(); before != "a" || after != "b" {
			t.Errorf("UDP went to %s, then %s; want a, then b", before, after)
		}
		_, err = io.WriteString(c, "echo")
		check(t, err)
		if echo, _, err := hello(c); echo != "echo" {
			t.Errorf("the open connection returned %q, %v", echo, err)
		}
		flows, err := m.Flows(t.Context(), addrs("10.210.1.3")...)
		if open := (Flow{netip.MustParseAddrPort(c.LocalAddr().String()), true}); !slices.Contains(flows, open) {
			t.Errorf("flows %v (%v) lack %v", flows, err, open)
		}
	})
	t.Run("a starting agent keeps the rules and routes", func(t *testing.T) {
		next, err := New(m.cfg, nil)
		check(t, err)
		_, err = next.Prepare(t.Context())
		check(t, err)
		check(t, next.SetPeers(t.Context(), nil))
		mustSee(t, proxy, web, "b", "10.210.1.2")
		mustSee(t, proxy, db, "db", "10.210.2.2")
		next.balancing = m.balancing
		next.balancingSet.Store(true)
		if d := next.differ(next.spec()); !d.empty() {
			t.Errorf("the same configuration changes the table: %+v", d)
		}
	})
	t.Run("without br_netfilter the gateway stands in for the client", func(t *testing.T) {
		m.bridgeNetfilter = false
		balance(t, "10.210.1.3")
		mustSee(t, proxy, web, "a", "10.210.1.1")
	})
	t.Run("no backend refuses", func(t *testing.T) {
		balance(t)
		if _, _, err := askFor(t, proxy, web, 10*time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want a refusal", err)
		}
	})
	t.Run("an internal network does not reach the node", func(t *testing.T) {
		serveAt(t, host, "node", 7440)
		mustFail(t, m.pin("db"), "10.210.2.1:7440")
		mustAsk(t, proxy, "10.210.1.1:7440", "node")
		mustAsk(t, host, "10.210.2.3:80", "db")
	})
	t.Run("127.0.0.11 answers beside the task's own port 53", func(t *testing.T) {
		publish(t, m)
		record := names.Record{Names: []string{"db"}, Addrs: addrs("10.210.2.3")}
		check(t, m.SetNames(t.Context(), Names{Records: map[string][]names.Record{"back": {record}}}))
		serveNames(t, m)
		for _, protocol := range []string{"udp", "tcp"} {
			wait.Until(t, patient, "an answer over "+protocol, func() bool {
				reply, err := within(t, m.pin("db"), func() (*dns.Msg, error) {
					query := new(dns.Msg).SetQuestion("db.", dns.TypeA)
					reply, _, err := (&dns.Client{Net: protocol}).Exchange(query, "127.0.0.11:53")
					return reply, err
				})
				return err == nil && len(reply.Answer) == 1
			})
		}
	})
}

func TestLabMeshRoutes(t *testing.T)    { testMesh(t, Routes) }
func TestLabMeshVXLAN(t *testing.T)     { testMesh(t, VXLAN) }
func TestLabMeshWireGuard(t *testing.T) { testMesh(t, WireGuard) }

// run runs a program in the node's namespace.
func (n *node) run(t *testing.T, stdin string, command ...string) string {
	t.Helper()
	return run(t, stdin, "nsenter", append([]string{"--net=" + n.ns}, command...)...)
}

func testMesh(t *testing.T, mode Overlay) {
	if !inLab(t) {
		return
	}
	// n1 runs a client, n2 the server, and n3 nothing.
	n1, n2, n3 := startNode(t, mode, 1), startNode(t, mode, 2), startNode(t, mode, 3)
	nodes := []*node{n1, n2, n3}
	for _, n := range nodes {
		n.run(t, "1", "tee", "/proc/sys/net/ipv4/conf/all/rp_filter")
		if mode != Routes {
			n.run(t, "table inet other { chain forward { type filter hook forward priority 0; policy drop; }; }", "nft", "-f-")
		}
		n.do(order{Prepare: true})
		defer n.do(order{Teardown: true})
	}
	clientAddr, serverAddr := n1.network("shop", 0, false)(2), n2.network("shop", 0, false)(2)
	client, server := n1.attach("client", "shop "+clientAddr), n2.attach("server", "shop "+serverAddr)
	internal := n1.attach("internal", "inner "+n1.network("inner", 1, true)(2))
	serveUDP(t, server, "server", 53)
	serveAt(t, server, "private", 81)
	for _, n := range nodes {
		n.peer.PublicMesh = PublicMeshAddr(n.peer.Block)
	}
	introduce(nodes...)
	web := Service{
		Key:      "shop/web",
		Ports:    []Port{tcp(8080, 80), {HostPort: 5353, Protocol: UDP, Target: 53}},
		Backends: addrs(serverAddr),
	}
	for _, n := range nodes {
		b := Balancing{Block: n.peer.Block, VirtualIPs: []VirtualIP{virtualIP("shop", "10.209.0.1", serverAddr)}}
		if web.Remote = n != n2; !web.Remote {
			b.Exposed = []Service{web}
		}
		n.do(order{Balancing: &b, Published: []Service{web}})
		if mode == WireGuard {
			n.do(order{Keeper: "start"})
		}
	}
	for _, n := range nodes {
		wait.Until(t, patient, "the peers of "+n.id+" answer", func() bool { return n.try(order{Probe: true}) == "" })
	}
	t.Run("a virtual IP crosses nodes", func(t *testing.T) { mustSee(t, client, "10.209.0.1:80", "server", clientAddr) })
	t.Run("a published port answers on every node", func(t *testing.T) {
		mustSee(t, host, "192.0.2.2:8080", "server", "192.0.2.254")
		for _, n := range []*node{n1, n3} {
			addr, mesh := n.peer.Addr.String(), n.peer.Block.Addr().String()
			for _, from := range []string{host, n.ns, client} {
				mustSee(t, from, addr+":8080", "server", mesh)
			}
			mustSee(t, n.ns, serverAddr+":80", "server", mesh) // as the IPv6 proxy connects
			if mode != Routes {
				mustSee(t, n.ns, "127.0.0.1:8080", "server", mesh)
			}
			if got := udpClient(t, host, addr+":5353")(); got != "server" {
				t.Errorf("UDP through %s: got %q", n.id, got)
			}
		}
	})
	t.Run("only private clients look private", func(t *testing.T) {
		n1.do(order{Balancing: &Balancing{
			Block: n1.peer.Block, PublicMesh: n1.peer.PublicMesh,
			VirtualIPs: []VirtualIP{virtualIP("shop", "10.209.0.1", serverAddr)},
		}})
		mustSee(t, host, "192.0.2.1:8080", "server", "240.43.72.64")
		mustSee(t, client, "192.0.2.1:8080", "server", "10.210.16.0")
		mustSee(t, n1.ns, serverAddr+":80", "server", "10.210.16.0")
		mustSee(t, client, "10.209.0.1:80", "server", clientAddr)
		if got := udpClient(t, host, "192.0.2.1:5353")(); got != "server" {
			t.Errorf("UDP: got %q", got)
		}
	})
	t.Run("nothing else is opened", func(t *testing.T) {
		mustFail(t, n1.ns, serverAddr+":81")
		mustFail(t, internal, "10.210.17.1:8080")
	})
	t.Run("a host program gets its port back", func(t *testing.T) {
		serveAt(t, n3.ns, "program", 8080)
		if why := n3.try(order{Prepare: true, Published: []Service{web}}); !strings.Contains(why, "8080/tcp") {
			t.Errorf("got %q, want an error about the port", why)
		}
		mustAsk(t, host, "192.0.2.3:8080", "program")
	})
	t.Run("a starting agent keeps the mesh", func(t *testing.T) {
		n3.do(order{Restart: true})
		if got := udpClient(t, host, "192.0.2.3:5353")(); got != "server" {
			t.Errorf("got %q", got)
		}
	})
	if mode == Routes {
		return
	}
	t.Run("the overlay follows the path MTU", func(t *testing.T) {
		check(t, writeSysctl(forwardKey, "1"))
		check(t, writeSysctl(redirectsKey, "0"))
		check(t, writeSysctl("net.ipv4.conf.segment.send_redirects", "0"))
		for from, to := range map[*node]string{n1: "192.0.2.2", n2: "192.0.2.1"} {
			from.run(t, "", "ip", "route", "add", to, "via", "192.0.2.254")
			run(t, "", "ip", "route", "add", to, "dev", "segment", "mtu", "lock", "1400")
		}
		want := map[Overlay]string{WireGuard: "mtu 1312", VXLAN: "mtu 1344"}[mode]
		for _, n := range []*node{n1, n2} {
			wait.Until(t, patient, "only the routes to the narrow peer of "+n.id+" have "+want, func() bool {
				return n.try(order{Probe: true}) == "" && strings.Count(n.run(t, "", "ip", "route"), want) == 2
			})
		}
		c, err := dial(t, client, "10.209.0.1:80", patient)
		check(t, err)
		defer c.Close()
		_, _, err = hello(c)
		check(t, err)
		const size = 50 << 20
		go c.Write(make([]byte, size))
		const step = 1 << 20 // each has its own deadline, so that only a stall fails
		for received := int64(0); received < size; received += step {
			check(t, c.SetDeadline(time.Now().Add(patient)))
			if n, err := io.CopyN(io.Discard, c, step); err != nil {
				t.Fatalf("%d of %d bytes came back: %v", received+n, size, err)
			}
		}
	})
	t.Run("a closed overlay port is detected", func(t *testing.T) {
		n3.run(t, "table inet closed { chain input { type filter hook input priority 0; udp dport 7442 drop; }; }", "nft", "-f-")
		if why := n1.try(order{Probe: true}); why != "unreachable: n3" {
			t.Errorf("got %q", why)
		}
	})
}

func TestMeshHostsHideNothing(t *testing.T) {
	m := &Manager{peers: []Peer{{
		Addr:      netip.MustParseAddr("203.0.113.2"),
		Block:     netip.MustParsePrefix("10.210.0.0/19"),
		MeshHosts: addrs("198.51.100.7", "198.51.100.7", "127.0.0.9", "203.0.113.2", "10.210.0.5"),
	}}}
	if problems := acceptMeshHosts(m.peers); len(problems) != 4 {
		t.Errorf("got %v, want four problems", problems)
	}
	services := []Service{{Remote: true, Backends: addrs("198.51.100.7", "127.0.0.9")}}
	if m.dropUnroutable(services); !slices.Equal(services[0].Backends, addrs("198.51.100.7")) {
		t.Errorf("backends: %v", services[0].Backends)
	}
}

func TestPathMTURisesOnlyAfterTwoProbes(t *testing.T) {
	var p pathMTU
	for i, step := range [][2]int{{1500, 1500}, {1400, 1400}, {0, 1400}, {1500, 1400}, {1400, 1400}, {1500, 1400}, {1500, 1500}} {
		if p = p.update(step[0]); p.current != step[1] {
			t.Fatalf("step %d: MTU %d, want %d", i, p.current, step[1])
		}
	}
}
