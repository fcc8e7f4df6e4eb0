package trust

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// cluster is one server that takes machines in.
type testCluster struct {
	*running
	a      *Authority
	clock  *clock
	ledger *ledger
}

func startCluster(t testing.TB, name string) *testCluster {
	a, c := authority(t, name), clockAt(noon)
	x := &testCluster{a: a, clock: c, ledger: newLedger(a, c), running: run(t, member(t, a, "n-1", RoleServer, noon), c)}
	x.ledger.nodes["n-1"], x.ledger.names["first"] = RoleServer, "n-1"
	x.register(t, x.ledger, c)
	x.echo(t, protoAPI)
	return x
}

func (x *testCluster) joining(t testing.TB, tok Token, name string) Joining {
	t.Helper()
	return Joining{Address: x.addr, Token: tok, Key: must[*Key](t)(NewKey()), Name: name, Version: "v1", Facts: json.RawMessage(`{"cpu":4}`), Now: x.clock.Now}
}

func join(t testing.TB, j Joining) (*Identity, error) {
	t.Helper()
	id, _, err := Join(context.Background(), j)
	return id, err
}

func TestAMachineJoins(t *testing.T) {
	x := startCluster(t, "c-1")
	tok := must[Token](t)(ParseToken(x.ledger.token(t, RoleWorker, time.Hour).Word()))
	j := x.joining(t, tok, "second")
	id, welcome, err := Join(t.Context(), j)
	if err != nil {
		t.Fatal(err)
	}
	p := id.Peer()
	if p.Cluster != "c-1" || p.Role != RoleWorker || p.Node != x.ledger.seen[0].Node || !strings.HasPrefix(p.Node, "n-") || string(welcome) != `{"gossip":"key"}` {
		t.Errorf("it became %+v, welcomed with %s", p, welcome)
	}
	if c := x.ledger.seen[0]; c.Name != "second" || c.Version != "v1" || string(c.Facts) != `{"cpu":4}` || !strings.HasPrefix(c.Address, "127.0.0.1:") {
		t.Errorf("the cluster saw %+v", c)
	}
	node := run(t, id, x.clock)
	conn := must[net.Conn](t)(node.dial(t, protoAPI, x.running, "n-1"))
	defer conn.Close()
	expectSay(t, conn, "hello", p.Node+":hello")

	// The answer was lost: the same key gets the same node again. Another key does not, nor does a node that was removed.
	x.clock.add(time.Hour / 2)
	again, err := join(t, j)
	if err != nil || again.Peer().Node != p.Node || again.Peer().Serial == p.Serial {
		t.Errorf("again: %v, %v", again, err)
	}
	_, err = join(t, x.joining(t, tok, "third"))
	refused(t, err, CodeTokenUsed, "was used by node "+p.Node, "join the cluster at "+x.addr)
	if len(x.ledger.nodes) != 2 {
		t.Errorf("nodes: %v", x.ledger.nodes)
	}
	delete(x.ledger.nodes, p.Node)
	_, err = join(t, j)
	refused(t, err, CodeRevoked)
}

func TestJoinsThatAreRefused(t *testing.T) {
	x, other := startCluster(t, "c-1"), startCluster(t, "c-2")
	good := x.ledger.token(t, RoleWorker, time.Hour)
	short := x.ledger.token(t, RoleWorker, time.Minute)
	x.clock.add(time.Minute)
	removed := x.ledger.token(t, RoleWorker, time.Hour)
	delete(x.ledger.tokens, removed.ID())
	forged := removed
	forged.secret = [16]byte{1}
	for _, c := range []struct {
		name   string
		tok    Token
		change func(*Joining)
		code   Code
		words  string
	}{
		{"a token that ended", short, nil, CodeTokenExpired, "expired at 2026-03-01 12:01:00 UTC"},
		{"a token that was removed", removed, nil, CodeTokenUnknown, "token " + removed.ID() + " is unknown"},
		{"a made-up secret", forged, nil, CodeTokenUnknown, "is unknown"},
		{"a token of another cluster", other.ledger.token(t, RoleWorker, time.Hour), nil, CodeOtherCluster, "is not in the token's cluster"},
		{"the address of another cluster", good, func(j *Joining) { j.Address = other.addr }, CodeOtherCluster, "is not in the token's cluster"},
		{"a name that is taken", good, func(j *Joining) { j.Name = "first" }, CodeNameTaken, "the name first is node n-1's"},
		{"no name", good, func(j *Joining) { j.Name = "" }, CodeRequest, "1 to 64 printable characters and the version at most 64; got 0 and 2"},
		{"a long name", good, func(j *Joining) { j.Name = strings.Repeat("x", 65) }, CodeRequest, "got 65 and 2"},
		{"a name for terminals", good, func(j *Joining) { j.Name = "a\x1b[2J" }, CodeRequest, "printable"},
		{"a lot to say", good, func(j *Joining) { j.Facts = json.RawMessage(`"` + strings.Repeat("x", MaxFacts) + `"`) }, CodeRequest, "limit of 16384"},
		{"too much to say", good, func(j *Joining) { j.Facts = json.RawMessage(`"` + strings.Repeat("x", maxCertRequest) + `"`) }, CodeRequest, "limit of 32768"},
		{"a clock ahead", good, func(j *Joining) { j.Now = clockAt(noon.Add(3 * time.Hour)).Now }, CodeClock, "is 2h59m0s ahead of the cluster's"},
		{"a clock behind by a year", good, func(j *Joining) { j.Now = clockAt(noon.AddDate(-1, 0, 0)).Now }, CodeClock, "behind the cluster's (node 2025-03-01"},
	} {
		j := x.joining(t, c.tok, "new")
		if c.change != nil {
			c.change(&j)
		}
		_, err := join(t, j)
		if CodeOf(err) != c.code || !strings.Contains(err.Error(), c.words) {
			t.Errorf("%s: %q %v", c.name, CodeOf(err), err)
		}
		if err != nil && strings.Contains(err.Error(), encoding.EncodeToString(c.tok.secret[:])) {
			t.Errorf("%s: the error shows the secret", c.name)
		}
	}
	for _, y := range []*testCluster{x, other} {
		if len(y.ledger.nodes) != 1 || strings.Contains(y.log.String(), encoding.EncodeToString(good.secret[:])) {
			t.Errorf("nodes: %v\n%s", y.ledger.nodes, y.log)
		}
	}
	// All that did not use up the token.
	if _, err := join(t, x.joining(t, good, "new")); err != nil {
		t.Error(err)
	}
}

func TestOfTwoMachinesWithOneTokenOneJoins(t *testing.T) {
	x := startCluster(t, "c-1")
	tok := x.ledger.token(t, RoleWorker, time.Hour)
	var both sync.WaitGroup
	both.Add(2)
	x.ledger.race = func() { both.Done(); both.Wait() }
	errs := make([]error, 2)
	var work sync.WaitGroup
	for i := range errs {
		j := x.joining(t, tok, string(rune('a'+i)))
		work.Go(func() { _, errs[i] = join(t, j) })
	}
	work.Wait()
	if (errs[0] == nil) == (errs[1] == nil) || CodeOf(errors.Join(errs...)) != CodeTokenUsed || len(x.ledger.nodes) != 2 {
		t.Errorf("%v, %v; nodes: %v", errs[0], errs[1], x.ledger.nodes)
	}
}

func TestTroubleOfTheServerIsNotTold(t *testing.T) {
	x := startCluster(t, "c-1")
	x.ledger.err = errors.New("canary: the disk is full")
	j := x.joining(t, x.ledger.token(t, RoleWorker, time.Hour), "new")
	_, err := join(t, j)
	refused(t, err, CodeUnavailable, "try again with the same token and key")
	if strings.Contains(err.Error(), "canary") {
		t.Errorf("told: %v", err)
	}
	wait.Until(t, 30*time.Second, "it is logged", func() bool { return strings.Contains(x.log.String(), "canary") })
	x.ledger.err = nil
	if _, err := join(t, j); err != nil {
		t.Errorf("again, with the same token and key: %v", err)
	}
}

// A worker of the right cluster, and who has only a copy of a server's public parts, must not get the secret of a token.
func TestTheSecretGoesToServersOfTheClusterOnly(t *testing.T) {
	a, c := authority(t, "c-1"), clockAt(noon)
	tok, _ := token(t, a, RoleWorker)
	worker := run(t, member(t, a, "n-2", RoleWorker, noon), c)
	worker.register(t, newLedger(a, c), c)
	j := Joining{Address: worker.addr, Token: tok, Key: must[*Key](t)(NewKey()), Name: "new", Now: c.Now}
	_, err := join(t, j)
	refused(t, err, CodeRole, "join at the address of a server")

	server, thief := member(t, a, "n-1", RoleServer, noon), must[*Key](t)(NewKey())
	stolen := server.certificate(true)
	stolen.PrivateKey, stolen.Leaf = thief.private, nil
	mixed := member(t, authority(t, "c-1"), "n-1", RoleServer, noon).certificate(false)
	mixed.Certificate = append(mixed.Certificate, a.roots.certs[0].Raw)
	old := member(t, a, "n-1", RoleServer, noon.Add(-48*time.Hour)).certificate(true)
	for what, cert := range map[string]tls.Certificate{"a copied chain": stolen, "a chain with the root put behind": mixed, "an old certificate": old} {
		l := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
		heard := make(chan []byte, 1)
		go func() {
			defer close(heard)
			raw, err := l.Accept()
			if err != nil {
				return
			}
			defer raw.Close()
			conn := tls.Server(raw, &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{ProtoJoin}})
			if writeFrame(conn, maxGreeting, hello{protocolVersion, "v1", noon}) != nil {
				return
			}
			b := make([]byte, 1000)
			n, _ := conn.Read(b)
			heard <- b[:n]
		}()
		j.Address = l.Addr().String()
		if _, err := join(t, j); err == nil {
			t.Errorf("%s: joined", what)
		}
		if b := <-heard; len(b) > 0 {
			t.Errorf("%s: it heard %q", what, b)
		}
		l.Close()
	}
}

func TestATokenFromBeforeARotationIsGood(t *testing.T) {
	x := startCluster(t, "c-1")
	tok := x.ledger.token(t, RoleServer, time.Hour)
	b := must[*Authority](t)(x.a.Rotate(noon))
	x.ledger.auth = b
	x.Use(member(t, b, "n-1", RoleServer, noon))
	id, err := join(t, x.joining(t, tok, "second"))
	if err != nil {
		t.Fatal(err)
	}
	if id.Peer().Root != b.Roots().Newest() || len(id.Roots().Fingerprints()) != 2 {
		t.Errorf("its certificate is of root %s, and it trusts %v", id.Peer().Root, id.Roots().Fingerprints())
	}
	tok = x.ledger.token(t, RoleServer, time.Hour)
	if _, err := join(t, x.joining(t, tok, "third")); err != nil {
		t.Errorf("with a token of the new root: %v", err)
	}
}

// rawJoin speaks on the join route as a hostile machine could.
func rawJoin(t testing.TB, x *testCluster, send []byte) (certResponse, error) {
	t.Helper()
	conn := must[*tls.Conn](t)(tls.Dial("tcp", x.addr, x.a.Roots().ClientConfig(ProtoJoin, x.clock.Now)))
	defer conn.Close()
	var h hello
	if err := readFrame(conn, maxGreeting, &h); err != nil || h.Exchange != protocolVersion || !h.Time.Equal(x.clock.Now()) {
		t.Fatalf("hello: %+v, %v", h, err)
	}
	if _, err := conn.Write(send); err != nil {
		t.Fatal(err)
	}
	if err := conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	var a certResponse
	err := readFrame(conn, maxCertResponse, &a)
	return a, err
}

func frame(v any) []byte {
	var b bytes.Buffer
	if err := writeFrame(&b, 1<<30, v); err != nil {
		panic(err)
	}
	return b.Bytes()
}

func TestHostileJoinRequests(t *testing.T) {
	x := startCluster(t, "c-1")
	request := must[[]byte](t)(must[*Key](t)(NewKey()).Request())
	good := certRequest{Exchange: protocolVersion, Version: "v1", Time: noon, Request: request, Token: x.ledger.token(t, RoleWorker, time.Hour).Word(), Name: "new"}
	with := func(change func(*certRequest)) []byte {
		q := good
		change(&q)
		return frame(q)
	}
	for _, c := range []struct {
		name  string
		send  []byte
		code  Code
		words string
	}{
		{"nothing", nil, CodeUnavailable, ""},
		{"half a frame", frame(good)[:100], CodeUnavailable, ""},
		{"a frame of 4 GiB", binary.BigEndian.AppendUint32(nil, 1<<32-1), CodeRequest, "message of 4294967295 bytes"},
		{"no JSON", append(binary.BigEndian.AppendUint32(nil, 3), "abc"...), CodeRequest, "malformed message"},
		{"deep JSON", append(binary.BigEndian.AppendUint32(nil, 20000), strings.Repeat("[", 20000)...), CodeRequest, "malformed message"},
		{"another type", frame([]int{1}), CodeRequest, "malformed message"},
		{"an older version", with(func(q *certRequest) { q.Exchange = 0; q.Version = "v0" }), CodeVersion, `the joining node runs gitopsd "v0" (join protocol 0), but the cluster runs "v1"`},
		{"a newer version", with(func(q *certRequest) { q.Exchange = 2 }), CodeVersion, "install the same version on both"},
		{"another clock", with(func(q *certRequest) { q.Time = noon.Add(MaxSkew + time.Second) }), CodeClock, "5m1s ahead"},
		{"no time", with(func(q *certRequest) { q.Time = time.Time{} }), CodeClock, "behind"},
		{"no request", with(func(q *certRequest) { q.Request = nil }), CodeRequest, "damaged"},
		{"no token", with(func(q *certRequest) { q.Token = "" }), CodeTokenUnknown, "is empty"},
		{"a cut token", with(func(q *certRequest) { q.Token = q.Token[:50] }), CodeTokenUnknown, "truncated"},
	} {
		a, err := rawJoin(t, x, c.send)
		if err != nil || a.Refused == nil || a.Refused.Code != c.code || !strings.Contains(a.Refused.Message, c.words) || a.Certificate != nil {
			t.Errorf("%s: %+v, %v", c.name, a.Refused, err)
		}
	}
	if len(x.ledger.nodes) != 1 {
		t.Errorf("nodes: %v", x.ledger.nodes)
	}
	if a, err := rawJoin(t, x, frame(good)); err != nil || a.Refused != nil {
		t.Errorf("the good request: %+v, %v", a.Refused, err)
	}
}

func TestWhatAServerAnswersIsChecked(t *testing.T) {
	a, other := authority(t, "c-1"), authority(t, "c-2")
	key := must[*Key](t)(NewKey())
	request := must[[]byte](t)(key.Request())
	cert := must[[]byte](t)(a.Issue(request, "n-2", RoleWorker, noon))
	foreign := must[[]byte](t)(other.Issue(request, "n-2", RoleWorker, noon))
	for what, x := range map[string]struct {
		a    certResponse
		want string
	}{
		"nothing":                      {certResponse{}, "roots"},
		"no certificate":               {certResponse{Roots: string(a.Roots().PEM())}, "install certificate"},
		"roots of another":             {certResponse{Roots: string(other.Roots().PEM()), Certificate: foreign}, "returned roots of cluster c-2"},
		"a certificate of another":     {certResponse{Roots: string(a.Roots().PEM()), Certificate: foreign}, "to cluster c-2, not cluster c-1"},
		"a certificate of another key": {certResponse{Roots: string(a.Roots().PEM()), Certificate: member(t, a, "n-3", RoleWorker, noon).leaf.Raw}, "does not match this node's key"},
		"control characters":           {certResponse{Refused: &Refusal{"x", "no \x1b[2J\nway"}}, "no  [2J way"},
	} {
		near, far := net.Pipe()
		go func() {
			var q certRequest
			_ = readFrame(far, maxCertRequest, &q)
			_ = writeFrame(far, maxCertResponse, x.a)
			far.Close()
		}()
		_, _, err := requestCertificate(near, certRequest{}, key, "c-1", nil)
		if err == nil || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: %v", what, err)
		}
		near.Close()
	}
	if _, err := newIdentity(key, cert, a.Roots()); err != nil {
		t.Error(err)
	}
	if _, err := verifyPinned([]*x509.Certificate{}, a.Roots().Newest()); CodeOf(err) != CodeOtherCluster {
		t.Error(err)
	}
}

func TestRenewal(t *testing.T) {
	x := startCluster(t, "c-1")
	x.ledger.nodes["n-2"] = RoleWorker
	node := run(t, member(t, x.a, "n-2", RoleWorker, noon), x.clock)
	before := node.Identity().Peer()
	x.clock.add(node.Identity().RenewAfter(noon))
	id, err := Renew(t.Context(), node.Port, x.addr, "v1", nil)
	if err != nil {
		t.Fatal(err)
	}
	after := id.Peer()
	if after.Node != "n-2" || after.Serial == before.Serial || !after.NotAfter.After(before.NotAfter) || id.key.private.Equal(node.Identity().key.private) {
		t.Errorf("before %+v, after %+v", before, after)
	}

	// A machine that was switched off for two months comes back; one that was away for longer joins anew.
	x.clock.add(60 * 24 * time.Hour)
	x.Use(member(t, x.a, "n-1", RoleServer, x.clock.Now()))
	if _, err := node.dial(t, protoAPI, x.running, "n-1"); CodeOf(err) != CodeExpired {
		t.Errorf("with a certificate that ended: %v", err)
	}
	x.ledger.nodes["n-2"] = RoleServer // the log decides the role, not the old certificate
	id, err = Renew(t.Context(), node.Port, x.addr, "v1", nil)
	if err != nil || id.Peer().Role != RoleServer {
		t.Fatalf("after two months: %v, %v", id, err)
	}
	x.clock.add(RenewGrace)
	x.Use(member(t, x.a, "n-1", RoleServer, x.clock.Now()))
	_, err = Renew(t.Context(), node.Port, x.addr, "v1", nil)
	refused(t, err, CodeExpired, "more than 90 days offline, join it again with a token", "renew the certificate of node n-2")

	delete(x.ledger.nodes, "n-2")
	node.Use(id)
	x.clock.add(-RenewGrace)
	x.Use(member(t, x.a, "n-1", RoleServer, x.clock.Now()))
	_, err = Renew(t.Context(), node.Port, x.addr, "v1", nil)
	refused(t, err, CodeRevoked, "node n-2 is not of the cluster any more")

	worker := run(t, member(t, x.a, "n-3", RoleWorker, x.clock.Now()), x.clock)
	worker.register(t, x.ledger, x.clock)
	_, err = Renew(t.Context(), node.Port, worker.addr, "v1", nil)
	refused(t, err, CodeRole, "only servers issue certificates")
}

func TestRenewerRenewsAndKeepsTheNodesOwnRoots(t *testing.T) {
	x := startCluster(t, "c-1")
	x.ledger.nodes["n-2"] = RoleWorker
	x.clock.add(Life * 3 / 4)
	node := run(t, member(t, x.a, "n-2", RoleWorker, noon), x.clock)
	x.Use(member(t, x.a, "n-1", RoleServer, x.clock.Now()))
	b := must[*Authority](t)(x.a.Rotate(x.clock.Now()))
	if err := node.UseRoots(b.Roots()); err != nil {
		t.Fatal(err)
	}
	before := node.Identity().Peer().Serial
	saved := make(chan *Identity, 10)
	r := &Renewer{
		Port: node.Port, Logger: node.log.logger(),
		Ask:  func(ctx context.Context) (*Identity, error) { return Renew(ctx, node.Port, x.addr, "v1", nil) }, // of a server that has not heard of the rotation
		Save: func(id *Identity) error { saved <- id; return nil },
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	id := <-saved
	wait.Until(t, 30*time.Second, "the port uses it", func() bool {
		for len(saved) > 0 { // the rotation is also signaled, so another renewal may follow
			id = <-saved
		}
		return node.Identity() == id
	})
	if id.Peer().Serial == before || len(id.Roots().Fingerprints()) != 2 {
		t.Errorf("it renewed to %+v, trusting %v", id.Peer(), id.Roots().Fingerprints())
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}

	r.Ask = func(context.Context) (*Identity, error) { return nil, errors.New("nobody there") }
	node.Use(member(t, x.a, "n-2", RoleWorker, noon))
	ctx, cancel = context.WithCancel(t.Context())
	go func() { done <- r.Run(ctx) }()
	wait.Until(t, 30*time.Second, "the failure is logged", func() bool { return strings.Contains(node.log.String(), "nobody there") })
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// Silent machines of one address have their share of the join route and no more, and give it back.
func TestSlowJoiners(t *testing.T) {
	x := startCluster(t, "c-1")
	var silent []net.Conn
	for range maxConnsPerAddress {
		conn := must[*tls.Conn](t)(tls.Dial("tcp", x.addr, x.a.Roots().ClientConfig(ProtoJoin, x.clock.Now)))
		defer conn.Close()
		var h hello
		if err := readFrame(conn, maxGreeting, &h); err != nil {
			t.Fatal(err)
		}
		silent = append(silent, conn)
	}
	j := x.joining(t, x.ledger.token(t, RoleWorker, time.Hour), "new")
	_, err := join(t, j)
	refused(t, err, CodeBusy, "too many connections")
	silent[0].Close()
	wait.Until(t, 30*time.Second, "there is room again", func() bool {
		_, err := join(t, j)
		return err == nil
	})
}

func FuzzJoinRequest(f *testing.F) {
	a, c := authority(f, "c-1"), clockAt(noon)
	l := newLedger(a, c)
	reg := &Registrar{Backend: l, Version: "v1", Now: c.Now}
	request := must[[]byte](f)(must[*Key](f)(NewKey()).Request())
	f.Add(frame(certRequest{Exchange: protocolVersion, Time: noon, Request: request, Token: l.token(f, RoleWorker, time.Hour).Word(), Name: "new", Facts: json.RawMessage(`{}`)}))
	f.Add(frame(certRequest{Exchange: protocolVersion, Time: noon, Request: request[:50]}))
	f.Add([]byte{0, 0, 0, 2, '{', '}'})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		w := &wire{in: bytes.NewReader(b)}
		err := reg.join(t.Context(), w)
		var h hello
		var got certResponse
		if e := readFrame(&w.out, maxGreeting, &h); e != nil {
			t.Fatalf("no hello: %v", e)
		}
		if e := readFrame(&w.out, maxCertResponse, &got); e != nil {
			t.Fatalf("no answer: %v", e)
		}
		if (err == nil) == (got.Refused != nil) || (got.Refused == nil) != (got.Certificate != nil) {
			t.Errorf("%v: answered %+v", err, got)
		}
	})
}

func FuzzParseRoots(f *testing.F) {
	a := authority(f, "c-1")
	f.Add(a.Roots().PEM())
	f.Add(must[*Authority](f)(a.Rotate(noon)).Roots().PEM())
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := ParseRoots(b); err == nil {
			if back, err := ParseRoots(r.PEM()); err != nil || back.Newest() != r.Newest() {
				t.Errorf("read once and not twice: %v", err)
			}
		}
	})
}

// wire is a connection of one direction after the other.
type wire struct {
	net.Conn
	in  *bytes.Reader
	out bytes.Buffer
}

func (w *wire) Read(b []byte) (int, error)  { return w.in.Read(b) }
func (w *wire) Write(b []byte) (int, error) { return w.out.Write(b) }
func (w *wire) RemoteAddr() net.Addr        { return textAddr("10.0.0.1:1") }
