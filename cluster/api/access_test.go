package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// noon is the wall clock of the servers here.
var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// let puts access into the facts, and gives the token for it.
func (f *fake) let(t testing.TB, name string, role Role, expires time.Time, stacks ...string) AccessToken {
	t.Helper()
	token := NewAccessToken(trust.Fingerprint{1})
	f.apply(t, state.Set(token.ID(), state.Access{Name: name, Hash: token.Hash(), Role: string(role), Stacks: stacks, Made: noon, Expires: expires, By: "root"}))
	return token
}

// blog puts a second stack beside shop, with a task, a volume and an event.
func (f *fake) blog(t testing.TB) {
	t.Helper()
	f.shop(t)
	st, _ := f.View().Stacks.Get("shop")
	st.Value.Name = "blog"
	f.apply(t, state.Set("blog", st.Value),
		state.Set("blog/web", state.Service{Target: "s1"}),
		state.Set("blog/web.1.1", state.Task{ID: "blog/web.1.1", Stack: "blog", Service: "web", Slot: 1, Gen: 1, Node: "n1", Spec: "s1", Desired: state.DesiredRun}),
		state.Set("n1/volume/blog_db", state.Volume{Name: "blog_db", Kind: manifest.MountVolume, Stack: "blog", Node: "n1"}),
		state.Set("n1/volume/shop_db", state.Volume{Name: "shop_db", Kind: manifest.MountVolume, Stack: "shop", Node: "n1"}),
		state.Set(state.EventKey(noon, 0), state.Event{Kind: "accept", Stack: "blog", Reason: state.Reason{Message: "blog is accepted"}}),
		state.Set(state.EventKey(noon, 1), state.Event{Kind: "accept", Stack: "shop", Reason: state.Reason{Message: "shop is accepted"}}),
		state.Set(state.EventKey(noon, 2), state.Event{Kind: "node-join", Reason: state.Reason{Message: "about the blog of all"}}))
}

// answering makes the fake answer to all that there is, and count what it is asked.
func (f *fake) answering() *atomic.Int32 {
	var asked atomic.Int32
	f.operate = func(op Operation) (Result, error) {
		if op.Kind != RecordRefusal.Kind {
			asked.Add(1)
		}
		return Result{}, nil
	}
	f.plan = func(*manifest.Bundle) (Preview, error) { asked.Add(1); return Preview{}, nil }
	f.drift = func(string) ([]TaskDrift, error) { asked.Add(1); return nil, nil }
	f.logs = func(context.Context, LogQuery, func(LogLine) error) error { asked.Add(1); return nil }
	f.exec = func(context.Context, ExecRequest, ExecStreams) (int, error) { asked.Add(1); return 0, nil }
	f.inspect = func(string) (json.RawMessage, error) { asked.Add(1); return json.RawMessage(`{}`), nil }
	f.propose = func(string, state.Command) (state.Result, error) { asked.Add(1); return state.Result{}, nil }
	f.blob = func(string) (io.ReadCloser, error) { asked.Add(1); return nil, errUnset }
	return &asked
}

func (s *Server) at(now time.Time) *Server {
	s.cfg.Now = func() time.Time { return now }
	return s
}

// try asks a route without a body, or one of the wrong form, and gives the answer.
func try(t *testing.T, address, token, pattern string) (status int, said Error) {
	t.Helper()
	method, path, ok := strings.Cut(pattern, " ")
	if !ok {
		method, path = "DELETE", "/v1/anything"
	}
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+address+path, strings.NewReader(`{"kind":1}`))
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := c.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 400 {
		if err := json.NewDecoder(resp.Body).Decode(&said); err != nil {
			t.Errorf("%s: %s is not said in words: %v", pattern, resp.Status, err)
		}
	}
	return resp.StatusCode, said
}

// TestEveryRouteAsksWhoItIs walks the table of routes as strangers, as each role that is too low, and as one that is for some stacks where that is not enough.
// Nobody behind the server is asked anything then.
func TestEveryRouteAsksWhoItIs(t *testing.T) {
	f := newFake()
	f.blog(t)
	asked := f.answering()
	s := NewServer(config(f)).at(noon)
	address := listenAs(t, s, Remote)
	never := time.Time{}
	old := f.let(t, "old", RoleAdmin, noon)
	removed := f.let(t, "removed", RoleAdmin, never)
	f.apply(t, state.Change{Table: "access", Key: removed.ID(), Force: true})
	unknown := NewAccessToken(trust.Fingerprint{})
	alike := NewAccessToken(trust.Fingerprint{}) // of the same id as one in the log
	f.apply(t, state.Set(alike.ID(), state.Access{Name: "alike", Hash: alike.ID() + unknown.Hash()[8:], Role: string(RoleAdmin)}))
	tokens := map[Role]AccessToken{}
	for _, role := range roles[1:4] {
		tokens[role] = f.let(t, string(role), role, never)
	}
	some := f.let(t, "some", RoleOperator, never, "shop")
	index := f.View().Index
	if len(s.routes) < 20 {
		t.Fatalf("there are only %d routes", len(s.routes))
	}
	for _, rt := range s.routes {
		for word, want := range map[string]string{
			"": "access token required", "nonsense": "invalid access token", old.Word(): "expired at 2026-03-01T12:00:00Z", removed.Word(): "unknown access token",
			unknown.Word(): "unknown access token", alike.Word(): "unknown access token", old.Word()[:tokenLength-1] + "z": "checksum mismatch",
		} {
			if status, said := try(t, address, word, rt.pattern); status != http.StatusUnauthorized || !strings.Contains(said.Message, want) {
				t.Errorf("%s with token %.9s: %d %q, want 401 %q", rt.pattern, word, status, said.Message, want)
			}
		}
		for role, token := range tokens {
			if role.may(rt.least) {
				continue
			}
			want := fmt.Sprintf("needs the role %s", rt.least)
			if rt.least == roleNode {
				want = "is reserved for cluster nodes"
			}
			if status, said := try(t, address, token.Word(), rt.pattern); status != http.StatusForbidden || !strings.Contains(said.Message, want) {
				t.Errorf("%s as %s: %d %q, want 403 %q", rt.pattern, role, status, said.Message, want)
			}
		}
		if !rt.scoped && RoleOperator.may(rt.least) {
			if status, said := try(t, address, some.Word(), rt.pattern); status != http.StatusForbidden || !strings.Contains(said.Message, "some is limited to stack shop") {
				t.Errorf("%s for a stack: %d %q", rt.pattern, status, said.Message)
			}
		}
	}
	if n := asked.Load(); n > 0 || f.View().Index != index {
		t.Errorf("somebody who may not was let through: %d times, the index went from %d to %d", n, index, f.View().Index)
	}
	for _, rt := range s.routes { // who may is let in, as far as the request makes sense
		if strings.HasPrefix(rt.pattern, "GET") && rt.least != roleNode && rt.pattern != "GET /v1/changes" {
			if status, _ := try(t, address, tokens[RoleAdmin].Word(), rt.pattern); status == http.StatusUnauthorized || status == http.StatusForbidden {
				t.Errorf("%s as admin: %d", rt.pattern, status)
			}
		}
	}
}

// TestEveryOperationHasItsRole walks the operations in the same way.
func TestEveryOperationHasItsRole(t *testing.T) {
	f := newFake()
	f.blog(t)
	asked := f.answering()
	s := NewServer(config(f))
	whole := Operation{ID: "1", Stack: "shop", Source: "home", Node: "n1", Volume: "n1/volume/shop_db", Token: "x", What: RotateGossip, Labels: map[string]string{"a": "b"},
		SourceSpec: &SourceSpec{Name: "x", URL: "/r.git"}, Secret: &SecretValue{Name: "pw", Value: []byte("v")}, Access: &AccessSpec{Name: "ann", Role: RoleViewer, Hash: strings.Repeat("a", hashLength)}}
	for _, kind := range OperationKinds() {
		o, _ := kind.definition()
		op := whole
		op.Kind = o.kind
		if o.kind == OpSync || o.kind == OpApprove {
			op.Source = ""
		}
		if o.kind == OpJobRun || o.kind == OpRun {
			op.Service = "web"
		}
		if o.kind == OpExec || o.kind == OpRunEnd {
			op.Service, op.Task = "web", "shop/web.1.1"
		}
		ask := func(role Role, stacks ...string) error {
			one := op
			_, err := s.operate(withCaller(t.Context(), Caller{Name: "ann", Role: role, Stacks: stacks, access: "x"}), &one)
			return err
		}
		for _, role := range roles[1:4] {
			if err := ask(role); (err == nil || KindOf(err) != Denied) != role.may(o.least) {
				t.Errorf("%s as %s: %v", o.kind, role, err)
			}
			before := asked.Load()
			if err := ask(role, "blog"); KindOf(err) != Denied || asked.Load() != before {
				t.Errorf("%s as %s of another stack: %v", o.kind, role, err)
			}
			if err := ask(role, "blog", "shop"); (err == nil || KindOf(err) != Denied) != (o.scoped && role.may(o.least)) {
				t.Errorf("%s as %s of the stack: %v", o.kind, role, err)
			}
		}
	}
}

// TestScopes: who is for one stack sees that one, and nothing of the other but what it asked for itself.
func TestScopes(t *testing.T) {
	f := newFake()
	f.blog(t)
	f.answering()
	f.drift = func(string) ([]TaskDrift, error) {
		return []TaskDrift{{Task: "shop/web.1.1", Stack: "shop"}, {Task: "blog/web.1.1", Stack: "blog"}}, nil
	}
	f.logs = func(_ context.Context, q LogQuery, _ func(LogLine) error) error {
		return NotFoundf("task", q.Task, []string{"blog/web.1.1"})
	}
	f.plan = func(*manifest.Bundle) (Preview, error) {
		return Preview{Steps: []plan.Step{{Stack: "shop"}, {Stack: "blog", Task: "blog/x"}}, Problems: []manifest.Problem{{Stack: "blog", Message: "blog"}, {Message: "of all"}},
			Findings: []manifest.Problem{{Stack: "blog"}}, Hardening: []Hardening{{Stack: "blog"}}, Data: []DataNote{{Stack: "blog"}}}, nil
	}
	token := f.let(t, "ci", RoleOperator, time.Time{}, "shop")
	s := NewServer(config(f)).at(noon)
	c := clientOf(t, listenAs(t, s, Remote))
	c.token = token.Word()
	ctx := t.Context()
	for name, ask := range map[string]func() (any, error){
		"status":  func() (any, error) { return c.Status(ctx, "") },
		"one":     func() (any, error) { return c.Status(ctx, "shop") },
		"history": func() (any, error) { return c.History(ctx, "shop") },
		"volumes": func() (any, error) { return c.Volumes(ctx) },
		"events":  func() (any, error) { return c.Events(ctx, EventQuery{Tail: -1}) },
		"drift":   func() (any, error) { return c.Drift(ctx, "") },
		"usage":   func() (any, error) { return c.Usage(ctx, "") },
		"plan":    func() (any, error) { return c.PlanBundle(ctx, &manifest.Bundle{Source: "home"}) },
		"wait": func() (any, error) {
			return c.WatchProgress(ctx, "home", "", 1, func(Progress) error { return nil })
		},
	} {
		v, err := ask()
		b, _ := json.Marshal(v)
		if err != nil || !strings.Contains(string(b), "shop") || strings.Contains(string(b), "blog") {
			t.Errorf("%s: %s, %v", name, b, err)
		}
	}
	quiet := ClientStreams{Stdout: io.Discard, Stderr: io.Discard}
	// What is not theirs is refused in the same words whether it is there or not, and what is theirs and not there names nothing else.
	for _, other := range []string{"blog", "bolg"} {
		for name, ask := range map[string]func() error{
			"status":  func() error { _, err := c.Status(ctx, other); return err },
			"history": func() error { _, err := c.History(ctx, other); return err },
			"events":  func() error { _, err := c.Events(ctx, EventQuery{Stack: other}); return err },
			"drift":   func() error { _, err := c.Drift(ctx, other); return err },
			"usage":   func() error { _, err := c.Usage(ctx, other); return err },
			"inspect": func() error { _, err := c.Inspect(ctx, other+"/web.1.1"); return err },
			"logs":    func() error { return c.Logs(ctx, LogQuery{Stack: other}, nil) },
			"task":    func() error { return c.Logs(ctx, LogQuery{Stack: "shop", Task: other + "/web.1.1"}, nil) },
			"wait":    func() error { _, err := c.WatchProgress(ctx, "home", other, 1, nil); return err },
			"exec": func() error {
				_, err := c.Exec(ctx, ExecRequest{Task: other + "/web.1.1", Command: []string{"id"}}, quiet)
				return err
			},
			"suspend":  func() error { _, err := c.Operate(ctx, Operation{Kind: OpSuspend, ID: "1", Stack: other}); return err },
			"sync":     func() error { _, err := c.Operate(ctx, Operation{Kind: OpSync, ID: "1", Stack: other}); return err },
			"sync all": func() error { _, err := c.Operate(ctx, Operation{Kind: OpSync, ID: "1"}); return err },
			"source":   func() error { _, err := c.Operate(ctx, Operation{Kind: OpSync, ID: "1", Source: "home"}); return err },
		} {
			if err := ask(); KindOf(err) != Denied || !strings.Contains(err.Error(), "ci is limited to stack shop") {
				t.Errorf("%s of %s: %v", name, other, err)
			}
		}
	}
	forced := Operation{Kind: OpRollback, ID: "1", Stack: "shop", Force: true}
	if _, err := c.Operate(ctx, forced); KindOf(err) != Denied {
		t.Errorf("a caller that cannot approve forces a rollback: %v", err)
	}
	for name, err := range map[string]error{
		"inspect": func() error { _, err := c.Inspect(ctx, "shop/gone.1.1"); return err }(),
		"logs":    c.Logs(ctx, LogQuery{Stack: "shop", Service: "gone"}, nil),
		"task":    c.Logs(ctx, LogQuery{Task: "shop/gone.1.1"}, nil),
		"path":    c.Logs(ctx, LogQuery{Task: "shop/../other/web.1.1"}, nil),
		"plan":    func() error { _, err := c.PlanRevision(ctx, "elsewhere", ""); return err }(),
		"restart": func() error {
			_, err := c.Operate(ctx, Operation{Kind: OpRestart, ID: "1", Stack: "shop", Service: "gone"})
			return err
		}(),
	} {
		refused, _ := errors.AsType[*Error](err)
		if refused == nil || refused.Kind != NotFound || strings.Contains(fmt.Sprint(refused.Message, refused.Names), "blog") {
			t.Errorf("%s: %+v", name, refused)
		}
	}
}

// TestWhoseStacksAreNotThere: a caller none of whose stacks is there hears neither of the others nor that there are none.
func TestWhoseStacksAreNotThere(t *testing.T) {
	f := newFake()
	f.blog(t)
	f.operate = func(op Operation) (Result, error) {
		return Result{}, NotFoundf("stack", op.Stack, []string{"blog", "shop"})
	}
	c := clientOf(t, listenAs(t, NewServer(config(f)).at(noon), Remote))
	c.token = f.let(t, "ci", RoleOperator, time.Time{}, "wiki").Word()
	ctx := t.Context()
	for name, err := range map[string]error{
		"status":  func() error { _, err := c.Status(ctx, "wiki"); return err }(),
		"sync":    func() error { _, err := c.Operate(ctx, Operation{Kind: OpSync, ID: "1", Stack: "wiki"}); return err }(),
		"suspend": func() error { _, err := c.Operate(ctx, Operation{Kind: OpSuspend, ID: "2", Stack: "wiki"}); return err }(),
		"inspect": func() error { _, err := c.Inspect(ctx, "wiki/web.1.1"); return err }(),
	} {
		refused, _ := errors.AsType[*Error](err)
		if refused == nil || refused.Kind != NotFound || len(refused.Names) > 0 || !strings.HasSuffix(refused.Message, " within the scope of this access token") {
			t.Errorf("%s: %+v", name, refused)
		}
	}
}

// TestFeedsEndWithTheAccess: who is not let in any more does not go on with what it has open, and hears why.
func TestFeedsEndWithTheAccess(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(f *fake, s *Server, clock *atomic.Int64, id string){
		"removed": func(f *fake, _ *Server, _ *atomic.Int64, id string) {
			f.apply(t, state.Change{Table: "access", Key: id, Force: true})
		},
		"expired": func(_ *fake, _ *Server, clock *atomic.Int64, _ string) { clock.Store(noon.Add(2 * time.Hour).Unix()) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFake()
			f.shop(t)
			f.answering()
			begun := make(chan struct{}, 3)
			f.logs = func(ctx context.Context, _ LogQuery, _ func(LogLine) error) error {
				begun <- struct{}{}
				<-ctx.Done()
				return ctx.Err()
			}
			f.exec = func(ctx context.Context, _ ExecRequest, _ ExecStreams) (int, error) {
				begun <- struct{}{}
				<-ctx.Done()
				return 0, ctx.Err()
			}
			token := f.let(t, "ci", RoleOperator, noon.Add(time.Hour))
			s := NewServer(config(f))
			var clock atomic.Int64
			clock.Store(noon.Unix())
			s.cfg.Now = func() time.Time { return time.Unix(clock.Load(), 0).UTC() }
			c := clientOf(t, listenAs(t, s, Remote))
			c.token = token.Word()
			ended := make(chan error, 3)
			go func() {
				ended <- c.WatchChanges(context.Background(), func(Change) error { begun <- struct{}{}; return nil })
			}()
			go func() { ended <- c.Logs(context.Background(), LogQuery{Stack: "shop", Follow: true}, nil) }()
			go func() {
				_, err := c.Exec(context.Background(), ExecRequest{Task: "shop/web.1.1", Command: []string{"sh"}}, ClientStreams{Stdout: io.Discard, Stderr: io.Discard})
				ended <- err
			}()
			for range 3 {
				<-begun
			}
			end(f, s, &clock, token.ID())
			for range 3 {
				if err := <-ended; err == nil || !strings.Contains(err.Error(), "access token "+token.ID()) {
					t.Errorf("it ended with %v", err)
				}
			}
			if _, err := c.Status(t.Context(), ""); KindOf(err) != Stranger {
				t.Errorf("afterwards: %v", err)
			}
		})
	}
}

// TestAccessOverThePort: the whole way, TLS and all. The token pins the root, so that no file is needed.
func TestAccessOverThePort(t *testing.T) {
	f := newFake()
	f.shop(t)
	authority, err := trust.NewAuthority("c-1", noon.Add(-time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	id, err := authority.Enroll("n-1", trust.RoleServer, noon)
	if err != nil {
		t.Fatal(err)
	}
	f.apply(t, state.Set("cluster", state.Cluster{ID: "c-1", Roots: string(authority.Roots().PEM())}))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	now := func() time.Time { return noon }
	port, err := trust.NewPort(trust.Options{Listener: l, Identity: id, Now: now}, trust.Route{Proto: Proto}, trust.Route{Proto: "gitopsd-node/1", From: []trust.Role{trust.RoleServer}})
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(config(f)).at(noon)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 3)
	go func() { ended <- port.Run(ctx) }()
	go func() { ended <- s.Serve(ctx, port.Listener(Proto), Remote) }()
	go func() { ended <- s.Serve(ctx, port.Listener("gitopsd-node/1"), Remote) }()
	defer func() {
		cancel()
		for range 3 {
			if err := <-ended; err != nil {
				t.Errorf("it ended with %v", err)
			}
		}
	}()
	token := NewAccessToken(authority.Roots().Newest())
	f.apply(t, state.Set(token.ID(), state.Access{Name: "ci", Hash: token.Hash(), Role: string(RoleViewer)}))
	other, err := trust.NewAuthority("c-1", noon.Add(-time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	stranger := NewAccessToken(authority.Roots().Newest())
	elsewhere := "127.0.0.1:1" // nobody listens there
	for name, c := range map[string]struct {
		options RemoteOptions
		want    string // of the error
	}{
		"pinned by the token": {RemoteOptions{Token: token}, ""},
		"the second address":  {RemoteOptions{Token: token, Addresses: []string{elsewhere, l.Addr().String()}}, ""},
		"with roots":          {RemoteOptions{Token: token, Roots: authority.Roots()}, ""},
		"another root pinned": {RemoteOptions{Token: AccessToken{other.Roots().Newest(), token.secret}}, "not belong to the token's cluster"},
		"with other roots":    {RemoteOptions{Token: token, Roots: other.Roots()}, "cannot connect to gitopsd on 127.0.0.1:"},
		"a wrong clock":       {RemoteOptions{Token: token, Now: func() time.Time { return noon.AddDate(1, 0, 0) }}, "expired"},
		"an unknown token":    {RemoteOptions{Token: stranger}, "unknown access token"},
		"nobody there":        {RemoteOptions{Token: token, Addresses: []string{elsewhere}}, "cannot connect to gitopsd on " + elsewhere},
	} {
		if c.options.Addresses == nil {
			c.options.Addresses = []string{l.Addr().String()}
		}
		if c.options.Now == nil {
			c.options.Now = now
		}
		client := NewRemoteClient(c.options)
		v, err := client.Version(t.Context())
		if c.want == "" && (err != nil || v.Root != token.Root.String()) || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %+v, %v; want %q", name, v, err, c.want)
		}
		client.Close()
	}
	// A node is known by its certificate.
	f.propose = func(from string, _ state.Command) (state.Result, error) {
		return state.Result{Index: uint64(len(from))}, nil
	}
	node := NewClientTo("n-1", func(ctx context.Context) (net.Conn, error) {
		return port.Dial(ctx, "gitopsd-node/1", l.Addr().String(), "n-1")
	})
	defer node.Close()
	if res, err := node.Propose(t.Context(), state.Command{}); err != nil || res.Index != 3 {
		t.Errorf("a node proposes: %+v, %v", res, err)
	}
}

// behind is a backend that knows how old its view is.
type behind struct {
	*fake
	age        time.Duration
	consistent error
}

func (b behind) Age() time.Duration               { return b.age }
func (b behind) Consistent(context.Context) error { return b.consistent }
func (b behind) Voters() (string, []string)       { return "n1", []string{"n1"} }
func (b behind) Silent() []string                 { return nil }

func TestReadsTellTheirAge(t *testing.T) {
	f := newFake()
	f.shop(t)
	cfg := config(f)
	cfg.Backend = behind{f, 1234 * time.Millisecond, NoQuorumf("no node leads")}
	c := as(t, NewServer(cfg), n2)
	if _, err := c.Status(t.Context(), ""); err != nil || c.Age() != 1234*time.Millisecond {
		t.Errorf("age %s, %v", c.Age(), err)
	}
	c.AskLeader()
	if _, err := c.Status(t.Context(), "shop"); KindOf(err) != NoQuorum {
		t.Errorf("nobody can confirm it: %v", err)
	}
	if _, err := c.Nodes(t.Context()); KindOf(err) != NoQuorum {
		t.Errorf("a read without parameters: %v", err)
	}
	exact := as(t, NewServer(config(f)), n2)
	exact.AskLeader()
	if _, err := exact.Status(t.Context(), "shop"); err != nil || exact.Age() != 0 {
		t.Errorf("where the view is all that there is: %v", err)
	}
}

// TestSlowReaderIsGivenUp: who does not take an answer does not hold it in memory for ever.
func TestSlowReaderIsGivenUp(t *testing.T) {
	t.Parallel()
	f := newFake()
	f.shop(t)
	f.inspect = func(string) (json.RawMessage, error) {
		return json.RawMessage(`{"x":"` + strings.Repeat("x", 32<<20) + `"}`), nil
	}
	s := NewServer(config(f))
	s.writeTimeout = 50 * time.Millisecond
	address := listenAs(t, s, func(net.Conn) Caller { return n2 })
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET /v1/inspect?task=shop/web.1.1 HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	// Nothing is read until the server has counted the request as ended, for which it must give the client up.
	wait.Until(t, 30*time.Second, "the server to give up on the reader", func() bool {
		w := httptest.NewRecorder()
		s.Metrics().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		return strings.Contains(w.Body.String(), `gitopsd_api_requests_total{code="200",route="GET /v1/inspect"} 1`)
	})
}

// TestLogsWaitForTheirReader: who reads logs page by page has all the time that they like, until they go.
func TestLogsWaitForTheirReader(t *testing.T) {
	f := newFake()
	f.shop(t)
	given := make(chan error, 1)
	f.logs = func(_ context.Context, _ LogQuery, line func(LogLine) error) error {
		for {
			if err := line(LogLine{Task: "shop/web.1.1", Text: make([]byte, 32<<10)}); err != nil {
				given <- err
				return err
			}
		}
	}
	s := NewServer(config(f))
	s.writeTimeout = 50 * time.Millisecond
	conn, err := net.Dial("tcp", listenAs(t, s, func(net.Conn) Caller { return n2 }))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET /v1/logs?query=%7B%22stack%22:%22shop%22%7D HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-given:
		t.Errorf("it ended with %v", err)
	case <-time.After(10 * s.writeTimeout): // that it passes is what is tested
		_ = conn.Close()
		if err := <-given; err == nil {
			t.Error("nobody reads, and it goes on")
		}
	}
}

// TestConnectionIsGoodAfterAFeed: the time that one answer had is not that of the next on the same connection.
func TestConnectionIsGoodAfterAFeed(t *testing.T) {
	f := newFake()
	f.shop(t)
	s := NewServer(config(f))
	s.writeTimeout = 250 * time.Millisecond
	c := as(t, s, n2)
	if _, err := c.WatchProgress(t.Context(), "", "shop", 1, func(Progress) error { return nil }); err != nil {
		t.Fatal(err)
	}
	<-time.After(2 * s.writeTimeout) // that it passes is what is tested
	if _, err := c.Status(t.Context(), ""); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}

func TestChangeAccess(t *testing.T) {
	f := newFake()
	token := NewAccessToken(trust.Fingerprint{1})
	create := Operation{Kind: OpAccessCreate, ID: "1", Actor: "ann", Access: &AccessSpec{Name: "ci", Role: RoleOperator, Stacks: []string{"shop", "blog"},
		TTL: manifest.Duration(time.Hour), Hash: token.Hash()}}
	item, said, err := ChangeAccess(f.View(), create, noon)
	if err != nil || said != "ci ("+token.ID()+") may use the API as operator of stacks blog, shop until 2026-03-01T13:00:00Z" {
		t.Fatalf("%q, %v", said, err)
	}
	f.apply(t, item...)
	e, _ := f.View().Access.Get(token.ID())
	if a := e.Value; a.By != "ann" || a.Role != "operator" || !slices.Equal(a.Stacks, []string{"blog", "shop"}) || !a.Made.Equal(noon) {
		t.Errorf("%+v", a)
	}
	if _, _, err := ChangeAccess(f.View(), create, noon); err != nil {
		t.Errorf("the same again: %v", err)
	}
	second := *create.Access
	second.Hash = NewAccessToken(trust.Fingerprint{1}).Hash()
	create.Access = &second
	if _, _, err := ChangeAccess(f.View(), create, noon); KindOf(err) != Conflict {
		t.Errorf("the name is taken: %v", err)
	}
	if _, _, err := ChangeAccess(f.View(), Operation{Kind: OpAccessRemove, Token: "ic"}, noon); KindOf(err) != NotFound || !strings.Contains(err.Error(), "ci") {
		t.Errorf("one that is not there: %v", err)
	}
	for _, ref := range []string{"ci", token.ID()} {
		item, said, err := ChangeAccess(f.View(), Operation{Kind: OpAccessRemove, Token: ref}, noon)
		if err != nil || len(item) != 1 || len(item[0].Object) > 0 || said != "revoked the access token of ci ("+token.ID()+")" {
			t.Errorf("%s: %q, %v", ref, said, err)
		}
	}
}

func TestAccessIsChecked(t *testing.T) {
	hash := NewAccessToken(trust.Fingerprint{}).Hash()
	for _, bad := range []struct {
		spec AccessSpec
		want string
	}{
		{AccessSpec{Name: "node/n1", Role: RoleViewer, Hash: hash}, "invalid access token name"},
		{AccessSpec{Name: "leader", Role: RoleViewer, Hash: hash}, "invalid access token name"},
		{AccessSpec{Name: "ci", Role: "node", Hash: hash}, `unknown role "node"`},
		{AccessSpec{Name: "ci", Hash: hash}, `unknown role ""`},
		{AccessSpec{Name: "ci", Role: RoleAdmin, Stacks: []string{"shop"}, Hash: hash}, "cannot be limited to stacks"},
		{AccessSpec{Name: "ci", Role: RoleViewer, Stacks: make([]string, 101), Hash: hash}, "at most 100"},
		{AccessSpec{Name: "ci", Role: RoleViewer, Stacks: []string{""}, Hash: hash}, `invalid stack name ""`},
		{AccessSpec{Name: "ci", Role: RoleViewer, TTL: 1, Hash: hash}, "too short"},
		{AccessSpec{Name: "ci", Role: RoleViewer, TTL: -1, Hash: hash}, "too short"},
		{AccessSpec{Name: "ci", Role: RoleViewer, Hash: "short"}, "invalid access token hash"},
		{AccessSpec{Name: "ci", Role: RoleViewer, Hash: strings.Repeat("A", hashLength)}, "invalid access token hash"},
	} {
		err := Operation{Kind: OpAccessCreate, ID: "1", Access: &bad.spec}.Check()
		if err == nil || !strings.Contains(err.Error(), bad.want) {
			t.Errorf("%+v: got %v, want %q", bad.spec, err, bad.want)
		}
	}
}

// TestTokensComeBack: what was printed is read as it was, and no other word is.
func TestTokensComeBack(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		token := NewAccessToken(trust.Fingerprint(rapid.SliceOfN(rapid.Byte(), 32, 32).Draw(t, "root")))
		word := token.Word()
		if got, err := ParseAccessToken(" " + word + "\n"); err != nil || got != token || got.Hash() != token.Hash() {
			t.Fatalf("%v, %v", got, err)
		}
		b := []byte(word)
		at := rapid.IntRange(0, len(b)-1).Draw(t, "at")
		b[at] = rapid.SampledFrom([]byte("aZ7-!\n")).Draw(t, "letter")
		if got, err := ParseAccessToken(string(b)); err == nil && got != token {
			t.Fatalf("%q passes for %q", b, word)
		}
		if shown := fmt.Sprintf("%v %+v %#v %s", token, token, token, Word(word)); strings.Contains(shown, strings.Split(word, "-")[2]) {
			t.Fatalf("%q shows the secret", shown)
		}
	})
}

func FuzzParseAccessToken(f *testing.F) {
	f.Add(NewAccessToken(trust.Fingerprint{1}).Word())
	f.Add("gitopsa1-----")
	f.Fuzz(func(t *testing.T, word string) {
		token, err := ParseAccessToken(word)
		if err == nil && token.Word() != strings.TrimSpace(word) {
			t.Fatalf("%q is read as %q", word, token.Word())
		}
		if err != nil && len(word) > 20 && strings.Contains(err.Error(), word) {
			t.Fatalf("%v quotes the token", err)
		}
	})
}
