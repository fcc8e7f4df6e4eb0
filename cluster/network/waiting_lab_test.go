package network

import (
	"encoding/binary"
	"errors"
	"maps"
	"net"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink/nl"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

type dialResult struct {
	net.Conn
	err error
}

// dialRepeating begins a connection, and returns once the task has dropped its SYN.
func dialRepeating(t *testing.T, m *Manager, path, to, task string) (result chan dialResult, port uint16) {
	t.Helper()
	syns := &m.rooms[task].syns
	known := maps.Clone(syns.last)
	result = make(chan dialResult, 1)
	go func() {
		var r dialResult
		r.err = inNamespace(path, false, func(_, _ *os.File) (err error) {
			r.Conn, err = net.DialTimeout("tcp4", to, patient)
			return err
		})
		result <- r
	}()
	wait.Until(t, patient, "the SYN to "+to, func() bool {
		syns.read(syns.sockets[0])
		for c := range syns.last {
			if _, isKnown := known[c]; !isKnown {
				port = c.client.Port()
			}
		}
		return port != 0
	})
	return result, port
}

// dialWaiting is dialRepeating for a client whose further SYNs get lost, so any result is that of a replay.
func dialWaiting(t *testing.T, m *Manager, path, to, task string) <-chan dialResult {
	t.Helper()
	result, port := dialRepeating(t, m, path, to, task)
	check(t, inNamespace(path, false, func(_, ns *os.File) error {
		conn, chain := &nftables.Conn{NetNS: int(ns.Fd())}, taskChain("lost", nftables.ChainHookOutput)
		conn.AddTable(chain.Table)
		conn.AddChain(chain)
		addTaskRule(conn, chain, matchFlags(tcpSyn, tcpSyn), []expr.Any{
			loadHeader(expr.PayloadBaseTransportHeader, offsetSourcePort, 2), compare(expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, port)),
		}, drop())
		return conn.Flush()
	}))
	return result
}

func mustWait(t *testing.T, result <-chan dialResult) {
	t.Helper()
	select {
	case r := <-result:
		t.Fatalf("the connection did not wait: %v", r.err)
	case <-time.After(200 * time.Millisecond):
	}
}

func mustReach(t *testing.T, result <-chan dialResult, server, client string) {
	t.Helper()
	r := <-result
	check(t, r.err)
	defer r.Close()
	if who, from, err := hello(r.Conn); who != server || from != client {
		t.Errorf("%q saw client %q (%v), want %s to see %s", who, from, err, server, client)
	}
}

func TestLabConnectionsHaveTheirAge(t *testing.T) {
	if !inLab(t) {
		return
	}
	m := newLab(t)
	ensure(t, m, "front", "10.210.1.0/24", false)
	attach(t, m, "web", "front 10.210.1.2")
	serve(t, m, "web", 80)
	c, err := net.DialTimeout("tcp4", "10.210.1.2:80", patient)
	check(t, err)
	defer c.Close()
	time.Sleep(200 * time.Millisecond)
	for quiet, want := range map[time.Duration]int{100 * time.Millisecond: 1, time.Hour: 0} {
		if idle, err := m.IdleClients("web", quiet); len(idle) != want || err != nil {
			t.Errorf("idle for %s: %v (%v)", quiet, idle, err)
		}
	}
}

func TestLabConnectionsWait(t *testing.T) {
	if !inLab(t) {
		return
	}
	m := newLab(t)
	ensure(t, m, "front", "10.210.1.0/24", false)
	attach(t, m, "caller", "front 10.210.1.2")
	attach(t, m, "proxy", "front 10.210.1.3")
	caller, proxy, visitor := m.pin("caller"), m.pin("proxy"), outside(t)
	const byName, published = "10.209.0.1:80", "192.0.2.1:8080"
	closed := Wait{Ports: []uint16{80}, Refused: []uint16{53, 80}}
	leadTo := func(t *testing.T, addr string) {
		t.Helper()
		check(t, m.SetBalancing(t.Context(), Balancing{VirtualIPs: []VirtualIP{virtualIP("front", "10.209.0.1", addr)}}))
		publish(t, m, Service{Key: "web", Ports: []Port{tcp(8080, 80)}, Backends: addrs(addr)})
	}
	prepare := func(t *testing.T, task, addr string, lifetime time.Duration) {
		t.Helper()
		attach(t, m, task, "front "+addr)
		check(t, m.SetWait(t.Context(), task, closed, lifetime))
		leadTo(t, addr)
	}

	t.Run("callers continue first, and the others once the task is admitted", func(t *testing.T) {
		prepare(t, "a", "10.210.1.10", time.Minute)
		ofCaller := dialWaiting(t, m, caller, byName, "a")
		ofProxy := dialWaiting(t, m, proxy, byName, "a")
		ofVisitor := dialWaiting(t, m, visitor, published, "a")
		if _, err := DialCheck(t.Context(), "tcp", "10.210.1.10:80"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a check got %v", err)
		}
		serve(t, m, "a", 80)
		listening := closed
		listening.Callers = addrs("10.210.1.2")
		check(t, m.Withhold("a", []uint16{80}, nil, time.Minute))
		check(t, m.SetWait(t.Context(), "a", listening, time.Minute))
		mustWait(t, ofCaller) // instead of its refusal
		check(t, m.Withhold("a", []uint16{80}, listening.Callers, time.Minute))
		check(t, m.SetWait(t.Context(), "a", listening, time.Minute))
		mustReach(t, ofCaller, "a", "10.210.1.2")
		mustWait(t, ofProxy)
		check(t, m.SetWait(t.Context(), "a", Wait{IsAdmitted: true}, 0))
		mustReach(t, ofProxy, "a", "10.210.1.3")
		mustReach(t, ofVisitor, "a", "192.0.2.2")
	})
	t.Run("at the limit, clients are refused although the task listens", func(t *testing.T) {
		prepare(t, "b", "10.210.1.11", time.Minute)
		serve(t, m, "b", 80)
		serveUDP(t, m.pin("b"), "b", 53)
		result := dialWaiting(t, m, visitor, published, "b")
		check(t, m.SetWait(t.Context(), "b", Wait{Refused: closed.Refused}, 0))
		if r := <-result; !errors.Is(r.err, syscall.ECONNREFUSED) {
			t.Errorf("a waiting client got %v", r.err)
		}
		c, err := within(t, proxy, func() (net.Conn, error) { return net.Dial("udp4", "10.209.0.1:53") })
		check(t, err)
		defer c.Close()
		check(t, c.SetDeadline(time.Now().Add(patient)))
		_, _ = c.Write([]byte("?"))
		if _, err := c.Read(make([]byte, 10)); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a datagram got %v", err)
		}
	})
	t.Run("the kernel ends a wait that nobody tends", func(t *testing.T) {
		prepare(t, "c", "10.210.1.12", 2*time.Second)
		serve(t, m, "c", 80)
		if left := m.WaitLeft("c"); left > 2*time.Second || m.WaitLeft("caller") != 0 {
			t.Errorf("%s are left", left)
		}
		wait.Until(t, patient, "the port to open", func() bool {
			who, _, _ := askFor(t, m.pin("a"), "10.210.1.12:80", noWay)
			return who == "c"
		})
	})
	t.Run("an unanswered SYN follows a new backend", func(t *testing.T) {
		prepare(t, "d", "10.210.1.13", time.Minute)
		ofCaller, _ := dialRepeating(t, m, m.pin("b"), byName, "d")
		ofVisitor, _ := dialRepeating(t, m, visitor, published, "d")
		flows, err := unansweredFlows()
		check(t, err)
		isToTask := func(f flow) bool { return f.src.String() == "10.210.1.13" }
		isAnswered := func(f flow) bool { return f.state == nl.TCP_CONNTRACK_TIME_WAIT } // of the earlier cases
		if !slices.ContainsFunc(flows, isToTask) || slices.ContainsFunc(flows, isAnswered) {
			t.Errorf("the unanswered flows are %v", flows)
		}
		serve(t, m, "a", 80)
		leadTo(t, "10.210.1.10")
		mustReach(t, ofCaller, "a", "10.210.1.11")
		mustReach(t, ofVisitor, "a", "192.0.2.2")
	})
	t.Run("a released connection that nobody uses is reset, and a slow client's is not", func(t *testing.T) {
		prepare(t, "e", "10.210.1.14", time.Minute)
		silent, err := within(t, m.pin("e"), func() (net.Listener, error) { return net.Listen("tcp", ":80") })
		check(t, err)
		defer silent.Close()
		ofProxy := []<-chan dialResult{dialWaiting(t, m, proxy, byName, "e"), dialWaiting(t, m, proxy, byName, "e")}
		ofVisitor := []<-chan dialResult{dialWaiting(t, m, visitor, published, "e"), dialWaiting(t, m, visitor, published, "e")}
		check(t, m.SetWait(t.Context(), "e", Wait{IsAdmitted: true, Proxies: addrs("10.210.1.3")}, 0))
		used, spare, slow, unused := <-ofProxy[0], <-ofProxy[1], <-ofVisitor[0], <-ofVisitor[1]
		check(t, errors.Join(used.err, spare.err, slow.err, unused.err))
		mustRead := func(name string, c net.Conn, limit time.Duration, want error) {
			t.Helper()
			check(t, c.SetReadDeadline(time.Now().Add(limit)))
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, want) {
				t.Fatalf("the %s connection got %v, want %v", name, err, want)
			}
		}
		_, err = used.Write([]byte("GET"))
		check(t, err)
		mustRead("spare", spare, patient, syscall.ECONNRESET)
		mustRead("slow", slow, time.Second, os.ErrDeadlineExceeded)
		_, err = slow.Write([]byte("GET"))
		check(t, err)
		mustRead("unused", unused, time.Second, os.ErrDeadlineExceeded) // it blocks nobody yet
		check(t, silent.(*net.TCPListener).SetDeadline(time.Now().Add(time.Second)))
		for c, err := silent.Accept(); err == nil; c, err = silent.Accept() {
			t.Cleanup(func() { c.Close() })
		}
		next, err := within(t, visitor, func() (net.Conn, error) { return net.Dial("tcp4", published) })
		check(t, err)
		defer next.Close()
		_, err = next.Write([]byte("GET"))
		check(t, err)
		mustRead("unused", unused, patient, syscall.ECONNRESET)
		mustRead("used", used, time.Second, os.ErrDeadlineExceeded)
		mustRead("slow", slow, 10*time.Millisecond, os.ErrDeadlineExceeded)
	})
}
