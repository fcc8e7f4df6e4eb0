package trust

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

var _ store.Network = (*Network)(nil)

func TestNodesTalk(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	one := run(t, member(t, a, "n-1", RoleServer, noon), c)
	two := run(t, member(t, a, "n-2", RoleWorker, noon), c)
	one.echo(t, protoAPI)
	two.echo(t, protoRaft)
	conn := must[net.Conn](t)(two.dial(t, protoAPI, one, "n-1"))
	defer conn.Close()
	expectSay(t, conn, "hello", "n-2:hello")
	if p, ok := PeerOf(conn); !ok || p.Node != "n-1" || p.Role != RoleServer || p.Cluster != "c-1" {
		t.Errorf("the dialling side sees %+v", p)
	}
	// cluster/store's way in: the log's leader dials workers too.
	back := must[net.Conn](t)(one.Network(protoRaft).Dial("n-2", two.addr, time.Minute))
	defer back.Close()
	expectSay(t, back, "append", "n-1:append")
	if _, err := one.Network(protoRaft).Dial("n-3", two.addr, time.Minute); CodeOf(err) != CodeOtherNode {
		t.Errorf("another node than the address belongs to: %v", err)
	}
	if one.Network(protoRaft).Addr().String() != one.addr {
		t.Error("the network has another address than the port")
	}
}

func TestConnectionsThatAreRefusedAreToldWhy(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	server := run(t, member(t, a, "n-1", RoleServer, noon), c)
	for _, proto := range []string{protoAPI, protoRaft} {
		server.echo(t, proto)
	}
	late, early := clockAt(noon.Add(Life+time.Hour)), clockAt(noon.Add(-2*time.Hour))
	for _, x := range []struct {
		name   string
		id     *Identity
		clock  *clock
		proto  string
		node   string
		code   Code
		words  []string
		logged string // at the listening side
	}{
		{"a worker on the servers' route", member(t, a, "n-2", RoleWorker, noon), c, protoRaft, "n-1", CodeRole, []string{"node n-2 is a worker", "requires role [server]"}, "code=role"},
		{"a certificate that ended", member(t, a, "n-2", RoleServer, noon.Add(-48*time.Hour)), c, protoAPI, "n-1", CodeExpired,
			[]string{"node n-2 expired at 2026-02-28 12:00:00 UTC", "reads 2026-03-01 12:00:00 UTC", "check both clocks"}, "code=expired"},
		{"a certificate of the future", member(t, a, "n-2", RoleServer, noon.Add(3*time.Hour)), c, protoAPI, "n-1", CodeNotYetValid,
			[]string{"node n-2 is not valid until 2026-03-01 14:00:00 UTC"}, "code=not-yet-valid"},
		{"a clock ahead", member(t, a, "n-2", RoleServer, noon), late, protoAPI, "n-1", CodeExpired,
			[]string{"node n-1 expired at 2026-03-02 12:00:00 UTC", "reads 2026-03-02 13:00:00 UTC"}, "code=not-accepted"},
		{"a clock behind", member(t, a, "n-2", RoleServer, noon), early, protoAPI, "n-1", CodeNotYetValid, []string{"node n-1 is not valid until 2026-03-01 11:00:00 UTC"}, "bad certificate"},
		{"another cluster", member(t, authority(t, "c-2"), "n-2", RoleServer, noon), c, protoAPI, "n-1", CodeOtherCluster, []string{"node n-1 belongs to cluster c-1, not cluster c-2"}, "code=not-accepted"},
		{"another node", member(t, a, "n-2", RoleServer, noon), c, protoAPI, "n-9", CodeOtherNode, []string{"found node n-1 instead of n-9"}, "it expects another node at this address"},
		{"another protocol", member(t, a, "n-2", RoleServer, noon), c, "gitopsd-web/9", "n-1", CodeNoRoute, []string{"does not support"}, ""},
	} {
		t.Run(x.name, func(t *testing.T) {
			client := run(t, x.id, x.clock)
			_, err := client.dial(t, x.proto, server, x.node)
			refused(t, err, x.code, x.words...)
			if !strings.Contains(err.Error(), "dial "+x.proto+" at "+x.node+" "+server.addr) {
				t.Errorf("the error does not say what was tried: %v", err)
			}
			wait.Until(t, 30*time.Second, "the listening side logs it", func() bool { return strings.Contains(server.log.String(), x.logged) })
		})
	}
	// The listening side judges too, also where a client trusts anybody.
	for code, cert := range map[Code]*Identity{
		CodeOtherCluster:  member(t, authority(t, "c-2"), "n-2", RoleServer, noon),
		CodeNoCertificate: nil,
	} {
		config := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protoAPI}}
		if cert != nil {
			own := cert.certificate(true)
			config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
		}
		conn := must[*tls.Conn](t)(tls.Dial("tcp", server.addr, config))
		var g greeting
		err := readFrame(conn, maxGreeting, &g)
		if err == nil && g.Refused != nil {
			err = g.Refused
		}
		if got := CodeOf(explain(err)); got != code {
			t.Errorf("%s: %q %v", code, got, err)
		}
		conn.Close()
	}
	if _, err := tls.Dial("tcp", server.addr, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protoHTTP}, MaxVersion: tls.VersionTLS12}); err == nil {
		t.Error("TLS 1.2 was taken")
	}
	if _, err := tls.Dial("tcp", server.addr, &tls.Config{InsecureSkipVerify: true}); err == nil {
		t.Error("a client that names no protocol was taken")
	}
}

func TestAnonymousRoute(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	server := run(t, member(t, a, "n-1", RoleServer, noon), c)
	server.echo(t, protoHTTP)
	config := a.Roots().ClientConfig(protoHTTP, c.Now)
	config.ClientSessionCache = tls.NewLRUClientSessionCache(2)
	for range 2 {
		conn := must[*tls.Conn](t)(tls.Dial("tcp", server.addr, config))
		expectSay(t, conn, "GET /", ":GET /")
		if conn.ConnectionState().DidResume {
			t.Error("a session was resumed past the check of the certificate")
		}
		conn.Close()
	}
	_, err := tls.Dial("tcp", server.addr, authority(t, "c-2").Roots().ClientConfig(protoHTTP, c.Now))
	refused(t, err, CodeOtherCluster)
	_, err = tls.Dial("tcp", server.addr, a.Roots().ClientConfig(protoHTTP, clockAt(noon.AddDate(1, 0, 0)).Now))
	refused(t, err, CodeExpired)
}

// The API between nodes: HTTP as usual, and the handler knows the caller.
func TestHTTPOverTheRoute(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	server := run(t, member(t, a, "n-1", RoleServer, noon), c)
	client := run(t, member(t, a, "n-2", RoleWorker, noon), c)
	type key struct{}
	web := &http.Server{
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			p, _ := PeerOf(c)
			return context.WithValue(ctx, key{}, p)
		},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			p := r.Context().Value(key{}).(Peer)
			fmt.Fprintf(w, "%s %s", p.Role, p.Node)
		}),
	}
	var work sync.WaitGroup
	work.Go(func() { _ = web.Serve(server.Listener(protoAPI)) })
	t.Cleanup(func() { web.Close(); work.Wait() })
	transport := &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return client.Dial(ctx, protoAPI, address, "n-1")
	}}
	defer transport.CloseIdleConnections()
	resp := must[*http.Response](t)((&http.Client{Transport: transport}).Get("http://" + server.addr + "/"))
	defer resp.Body.Close()
	if b, err := io.ReadAll(resp.Body); err != nil || string(b) != "worker n-2" {
		t.Errorf("%q, %v", b, err)
	}
}

func TestWhoIsRemovedIsCutOffAtOnce(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	server := run(t, member(t, a, "n-1", RoleServer, noon), c)
	server.echo(t, protoAPI)
	bad := run(t, member(t, a, "n-2", RoleWorker, noon), c)
	bad.echo(t, protoAPI)
	good := run(t, member(t, a, "n-3", RoleWorker, noon), c)

	in, out := must[net.Conn](t)(bad.dial(t, protoAPI, server, "n-1")), must[net.Conn](t)(server.dial(t, protoAPI, bad, "n-2"))
	other := must[net.Conn](t)(good.dial(t, protoAPI, server, "n-1"))
	expectSay(t, in, "1", "n-2:1")
	expectSay(t, out, "1", "n-1:1")
	server.Revoke([]string{"n-2"})
	for _, conn := range []net.Conn{in, out} {
		if got, err := say(conn, "2"); err == nil {
			t.Errorf("a removed node is answered: %q", got)
		}
		conn.Close()
	}
	expectSay(t, other, "1", "n-3:1")
	_, err := bad.dial(t, protoAPI, server, "n-1")
	refused(t, err, CodeRevoked, "node n-2", "was removed from cluster c-1", "join it with a token")
	_, err = server.dial(t, protoAPI, bad, "n-2")
	refused(t, err, CodeRevoked, "node n-2")

	server.Revoke(nil) // it replaces the list
	in = must[net.Conn](t)(bad.dial(t, protoAPI, server, "n-1"))
	expectSay(t, in, "3", "n-2:3")
	in.Close()
	other.Close()
}

func TestConnectionsLiveThroughRenewalButNotPastTheirCertificate(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	server := run(t, member(t, a, "n-1", RoleServer, noon), c)
	server.echo(t, protoAPI)
	client := run(t, member(t, a, "n-2", RoleWorker, noon), c)
	old := must[net.Conn](t)(client.dial(t, protoAPI, server, "n-1"))
	defer old.Close()
	c.add(client.Identity().RenewAfter(c.Now()))
	server.Use(member(t, a, "n-1", RoleServer, c.Now()))
	client.Use(member(t, a, "n-2", RoleWorker, c.Now()))
	expectSay(t, old, "still", "n-2:still")
	c.add(noon.Add(Life + time.Second).Sub(c.Now()))
	fresh := must[net.Conn](t)(client.dial(t, protoAPI, server, "n-1"))
	defer fresh.Close()
	expectSay(t, fresh, "new", "n-2:new")
	server.closeExpired()
	if _, err := say(old, "gone"); err == nil {
		t.Error("a connection outlived its certificate")
	}
	expectSay(t, fresh, "stays", "n-2:stays")
}

func TestTheAuthorityIsRotatedUnderTraffic(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	var ports []*running
	for i := range 3 {
		p := run(t, member(t, a, fmt.Sprintf("n-%d", i), RoleServer, noon), c)
		p.echo(t, protoRaft)
		ports = append(ports, p)
	}
	var stop atomic.Bool
	var rounds [3]atomic.Int64
	var traffic sync.WaitGroup
	for i, from := range ports {
		traffic.Go(func() {
			for to := i; !stop.Load(); to++ {
				j := to % len(ports)
				conn, err := from.dial(t, protoRaft, ports[j], fmt.Sprintf("n-%d", j))
				if err == nil {
					_, err = say(conn, "x")
					conn.Close()
				}
				if err != nil {
					t.Errorf("during the rotation: %v", err)
					return
				}
				rounds[i].Add(1)
			}
		})
	}
	moreTraffic := func() {
		t.Helper()
		var begin [3]int64
		for i := range rounds {
			begin[i] = rounds[i].Load()
		}
		wait.Until(t, 30*time.Second, "every node talks on", func() bool {
			for i := range rounds {
				if rounds[i].Load() < begin[i]+2*int64(len(ports)) && !t.Failed() {
					return false
				}
			}
			return true
		})
	}
	moreTraffic()
	b := must[*Authority](t)(a.Rotate(c.Now()))
	// The first node has a certificate of the new root before the others have heard of it.
	ports[0].Use(member(t, b, "n-0", RoleServer, c.Now()))
	moreTraffic()
	for _, p := range ports[1:] {
		if err := p.UseRoots(b.Roots()); err != nil {
			t.Fatal(err)
		}
		if p.Identity().RenewAfter(c.Now()) != 0 {
			t.Error("a certificate of the old root need not be renewed")
		}
		moreTraffic()
	}
	var held []Held
	for i, p := range ports {
		p.Use(member(t, b, fmt.Sprintf("n-%d", i), RoleServer, c.Now()))
		peer := p.Identity().Peer()
		held = append(held, Held{peer.Node, peer.Root, peer.NotAfter})
		moreTraffic()
	}
	roots := must[*Roots](t)(b.Roots().Retire(noon.Add(Life), held))
	stop.Store(true)
	traffic.Wait() // a connection that was judged by the old root is cut with it

	stranger := run(t, member(t, a, "n-9", RoleServer, noon), c)
	known := must[net.Conn](t)(stranger.dial(t, protoRaft, ports[0], "n-0"))
	defer known.Close()
	expectSay(t, known, "x", "n-9:x")
	for _, p := range ports {
		if err := p.UseRoots(roots); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := say(known, "x"); err == nil {
		t.Error("a connection outlived the trust in its root")
	}
	_, err := stranger.dial(t, protoRaft, ports[0], "n-0")
	refused(t, err, CodeOtherCluster)
	last := must[net.Conn](t)(ports[1].dial(t, protoRaft, ports[2], "n-2"))
	defer last.Close()
	expectSay(t, last, "x", "n-1:x")
}

func TestGarbageAndSilence(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	server := run(t, member(t, a, "n-1", RoleServer, noon), c, func(o *Options) { o.Handshake = 300 * time.Millisecond; o.PerAddress = 8 })
	server.echo(t, protoAPI)
	client := run(t, member(t, a, "n-2", RoleServer, noon), c)
	closed := func(what string, conn net.Conn) {
		t.Helper()
		if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, context.DeadlineExceeded) || isTimeout(err) {
			t.Errorf("%s: the connection stays open", what)
		}
		conn.Close()
	}
	plain := func(send string) net.Conn {
		conn := must[net.Conn](t)(net.Dial("tcp", server.addr))
		_, _ = conn.Write([]byte(send)) // which fails where the port has heard enough
		return conn
	}
	closed("HTTP", plain("GET / HTTP/1.1\r\nHost: x\r\n\r\n"))
	closed("garbage", plain(strings.Repeat("\xff", 70000)))
	closed("a huge record", plain("\x16\x03\x01\xff\xff"+strings.Repeat("a", 65535)))
	closed("half a handshake", plain("\x16\x03\x01\x02\x00\x01\x00\x01"))
	wait.Until(t, 30*time.Second, "garbage is logged as such", func() bool { return strings.Contains(server.log.String(), "not TLS") })

	// Silent connections of one address fill its share; then more are refused at once, until the silent ones have had their time.
	var silent []net.Conn
	for range 8 {
		silent = append(silent, plain(""))
	}
	for _, conn := range silent {
		closed("silence", conn)
	}
	wait.Until(t, 30*time.Second, "others are served again", func() bool { // on a busy machine a handshake may take longer than this port allows
		conn, err := client.dial(t, protoAPI, server, "n-1")
		if err != nil {
			return false
		}
		defer conn.Close()
		got, err := say(conn, "well")
		return err == nil && got == "n-2:well"
	})
}

func isTimeout(err error) bool {
	e, ok := errors.AsType[net.Error](err)
	return ok && e.Timeout()
}

func TestOneAddressDoesNotFillThePort(t *testing.T) {
	w := NewCrowd(5, 2)
	var in []net.Conn
	enter := func(addr string) error {
		c := from{addr: addr}
		err := w.Enter(&c)
		if err == nil {
			in = append(in, &c)
		}
		return err
	}
	for _, addr := range []string{"10.0.0.1:1", "10.0.0.1:2", "[2001:db8::1]:1", "[2001:db8::2]:2"} {
		if err := enter(addr); err != nil {
			t.Fatal(err)
		}
	}
	refused(t, enter("10.0.0.1:3"), CodeBusy, "(2) from 10.0.0.1")
	refused(t, enter("[::ffff:10.0.0.1]:4"), CodeBusy, "from 10.0.0.1")
	refused(t, enter("[2001:db8::3]:1"), CodeBusy, "(2) from 2001:db8::/64")
	if err := enter("node-in-memory"); err != nil {
		t.Fatal(err)
	}
	refused(t, enter("10.0.0.2:1"), CodeBusy, "connections (5)")
	w.Leave(in[0])
	if err := enter("10.0.0.1:5"); err != nil {
		t.Error(err)
	}
}

// from is a connection that only has an address.
type from struct {
	net.Conn
	addr string
}

func (f *from) RemoteAddr() net.Addr { return textAddr(f.addr) }

type textAddr string

func (textAddr) Network() string  { return "test" }
func (a textAddr) String() string { return string(a) }

func TestDialGivesUp(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	client := run(t, member(t, a, "n-1", RoleServer, noon), c, func(o *Options) { o.Handshake = 200 * time.Millisecond })
	silent := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	defer silent.Close()
	if _, err := client.Dial(t.Context(), protoAPI, silent.Addr().String(), "n-2"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a silent listener: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := client.Dial(ctx, protoAPI, silent.Addr().String(), "n-2"); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled dial: %v", err)
	}
	talker := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	defer talker.Close()
	var work sync.WaitGroup
	defer work.Wait()
	work.Go(func() {
		conn, err := talker.Accept()
		if err == nil {
			_, _ = conn.Write([]byte("SSH-2.0-OpenSSH_9.6\r\n"))
			_, _ = io.Copy(io.Discard, conn)
			conn.Close()
		}
	})
	patient := run(t, member(t, a, "n-1", RoleServer, noon), c)
	_, err := patient.Dial(t.Context(), protoAPI, talker.Addr().String(), "n-2")
	refused(t, err, CodeVersion, "is not TLS")
}

func TestThePortEndsWithAllItHasOpen(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	server, client := run(t, member(t, a, "n-1", RoleServer, noon), c), run(t, member(t, a, "n-2", RoleServer, noon), c)
	server.echo(t, protoAPI)
	open := must[net.Conn](t)(client.dial(t, protoAPI, server, "n-1"))
	queued := must[net.Conn](t)(client.dial(t, protoRaft, server, "n-1")) // nobody accepts it
	half := must[net.Conn](t)(net.Dial("tcp", server.addr))
	server.stop()
	for what, conn := range map[string]net.Conn{"open": open, "queued": queued, "half": half} {
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Errorf("the %s connection lives on", what)
		}
		conn.Close()
	}
	if _, err := server.Listener(protoRaft).Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("accept after the end: %v", err)
	}
	if _, err := server.dial(t, protoAPI, client, "n-2"); err == nil {
		t.Error("a port that has ended dials")
	}
	if err := server.Port.Run(t.Context()); err == nil {
		t.Error("a port ran twice")
	}
}

func TestAClosedRouteSaysSo(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	server, client := run(t, member(t, a, "n-1", RoleServer, noon), c), run(t, member(t, a, "n-2", RoleServer, noon), c)
	if err := server.Listener(protoRaft).Close(); err != nil {
		t.Fatal(err)
	}
	_, err := client.dial(t, protoRaft, server, "n-1")
	refused(t, err, CodeNoRoute, "node n-1 is not serving gitopsd-raft/1")
	defer func() {
		if recover() == nil {
			t.Error("a route that there is not was given")
		}
	}()
	server.Listener("nothing")
}

func TestPortsThatMakeNoSense(t *testing.T) {
	id := member(t, authority(t, "c-1"), "n-1", RoleServer, noon)
	l := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	for what, c := range map[string]struct {
		o Options
		r []Route
	}{
		"no listener":   {Options{Identity: id}, nil},
		"no identity":   {Options{Listener: l}, nil},
		"a route twice": {Options{Listener: l, Identity: id}, append(testRoutes(), Route{Proto: protoAPI})},
		"no name":       {Options{Listener: l, Identity: id}, []Route{{}}},
	} {
		if _, err := NewPort(c.o, c.r...); err == nil {
			t.Errorf("%s: a port was made", what)
		}
	}
}

func TestRefusalsDoNotFloodTheLog(t *testing.T) {
	j := &journal{}
	r := &refusalLog{log: j.logger()}
	for range 10 * maxLines {
		r.record("10.0.0.1:1", protoAPI, Refuse(CodeRevoked, "no"))
	}
	if n := strings.Count(j.String(), "refused connection"); n != maxLines {
		t.Errorf("%d lines", n)
	}
	r.since = r.since.Add(-time.Hour)
	r.record("10.0.0.1:1", protoAPI, Refuse(CodeRevoked, "no"))
	if want := fmt.Sprintf("not_logged=%d", 9*maxLines); !strings.Contains(j.String(), want) {
		t.Errorf("it does not say %s", want)
	}
}

func BenchmarkDial(b *testing.B) {
	a, c := authority(b, "c-1"), clockAt(noon)
	server, client := run(b, member(b, a, "n-1", RoleServer, noon), c), run(b, member(b, a, "n-2", RoleServer, noon), c)
	server.echo(b, protoRaft)
	for b.Loop() {
		conn, err := client.Dial(b.Context(), protoRaft, server.addr, "n-1")
		if err != nil {
			b.Fatal(err)
		}
		conn.Close()
	}
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "handshakes/s")
}

func BenchmarkIssue(b *testing.B) {
	a := authority(b, "c-1")
	request := must[[]byte](b)(must[*Key](b)(NewKey()).Request())
	for b.Loop() {
		if _, err := a.Issue(request, "n-1", RoleWorker, noon); err != nil {
			b.Fatal(err)
		}
	}
}
