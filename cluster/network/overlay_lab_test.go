package network

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/gitopsd/gitopsd/cluster/keeper/tunnel"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// In these tests each node is a process of its own, in a network namespace of its own; the test's own namespace is the network segment between them.

const nodeEnv = "GITOPS_NETWORK_NODE"

// TestMain makes the test binary a node where it is started as one.
func TestMain(m *testing.M) {
	if os.Getenv(nodeEnv) != "" {
		if err := beNode(); err != nil {
			fmt.Fprintln(os.Stderr, "node:", err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// order is what a node is told: the fields that are set, from the top.
type order struct {
	Overlay  Overlay    // of the agent that starts; empty = the same
	Restart  bool       // forget all, as an agent that starts
	Prepare  bool       // as at each full pass
	Networks []Network  // to be made
	Attach   []Endpoint // to be made
	Peers    []Peer     // nil: nothing is said of them
	Detach   string     // task
	Keeper   string     // start or stop
	Rotate   bool
	Teardown bool

	Balancing *Balancing
	Published []Service
	Probe     bool // unreachable peers are reported as errors
}

type answer struct{ Key, Error string }

// beNode follows orders from the standard input until it ends.
func beNode() error {
	var cfg Config
	if err := json.Unmarshal([]byte(os.Getenv(nodeEnv)), &cfg); err != nil {
		return err
	}
	ctx := context.Background()
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	m, err := New(cfg, log)
	if err != nil {
		return err
	}
	keep := func() {}
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var o order
		if err := in.Decode(&o); err != nil {
			keep()
			return nil
		}
		var errs []error
		note := func(err error) { errs = append(errs, err) }
		if o.Restart {
			cfg.Overlay = cmp.Or(o.Overlay, cfg.Overlay)
			m, err = New(cfg, log)
			note(err)
		}
		if o.Restart || o.Prepare {
			_, err := m.Prepare(ctx)
			note(err)
		}
		for _, n := range o.Networks {
			note(m.EnsureNetwork(ctx, n))
		}
		if o.Peers != nil {
			note(m.SetPeers(ctx, o.Peers))
		}
		for _, e := range o.Attach {
			_, err := m.Attach(ctx, e)
			note(err)
		}
		if o.Detach != "" {
			note(m.Detach(ctx, o.Detach))
		}
		switch o.Keeper {
		case "start":
			kept, cancel := context.WithCancel(ctx)
			done := make(chan error, 1)
			go func() { done <- tunnel.Serve(kept, m.TunnelFile(), log) }()
			keep = func() { cancel(); note(<-done) }
		case "stop":
			keep()
			keep = func() {}
		}
		if o.Balancing != nil {
			note(m.SetBalancing(ctx, *o.Balancing))
		}
		if o.Published != nil {
			note(m.SetPublished(ctx, o.Published))
		}
		if o.Probe {
			unreachable, err := m.ProbePeers(ctx)
			note(err)
			for _, id := range unreachable {
				note(errors.New("unreachable: " + id))
			}
		}
		if o.Rotate {
			_, err := m.RotateKey(ctx)
			note(err)
		}
		if o.Teardown {
			note(m.Teardown(ctx))
		}
		var a answer
		if a.Key, err = m.PublicKey(); err != nil {
			note(err)
		}
		if err := errors.Join(errs...); err != nil {
			a.Error = err.Error()
		}
		if err := out.Encode(a); err != nil {
			return err
		}
	}
}

// node is a process that has an address on the segment.
type node struct {
	t    *testing.T
	id   string
	cfg  Config
	peer Peer // as the others know it
	ns   string
	in   *json.Encoder
	out  *bufio.Scanner
}

const bigBlock = 20 // bits

// startNode makes the node with a number from 1 to 9: 192.0.2.n on the segment, n1 to n9 by id.
func startNode(t *testing.T, mode Overlay, number byte) *node {
	t.Helper()
	n := &node{t: t, id: fmt.Sprintf("n%d", number), cfg: Config{Name: "gl3x", Overlay: mode}}
	dir := t.TempDir()
	n.cfg.RunDir, n.cfg.StateDir = filepath.Join(dir, "run"), filepath.Join(dir, "state")
	n.peer = Peer{Node: n.id, Addr: netip.AddrFrom4([4]byte{192, 0, 2, number}), Subnets: map[string]netip.Prefix{}}
	n.peer.Block = netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 210, number << 4, 0}), bigBlock)
	data, err := json.Marshal(n.cfg)
	if err != nil {
		t.Fatal(err)
	}
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(exe)
	cmd.Env = append(os.Environ(), nodeEnv+"="+string(data))
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	n.in, n.out, n.ns = json.NewEncoder(in), bufio.NewScanner(out), fmt.Sprintf("/proc/%d/ns/net", cmd.Process.Pid)
	t.Cleanup(func() {
		in.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s ended: %v", n.id, err)
		}
	})
	n.plug(number)
	return n
}

// plug links the node to the segment, which is made with the first one.
func (n *node) plug(number byte) {
	n.t.Helper()
	must := func(err error) {
		n.t.Helper()
		if err != nil {
			n.t.Fatal(err)
		}
	}
	segment, err := netlink.LinkByName("segment")
	if err != nil {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = "segment"
		must(netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}))
		segment, err = netlink.LinkByName("segment")
		must(err)
		must(netlink.AddrAdd(segment, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("192.0.2.254/24"))}))
		must(netlink.LinkSetUp(segment))
	}
	ns, err := os.Open(n.ns)
	must(err)
	defer ns.Close()
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MasterIndex = "to-"+n.id, segment.Attrs().Index
	v := netlink.NewVeth(attrs)
	v.PeerName, v.PeerNamespace = "eth0", netlink.NsFd(ns.Fd())
	must(netlink.LinkAdd(v))
	must(netlink.LinkSetUp(v))
	h, err := netlink.NewHandleAt(nsHandle(ns), unix.NETLINK_ROUTE)
	must(err)
	defer h.Close()
	for _, name := range []string{"lo", "eth0"} {
		l, err := h.LinkByName(name)
		must(err)
		if name == "eth0" {
			must(h.AddrAdd(l, &netlink.Addr{IPNet: ipNet(netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 0, 2, number}), 24))}))
		}
		must(h.LinkSetUp(l))
		if name == "eth0" {
			must(h.RouteAdd(&netlink.Route{LinkIndex: l.Attrs().Index, Gw: net.IPv4(192, 0, 2, 254), Dst: ipNet(netip.MustParsePrefix("0.0.0.0/0"))}))
		}
	}
	_, err = within(n.t, n.ns, func() (int, error) { return 0, writeSysctl("net.ipv6.conf.eth0.disable_ipv6", "1") })
	must(err)
}

// try gives an order and returns what was wrong with it.
func (n *node) try(o order) string {
	n.t.Helper()
	if err := n.in.Encode(o); err != nil {
		n.t.Fatalf("%s: %v", n.id, err)
	}
	if !n.out.Scan() {
		n.t.Fatalf("%s does not answer: %v", n.id, n.out.Err())
	}
	var a answer
	if err := json.Unmarshal(n.out.Bytes(), &a); err != nil {
		n.t.Fatal(err)
	}
	n.peer.Key = a.Key
	return a.Error
}

func (n *node) do(o order) {
	n.t.Helper()
	if why := n.try(o); why != "" {
		n.t.Fatalf("%s: %s", n.id, why)
	}
}

// network makes a network's part with its third number in the node's block, and gives the address of a task there.
func (n *node) network(id string, part byte, internal bool) func(task byte) string {
	n.t.Helper()
	b := n.peer.Block.Addr().As4()
	b[2] += part
	subnet := netip.PrefixFrom(netip.AddrFrom4(b), 24)
	n.peer.Subnets[id] = subnet
	n.do(order{Networks: []Network{{ID: id, Subnet: subnet, Gateway: subnet.Addr().Next(), Internal: internal}}})
	return func(task byte) string { b[3] = task; return netip.AddrFrom4(b).String() }
}

// named makes a network whose subnet somebody chose, the same on all nodes, with a task at an address of it.
func (n *node) named(id, subnet, task, addr string) string {
	n.t.Helper()
	p := netip.MustParsePrefix(subnet)
	n.do(order{Networks: []Network{{ID: id, Subnet: p, Gateway: p.Addr().Next()}}})
	n.peer.Hosts = map[string][]netip.Addr{id: {netip.MustParseAddr(addr)}}
	return n.attach(task, id+" "+addr)
}

// attach gives a task one interface for each "network address", and it answers with its name on port 80.
func (n *node) attach(task string, on ...string) string {
	n.t.Helper()
	n.do(order{Attach: []Endpoint{endpoint(task, on...)}})
	pin := (&Manager{cfg: n.cfg}).pin(task)
	serveAt(n.t, pin, task, 80)
	return pin
}

// introduce tells all nodes of all.
func introduce(nodes ...*node) {
	var all []Peer
	for _, n := range nodes {
		all = append(all, n.peer)
	}
	for i, n := range nodes {
		n.t.Helper()
		n.do(order{Peers: slices.Delete(slices.Clone(all), i, i+1)})
	}
}

func TestLabRoutes(t *testing.T)    { testOverlay(t, Routes, 1500) }
func TestLabVXLAN(t *testing.T)     { testOverlay(t, VXLAN, 1450) }
func TestLabWireGuard(t *testing.T) { testOverlay(t, WireGuard, 1420) }

func testOverlay(t *testing.T, mode Overlay, mtu int) {
	if !inLab(t) {
		return
	}
	needTool(t, "nft")
	needTool(t, "ip")
	var nodes [3]*node
	var clean [3]string
	look := func(n *node, f func(t *testing.T) string) string {
		t.Helper()
		s, err := within(t, n.ns, func() (string, error) { return f(t), nil })
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	for i := range nodes {
		nodes[i] = startNode(t, mode, byte(i+1))
		wait.Until(t, patient, "the address is settled", func() bool {
			return !strings.Contains(look(nodes[i], func(t *testing.T) string { return run(t, "", "ip", "-o", "addr") }), "tentative")
		})
		clean[i] = look(nodes[i], snapshot)
		nodes[i].do(order{Prepare: true})
	}
	defer func() {
		for _, n := range nodes {
			n.do(order{Teardown: true})
		}
		for i, n := range nodes {
			if after := look(n, snapshot); after != clean[i] {
				t.Errorf("%s before:\n%s\nafter:\n%s", n.id, clean[i], after)
			}
		}
	}()
	n1, n2, n3 := nodes[0], nodes[1], nodes[2]
	shop1, shop2, shop3 := n1.network("shop_default", 0, false), n2.network("shop_default", 3, false), n3.network("shop_default", 1, false)
	inner1, inner2 := n1.network("shop_inner", 1, true), n2.network("shop_inner", 0, true)
	blog1, blog2 := n1.network("blog_default", 2, false), n2.network("blog_default", 1, false)
	plan := [3]string{}
	for i, n := range nodes {
		plan[i] = n.named("plan", "172.30.0.0/24", "plan/web."+strconv.Itoa(i+1), "172.30.0."+strconv.Itoa(i+2))
	}
	// One task is there before its node knows of others.
	web1 := n1.attach("shop/web.1", "shop_default "+shop1(2), "shop_inner "+inner1(2))
	introduce(nodes[:]...)
	if mode == WireGuard {
		for _, n := range nodes {
			n.do(order{Keeper: "start"})
		}
	}
	web2 := n2.attach("shop/web.2", "shop_default "+shop2(2), "shop_inner "+inner2(2))
	web3 := n3.attach("shop/web.3", "shop_default "+shop3(2))
	db := n2.attach("shop/db.1", "shop_inner "+inner2(3))
	blogA, blogB := n1.attach("blog/web.1", "blog_default "+blog1(2)), n2.attach("blog/web.2", "blog_default "+blog2(2))
	serveAt(t, host, "outside", 9000)
	if mode == WireGuard {
		wait.Until(t, patient, "the keepers carry", func() bool { _, _, err := askFor(t, web1, shop2(2)+":80", time.Second); return err == nil })
	}
	t.Run("tasks of one network reach each other", func(t *testing.T) {
		mustAsk(t, web1, shop2(2)+":80", "shop/web.2")
		mustAsk(t, web2, shop1(2)+":80", "shop/web.1")
		mustAsk(t, web2, shop3(2)+":80", "shop/web.3")
		mustAsk(t, web3, shop1(2)+":80", "shop/web.1")
		mustAsk(t, blogA, blog2(2)+":80", "blog/web.2")
		if _, from, err := ask(t, web1, shop2(2)+":80"); from != shop1(2) {
			t.Errorf("the task saw %q, %v; want the asker's own address", from, err)
		}
	})
	t.Run("on an internal network too", func(t *testing.T) {
		mustAsk(t, web1, inner2(3)+":80", "shop/db.1")
		mustAsk(t, db, inner1(2)+":80", "shop/web.1")
		if _, from, err := ask(t, web1, inner2(3)+":80"); from != inner1(2) {
			t.Errorf("the task saw %q, %v; want the asker's address on that network", from, err)
		}
		mustFail(t, db, "192.0.2.254:9000")
	})
	t.Run("on a network with a subnet of its own too", func(t *testing.T) {
		mustAsk(t, plan[0], "172.30.0.3:80", "plan/web.2")
		mustAsk(t, plan[1], "172.30.0.4:80", "plan/web.3")
		mustAsk(t, plan[2], "172.30.0.2:80", "plan/web.1")
		if _, from, err := ask(t, plan[0], "172.30.0.3:80"); from != "172.30.0.2" {
			t.Errorf("the task saw %q, %v; want the asker's own address", from, err)
		}
		mustFail(t, web1, "172.30.0.3:80")
		mustFail(t, plan[0], shop2(2)+":80")
		mustFail(t, n1.ns, "172.30.0.3:80")
		// A task goes to another node with its address, and who talks to it notices nothing.
		n1.attach("plan/db.1", "plan 172.30.0.9")
		mustAsk(t, plan[0], "172.30.0.9:80", "plan/db.1")
		n1.do(order{Detach: "plan/db.1"})
		n2.peer.Hosts["plan"] = append(n2.peer.Hosts["plan"], netip.MustParseAddr("172.30.0.9"))
		n2.attach("plan/db.2", "plan 172.30.0.9")
		introduce(nodes[:]...)
		mustAsk(t, plan[0], "172.30.0.9:80", "plan/db.2")
		// An address goes from one other node to another.
		left, has := n2.peer, n3.peer
		left.Hosts, has.Hosts = nil, map[string][]netip.Addr{"plan": {netip.MustParseAddr("172.30.0.3"), netip.MustParseAddr("172.30.0.4")}}
		n1.do(order{Peers: []Peer{left, has}})
		mustAsk(t, plan[0], "172.30.0.4:80", "plan/web.3")
		if mode != Routes { // there the other node passes it on
			mustFail(t, plan[0], "172.30.0.3:80")
		}
		introduce(nodes[:]...)
		mustAsk(t, plan[0], "172.30.0.3:80", "plan/web.2")
	})
	t.Run("tasks of two networks do not", func(t *testing.T) {
		mustFail(t, blogA, shop2(2)+":80")
		mustFail(t, web1, blog2(2)+":80")
		mustFail(t, web3, inner2(3)+":80")
		mustFail(t, blogB, inner1(2)+":80")
		mustFail(t, db, shop1(2)+":80")
	})
	t.Run("nor does a node or what is outside", func(t *testing.T) {
		mustFail(t, n2.ns, shop1(2)+":80")
		for _, n := range nodes {
			run(t, "", "ip", "route", "replace", n.peer.Block.String(), "via", n.peer.Addr.String())
			defer run(t, "", "ip", "route", "del", n.peer.Block.String())
			mustFail(t, host, n.peer.Subnets["shop_default"].Addr().Next().Next().String()+":80")
		}
	})
	t.Run("the way out is masqueraded as ever", func(t *testing.T) {
		if _, from, err := ask(t, web1, "192.0.2.254:9000"); from != "192.0.2.1" {
			t.Errorf("the outside saw %q, %v", from, err)
		}
	})
	t.Run("much data in large packets", func(t *testing.T) {
		for _, c := range []struct{ from, to string }{{web1, shop2(2)}, {web3, shop1(2)}} {
			if err := echo(t, c.from, c.to+":80", 300_000); err != nil {
				t.Error(err)
			}
		}
		for _, pin := range []string{web1, web3} {
			got, err := within(t, pin, func() (int, error) { l, err := net.InterfaceByName("eth0"); return l.MTU, err })
			if err != nil || got != mtu {
				t.Errorf("MTU %d, %v; want %d", got, err, mtu)
			}
		}
		if l, err := within(t, n1.ns, func() (*net.Interface, error) { return net.InterfaceByName("gl3x-overlay") }); mode != Routes && (err != nil || l.MTU != mtu) {
			t.Errorf("the overlay: %+v, %v; want the MTU %d", l, err, mtu)
		}
	})
	if mode != Routes {
		t.Run("tasks that have been there since their node was alone", func(t *testing.T) {
			for _, c := range []struct {
				n   *node
				pin string
			}{{n1, web1}, {n2, web2}} {
				links := look(c.n, func(t *testing.T) string { return run(t, "", "ip", "-o", "link") })
				for line := range strings.Lines(links) {
					if name := strings.Split(strings.Fields(line)[1], "@")[0]; strings.HasPrefix(name, "gl3x-b") || strings.HasPrefix(name, "gl3x-v") {
						name := strings.TrimSuffix(name, ":")
						look(c.n, func(t *testing.T) string { return run(t, "", "ip", "link", "set", name, "mtu", "1500") })
					}
				}
				if _, err := within(t, c.pin, func() (string, error) { return run(t, "", "ip", "link", "set", "eth0", "mtu", "1500"), nil }); err != nil {
					t.Fatal(err)
				}
			}
			for _, c := range []struct{ from, to string }{{web1, shop2(2)}, {web2, shop1(2)}} {
				if err := echo(t, c.from, c.to+":80", 300_000); err != nil {
					t.Error(err)
				}
			}
		})
	}
	t.Run("forged sources are dropped", func(t *testing.T) {
		got := count(t, web1, 5000)
		forge := func(ns, source, to string) { // whoever holds the address may send from it
			t.Helper()
			send(t, ns, source, to)
		}
		// A peer with addresses of its own block passes, which shows that the others would be seen.
		forge(n2.ns, shop2(77), shop1(2)+":5000")
		wait.Until(t, patient, "the honest packet", func() bool { return got.Load() == 1 })
		if mode != Routes { // on a trusted segment anyone is who he says he is
			forge(n2.ns, shop3(2), shop1(2)+":5000")
			forge(n2.ns, "10.99.0.1", shop1(2)+":5000")
			run(t, "", "ip", "route", "replace", n1.peer.Block.String(), "via", "192.0.2.1")
			defer run(t, "", "ip", "route", "del", n1.peer.Block.String())
			forge(host, shop2(2), shop1(2)+":5000")
		}
		forge(n2.ns, blog2(2), shop1(2)+":5000")
		// What comes after them through the same ways tells that they were dropped.
		forge(n2.ns, shop2(77), shop1(2)+":5000")
		wait.Until(t, patient, "the second honest packet", func() bool { return got.Load() >= 2 })
		if n := got.Load(); n != 2 {
			t.Errorf("%d packets came in, want 2", n)
		}
	})
	if mode != Routes {
		t.Run("a peer has no business with the host", func(t *testing.T) {
			got := count(t, n1.ns, 5001)
			send(t, n1.ns, shop1(1), shop1(1)+":5001")
			wait.Until(t, patient, "the own packet", func() bool { return got.Load() == 1 })
			toTask := count(t, web1, 5001)
			send(t, n2.ns, shop2(77), shop1(1)+":5001")
			send(t, n2.ns, shop2(77), shop1(2)+":5001")
			wait.Until(t, patient, "the packet behind it", func() bool { return toTask.Load() == 1 })
			if got.Load() != 1 {
				t.Error("the host got a packet over the overlay")
			}
		})
	}
	t.Run("what the segment sees", func(t *testing.T) {
		seen := sniff(t, "segment", "a word in clear")
		send(t, web1, "", shop2(2)+":6000", "a word in clear")
		got := count(t, web2, 6000)
		send(t, web1, "", shop2(2)+":6000", "a word in clear")
		wait.Until(t, patient, "it came", func() bool { return got.Load() >= 1 })
		if mode == WireGuard && seen.Load() {
			t.Error("it was not encrypted")
		} else if mode != WireGuard {
			wait.Until(t, patient, "it was seen, so the test sees", seen.Load)
		}
	})
	t.Run("all again changes nothing", func(t *testing.T) {
		state := func() string {
			return look(n1, snapshot) + look(n1, func(t *testing.T) string {
				return run(t, "", "nft", "list", "table", "ip", "gl3x") + run(t, "", "ip", "-o", "link")
			})
		}
		before := withoutCounters(state())
		n1.do(order{Prepare: true})
		introduce(nodes[:]...)
		n1.do(order{Restart: true, Peers: []Peer{n3.peer, n2.peer}})
		if diff := gocmp.Diff(before, withoutCounters(state())); diff != "" {
			t.Error(diff)
		}
	})
	t.Run("an agent that starts cuts nothing", func(t *testing.T) {
		c, err := dial(t, web1, shop2(2)+":80", patient)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if who, _, err := hello(c); who != "shop/web.2" {
			t.Fatal(who, err)
		}
		n1.do(order{Restart: true})
		mustAsk(t, web1, shop2(2)+":80", "shop/web.2")
		mustAsk(t, db, inner1(2)+":80", "shop/web.1")
		n1.do(order{Peers: []Peer{n2.peer, n3.peer}})
		if _, err := io.WriteString(c, "still"); err != nil {
			t.Error(err)
		}
		if b := make([]byte, 5); true {
			if _, err := io.ReadFull(c, b); err != nil || string(b) != "still" {
				t.Errorf("the connection got %q, %v", b, err)
			}
		}
	})
	t.Run("what others broke is set right", func(t *testing.T) {
		broken := []string{"ip route del " + n2.peer.Block.String()}
		if mode != Routes {
			broken = append(broken, "ip link del gl3x-overlay")
		}
		for _, harm := range broken {
			look(n1, func(t *testing.T) string { f := strings.Fields(harm); return run(t, "", f[0], f[1:]...) })
			if mode != Routes {
				mustFail(t, web1, shop2(2)+":80") // not around the overlay
			}
			n1.do(order{Prepare: true})
			wait.Until(t, patient, "after "+harm, func() bool { _, _, err := askFor(t, web1, shop2(2)+":80", time.Second); return err == nil })
		}
	})
	if mode == WireGuard {
		if _, err := os.Stat((&Manager{cfg: n2.cfg}).TunnelFile()); errors.Is(err, os.ErrNotExist) {
			t.Log("the kernel has WireGuard, and the keeper no part in it")
		} else {
			t.Run("the keeper ends and another one comes", func(t *testing.T) {
				n2.do(order{Keeper: "stop"})
				mustFail(t, web1, shop2(2)+":80")
				n2.do(order{Keeper: "start"})
				// Much sooner than the other end would give up the old session.
				mustAsk(t, web1, shop2(2)+":80", "shop/web.2")
			})
		}
		t.Run("a key is changed while it runs", func(t *testing.T) {
			old := n2.peer.Key
			n2.do(order{Rotate: true})
			if n2.peer.Key == old {
				t.Fatal("the key is the same")
			}
			wait.Until(t, patient, "the old key leads nowhere", func() bool { _, _, err := askFor(t, web1, shop2(2)+":80", noWay); return err != nil })
			introduce(nodes[:]...)
			mustAsk(t, web1, shop2(2)+":80", "shop/web.2")
			mustAsk(t, web3, shop2(2)+":80", "shop/web.2")
			st, err := os.Stat((&Manager{cfg: n2.cfg}).keyFile())
			if err != nil || st.Mode().Perm() != 0o600 {
				t.Errorf("the key's file: %v, %v", st.Mode(), err)
			}
		})
	}
	t.Run("a network that leaves a node is not led there", func(t *testing.T) {
		less := n2.peer
		less.Subnets = maps.Clone(less.Subnets)
		delete(less.Subnets, "shop_inner")
		n1.do(order{Peers: []Peer{less, n3.peer}})
		mustFail(t, web1, inner2(3)+":80")
		mustAsk(t, web1, shop2(2)+":80", "shop/web.2")
		routes, err := within(t, web1, func() (string, error) { return run(t, "", "ip", "route"), nil })
		if err != nil || strings.Contains(routes, n2.peer.Subnets["shop_inner"].String()) {
			t.Errorf("routes of the task: %s, %v", routes, err)
		}
		n1.do(order{Peers: []Peer{n2.peer, n3.peer}})
		mustAsk(t, web1, inner2(3)+":80", "shop/db.1")
	})
	t.Run("peers that make no sense", func(t *testing.T) {
		bad := []Peer{{Node: "n4", Addr: netip.MustParseAddr("192.0.2.4"), Block: netip.MustParsePrefix("10.210.32.0/24"), Key: n2.peer.Key},
			{Node: "n5", Block: netip.MustParsePrefix("10.211.0.0/24"), Key: n2.peer.Key}}
		why := n1.try(order{Peers: append(bad, n2.peer, n3.peer)})
		for _, want := range []string{"node n4 are unreachable: its block 10.210.32.0/24 overlaps", "node n5 are unreachable: it has no address"} {
			if !strings.Contains(why, want) {
				t.Errorf("told %q, want %q", why, want)
			}
		}
		mustAsk(t, web1, shop2(2)+":80", "shop/web.2")
	})
	t.Run("a node that is removed is reached no more", func(t *testing.T) {
		n1.do(order{Peers: []Peer{n2.peer}})
		mustFail(t, web1, shop3(2)+":80")
		mustFail(t, web3, shop1(2)+":80")
		mustAsk(t, web1, shop2(2)+":80", "shop/web.2")
		n1.do(order{Peers: []Peer{}})
		mustFail(t, web1, shop2(2)+":80")
		if links := look(n1, func(t *testing.T) string { return run(t, "", "ip", "-o", "link") }); strings.Contains(links, "overlay") {
			t.Errorf("links: %s", links)
		}
		if mode == WireGuard {
			n1.do(order{Keeper: "stop"}) // returns: its work was over
			n1.do(order{Keeper: "start"})
		}
	})
}

// Peers come and go many at once, with blocks that touch each other, and that others had in other sizes before. The figures are those of 100 nodes that have 50
// networks in common.
func TestLabManyPeers(t *testing.T) {
	if !inLab(t) {
		return
	}
	outside(t)
	m, err := New(Config{Name: "gl3x", RunDir: filepath.Join(t.TempDir(), "run"), StateDir: filepath.Join(t.TempDir(), "state"), Overlay: VXLAN}, nil)
	if err == nil {
		_, err = m.Prepare(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	const networks = 50
	for i := range networks {
		ensure(t, m, fmt.Sprintf("net%d", i), fmt.Sprintf("10.0.%d.0/26", i), false)
	}
	some := func(first, end, bits int) (peers []Peer) {
		for n := first; n < end; n++ {
			block := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(n), 0, 0}), bits).Masked()
			p := Peer{Node: fmt.Sprint("n", n), Key: wgtypes.Key{byte(n)}.String(), Addr: netip.AddrFrom4([4]byte{192, 0, 2, byte(n + 10)}), Block: block, Subnets: map[string]netip.Prefix{}}
			for i := range networks {
				p.Subnets[fmt.Sprintf("net%d", i)] = netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(n), byte(i), 64}), 26)
			}
			peers = append(peers, p)
			n += 1<<(16-min(bits, 16)) - 1
		}
		return peers
	}
	set := func(what string, peers []Peer) {
		t.Helper()
		start := time.Now()
		if err := m.SetPeers(t.Context(), peers); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		t.Logf("%-40s %s", what, time.Since(start).Round(10*time.Microsecond))
		m.mu.Lock()
		defer m.mu.Unlock()
		have, err := m.readTable()
		if err != nil {
			t.Fatal(err)
		}
		if diff := gocmp.Diff(m.have, have, gocmp.AllowUnexported(contents{})); diff != "" {
			t.Errorf("%s: what is noted is not what is there: %s", what, diff)
		}
		routes, err := m.routes(&netlink.Handle{}, 0)
		if err != nil || len(routes) != len(peers) {
			t.Errorf("%s: %d routes to %d peers, %v", what, len(routes), len(peers), err)
		}
	}
	set("99 others", some(1, 100, 16))
	set("the same", some(1, 100, 16))
	less := some(1, 100, 16)
	delete(less[40].Subnets, "net7")
	set("one network leaves one", less)
	set("ten leave", some(1, 90, 16))
	set("others with larger blocks", some(2, 40, 15))
	set("and smaller ones", some(2, 40, 16))
	set("every second", slices.DeleteFunc(some(2, 40, 16), func(p Peer) bool { return p.Block.Addr().As4()[1]%2 == 0 }))
	set("none", nil)
	if err := m.Teardown(t.Context()); err != nil {
		t.Error(err)
	}
}

// A cluster that changes its overlay leaves nothing of the earlier one.
func TestLabOverlayChanges(t *testing.T) {
	if !inLab(t) {
		return
	}
	needTool(t, "ip")
	n1, n2 := startNode(t, WireGuard, 1), startNode(t, WireGuard, 2)
	n1.do(order{Prepare: true})
	n2.do(order{Prepare: true})
	n1.network("shop_default", 0, false)
	n2.network("shop_default", 0, false)
	introduce(n1, n2)
	for _, mode := range []Overlay{VXLAN, WireGuard, Routes, VXLAN, Routes, WireGuard} {
		n1.do(order{Restart: true, Overlay: mode, Peers: []Peer{n2.peer}})
		show, err := within(t, n1.ns, func() (string, error) {
			return run(t, "", "ip", "-d", "-o", "link") + run(t, "", "ip", "route", "show", n2.peer.Block.String()), nil
		})
		if err != nil {
			t.Fatal(err)
		}
		link, vxlan := strings.Contains(show, "gl3x-overlay:"), strings.Contains(show, "vxlan")
		direct := strings.Contains(show, n2.peer.Block.String()+" via 192.0.2.2 dev eth0 ")
		if link != (mode != Routes) || vxlan != (mode == VXLAN) || direct != (mode == Routes) || strings.Count(show, n2.peer.Block.String()) != 1 {
			t.Errorf("%s: %s", mode, show)
		}
		if _, err := os.Stat((&Manager{cfg: n1.cfg}).TunnelFile()); mode != WireGuard && !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: the tunnel's file is there: %v", mode, err)
		}
	}
	n1.do(order{Teardown: true})
	n2.do(order{Teardown: true})
}

// withoutCounters leaves out of a listing what counts packets.
func withoutCounters(s string) string {
	var out []string
	for line := range strings.Lines(s) {
		f := strings.Fields(line)
		for i := range f {
			if i > 0 && (f[i-1] == "packets" || f[i-1] == "bytes") {
				f[i] = "-"
			}
		}
		out = append(out, strings.Join(f, " "))
	}
	return strings.Join(out, "\n")
}

// echo sends bytes to a server of serveAt and waits for all of them to come back.
func echo(t *testing.T, path, to string, size int) error {
	t.Helper()
	c, err := dial(t, path, to, patient)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, _, err := hello(c); err != nil {
		return err
	}
	go c.Write(make([]byte, size))
	_, err = io.ReadFull(c, make([]byte, size))
	return err
}

// count counts the packets that come in to a UDP port of the namespace at path, and do not get an answer.
func count(t *testing.T, path string, port int) *atomic.Int32 {
	t.Helper()
	c, err := within(t, path, func() (net.PacketConn, error) { return net.ListenPacket("udp4", fmt.Sprintf(":%d", port)) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	var n atomic.Int32
	go func() {
		b := make([]byte, 2048)
		for {
			if _, _, err := c.ReadFrom(b); err != nil {
				return
			}
			n.Add(1)
		}
	}()
	return &n
}

// send sends a packet from the namespace at path, from any address as only root can. An empty one is left to the kernel.
func send(t *testing.T, path, source, to string, words ...string) {
	t.Helper()
	_, err := within(t, path, func() (int, error) {
		lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
			var serr error
			err := c.Control(func(fd uintptr) { serr = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1) })
			return errors.Join(err, serr)
		}}
		c, err := lc.ListenPacket(t.Context(), "udp4", net.JoinHostPort(source, "0"))
		if err != nil {
			return 0, err
		}
		defer c.Close()
		return c.WriteTo([]byte(strings.Join(append(words, "."), " ")), net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to)))
	})
	if err != nil {
		t.Fatalf("send to %s from %s: %v", to, source, err)
	}
}

// sniff tells whether words pass a link of the test's own namespace.
func sniff(t *testing.T, link, words string) *atomic.Bool {
	t.Helper()
	l, err := net.InterfaceByName(link)
	if err != nil {
		t.Fatal(err)
	}
	proto := uint16(unix.ETH_P_ALL)<<8 | uint16(unix.ETH_P_ALL)>>8
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, int(proto))
	if err == nil {
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: proto, Ifindex: l.Index})
	}
	if err == nil {
		err = unix.SetsockoptPacketMreq(fd, unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, &unix.PacketMreq{Ifindex: int32(l.Index), Type: unix.PACKET_MR_PROMISC})
	}
	if err == nil {
		err = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 100_000})
	}
	if err != nil {
		t.Fatal("watch the segment:", err)
	}
	var seen, done atomic.Bool
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		b := make([]byte, 65536)
		for !done.Load() {
			n, _, err := unix.Recvfrom(fd, b, 0)
			if err == nil && strings.Contains(string(b[:n]), words) {
				seen.Store(true)
			}
		}
	}()
	t.Cleanup(func() { done.Store(true); <-ended; unix.Close(fd) })
	return &seen
}
