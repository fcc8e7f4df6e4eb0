package trust

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// noon is when most tests begin. Nothing here depends on the machine's clock.
var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

const (
	protoRaft = "gitopsd-raft/1"
	protoAPI  = "gitopsd-api/1"
	protoHTTP = "http/1.1"
)

func testRoutes() []Route {
	return append(JoinRoutes(), Route{Proto: protoRaft, From: []Role{RoleServer}}, Route{Proto: protoAPI, From: []Role{RoleServer, RoleWorker}}, Route{Proto: protoHTTP})
}

// clock is one that tests set.
type clock struct {
	mu  sync.Mutex
	now time.Time
}

func clockAt(t time.Time) *clock { return &clock{now: t} }

func (c *clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

func (c *clock) add(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
}

func must[T any](t testing.TB) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func authority(t testing.TB, cluster string) *Authority {
	t.Helper()
	return must[*Authority](t)(NewAuthority(cluster, noon.AddDate(0, 0, -7)))
}

// member makes a node without the join exchange.
func member(t testing.TB, a *Authority, node string, role Role, now time.Time) *Identity {
	t.Helper()
	return must[*Identity](t)(a.Enroll(node, role, now))
}

// journal is a log that tests read.
type journal struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (j *journal) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.b.Write(b)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.b.String()
}

func (j *journal) logger() *slog.Logger { return slog.New(slog.NewTextHandler(j, nil)) }

// running is a port that runs until the test ends.
type running struct {
	*Port
	addr string
	log  *journal
	stop func()
}

func run(t testing.TB, id *Identity, c *clock, change ...func(*Options)) *running {
	t.Helper()
	l := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	r := &running{addr: l.Addr().String(), log: &journal{}}
	opts := Options{Listener: l, Identity: id, Now: c.Now, Logger: r.log.logger()}
	for _, f := range change {
		f(&opts)
	}
	r.Port = must[*Port](t)(NewPort(opts, testRoutes()...))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Port.Run(ctx) }()
	var once sync.Once
	r.stop = func() {
		once.Do(func() {
			cancel()
			if err := <-done; err != nil {
				t.Errorf("the port ended: %v", err)
			}
		})
	}
	t.Cleanup(r.stop)
	return r
}

// echo answers what it is sent on a route, after the name of the caller.
func (r *running) echo(t testing.TB, proto string) {
	l := r.Listener(proto)
	var work sync.WaitGroup
	work.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			work.Go(func() {
				defer c.Close()
				p, _ := PeerOf(c)
				b := make([]byte, 256)
				for {
					n, err := c.Read(b)
					if err != nil {
						return
					}
					if _, err := fmt.Fprintf(c, "%s:%s", p.Node, b[:n]); err != nil {
						return
					}
				}
			})
		}
	})
	t.Cleanup(func() { r.stop(); work.Wait() })
}

func (r *running) dial(t testing.TB, proto string, to *running, node string) (net.Conn, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	return r.Dial(ctx, proto, to.addr, node)
}

func say(c net.Conn, text string) (string, error) {
	if _, err := c.Write([]byte(text)); err != nil {
		return "", err
	}
	b := make([]byte, 256)
	n, err := c.Read(b)
	return string(b[:n]), err
}

func expectSay(t testing.TB, c net.Conn, text, want string) {
	t.Helper()
	if got, err := say(c, text); err != nil || got != want {
		t.Fatalf("said %q, got %q, %v; want %q", text, got, err, want)
	}
}

// refused checks that an error is a refusal with all of the words.
func refused(t testing.TB, err error, code Code, words ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("not refused; want %s", code)
	}
	if CodeOf(err) != code {
		t.Fatalf("refused with %q, want %q: %v", CodeOf(err), code, err)
	}
	for _, w := range words {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("the refusal does not say %q: %v", w, err)
		}
	}
}

// ledger is a Backend as the log is: whole records, replaced when they are unchanged.
type ledger struct {
	clock *clock

	mu     sync.Mutex
	auth   *Authority
	tokens map[string]Record
	nodes  map[string]Role
	names  map[string]string // name -> node
	err    error
	seen   []Candidate
	race   func() // called between the check of a token and its use
}

func newLedger(a *Authority, c *clock) *ledger {
	return &ledger{clock: c, auth: a, tokens: map[string]Record{}, nodes: map[string]Role{}, names: map[string]string{}}
}

func (l *ledger) token(t testing.TB, role Role, life time.Duration) Token {
	t.Helper()
	tok, rec, err := NewToken(role, l.auth.Roots(), l.clock.Now().Add(life))
	if err != nil {
		t.Fatal(err)
	}
	l.tokens[tok.ID()] = rec
	return tok
}

func (l *ledger) Authority() (*Authority, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.auth, l.err
}

func (l *ledger) Admit(_ context.Context, c Candidate) (Admission, error) {
	l.mu.Lock()
	rec, known := l.tokens[c.Token.ID()]
	l.mu.Unlock()
	p := &rec
	if !known {
		p = nil
	}
	if err := p.Check(c.Token, c.Key, l.auth.Roots(), l.clock.Now()); err != nil {
		return Admission{}, fmt.Errorf("admit: %w", err)
	}
	if l.race != nil {
		l.race()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tokens[c.Token.ID()] != rec {
		return Admission{}, Refuse(CodeTokenUsed, "used meanwhile")
	}
	if node := l.names[c.Name]; node != "" && node != c.Node {
		return Admission{}, Refuse(CodeNameTaken, "the name %s is node %s's", c.Name, node)
	}
	if rec.UsedBy != "" && l.nodes[rec.UsedBy] == "" {
		return Admission{}, Refuse(CodeRevoked, "node %s was removed", rec.UsedBy)
	}
	rec.UsedBy, rec.UsedKey, rec.UsedAt = c.Node, c.Key, l.clock.Now()
	l.tokens[c.Token.ID()] = rec
	l.nodes[c.Node], l.names[c.Name] = rec.Role, c.Node
	l.seen = append(l.seen, c)
	return Admission{c.Node, rec.Role, json.RawMessage(`{"gossip":"key"}`)}, nil
}

func (l *ledger) Member(_ context.Context, p Peer) (Role, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	role, ok := l.nodes[p.Node]
	if !ok {
		return "", Refuse(CodeRevoked, "node %s is not of the cluster any more", p.Node)
	}
	return role, nil
}

// register serves the join routes of a port.
func (r *running) register(t testing.TB, b Backend, c *clock) {
	reg := &Registrar{Port: r.Port, Backend: b, Version: "v1", Now: c.Now, Logger: r.log.logger()}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- reg.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("the registrar ended: %v", err)
		}
	})
}
