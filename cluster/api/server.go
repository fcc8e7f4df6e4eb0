package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// Limits of requests.
const (
	maxBody       = 1 << 20  // bytes
	maxBundle     = 64 << 20 // bytes of a rendered directory: about 1,000 stacks of 5 services take 8 MiB
	readTimeout   = 30 * time.Second
	writeTimeout  = 30 * time.Second // for a response or one stream value; a client that does not read is disconnected
	shutdownGrace = 3 * time.Second
)

// Config says what a server serves, and where.
type Config struct {
	Socket  string // path of the Unix socket; its directory is created
	Version string
	Node    string
	Backend Backend // also implements Fresh if its View can be stale
	Live    Live
	Planner Planner
	Peers   Peers // nil disables the routes for other nodes
	// Rendered counts the stacks that were rendered since the daemon started. nil omits the metric.
	Rendered func() int
	Now      func() time.Time // wall clock, for the expiry of access tokens; nil = time.Now
	Log      *slog.Logger     // nil = nothing is logged
	// Routes are served in addition to the built-in routes.
	Routes []Route
}

// Server serves the API on a Unix socket of mode 0600, and on further listeners.
type Server struct {
	cfg     Config
	mux     *http.ServeMux
	routes  []route
	metrics *metrics

	refusals refusalCounts

	readTimeout  time.Duration // for a body
	writeTimeout time.Duration
}

// NewServer creates a server. It listens only in Run and Serve. It panics if one of Config.Routes is invalid or
// conflicts with another route.
func NewServer(c Config) *Server {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	s := &Server{cfg: c, mux: http.NewServeMux(), metrics: newMetrics(c), readTimeout: readTimeout, writeTimeout: writeTimeout}
	s.routes = s.table()
	for _, rt := range s.routes {
		s.handle(rt)
	}
	return s
}

func (s *Server) unknown(_ http.ResponseWriter, r *http.Request) error {
	return newError(NotFound, fmt.Sprintf("gitopsd %s has no route %s %s: check that gitopsctl has the same version, or upgrade the agents",
		s.cfg.Version, r.Method, clip.Marked(r.URL.Path, 100)))
}

// Metrics returns the Prometheus handler, for a daemon that also serves it on a separate address.
func (s *Server) Metrics() http.Handler { return s.metrics }

// Run serves on the socket until ctx ends. It then closes streams and sessions, and returns when all have ended. It
// fails if another daemon uses the socket, and replaces a stale one.
func (s *Server) Run(ctx context.Context) error {
	l, unlock, err := listen(ctx, s.cfg.Socket)
	if err != nil {
		return fmt.Errorf("listen on %s: %w", s.cfg.Socket, err)
	}
	defer unlock()
	mux := http.NewServeMux()
	mux.Handle("/", s.mux)
	mux.HandleFunc("GET /debug/pprof/{name}", func(w http.ResponseWriter, r *http.Request) {
		if err := serveProfile(w, r); err != nil {
			s.fail(&recorder{ResponseWriter: w, writeTimeout: s.writeTimeout}, r, err)
		}
	})
	return s.serve(ctx, l, s.local, mux)
}

// Connection limits for listeners whose callers send a token with each request. Any client can open such connections,
// and each uses a file descriptor. The limit per address keeps one client from locking out the others.
const (
	maxAnonymousConns           = 512
	maxAnonymousConnsPerAddress = 128
)

// Serve serves on a further listener until ctx ends. It then closes the listener, streams and sessions, and returns
// when all have ended. who identifies the caller of a connection, as [Remote] does. A caller without a role must send
// an access token with each request.
func (s *Server) Serve(ctx context.Context, l net.Listener, who func(net.Conn) Caller) error {
	return s.serve(ctx, l, who, s.mux)
}

// ServeMetrics serves GET /metrics, and no other route, over plain HTTP without authentication.
// It closes the listener and returns when ctx ends.
func (s *Server) ServeMetrics(ctx context.Context, l net.Listener) error {
	return s.ServeMonitoring(ctx, l, Monitoring{})
}

func (s *Server) serve(ctx context.Context, l net.Listener, who func(net.Conn) Caller, mux *http.ServeMux) error {
	// Streams and sessions are unbounded, so they end with ctx. Other requests get a grace period.
	closing, stop := context.WithCancel(ctx)
	defer stop()
	now := &serving{closing: closing}
	base, cancel := context.WithCancel(context.WithValue(context.WithoutCancel(ctx), servingKey{}, now))
	defer cancel()
	srv := &http.Server{
		Handler:           mux,
		ReadHeaderTimeout: 5 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    64 << 10,
		ErrorLog:          slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelWarn),
		BaseContext:       func(net.Listener) context.Context { return base },
	}
	anonymous := trust.NewCrowd(maxAnonymousConns, maxAnonymousConnsPerAddress)
	srv.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		caller := who(c)
		if caller.Role == "" && anonymous.Enter(c) != nil {
			_ = c.Close()
		}
		return withCaller(ctx, caller)
	}
	srv.ConnState = func(c net.Conn, state http.ConnState) {
		if (state == http.StateClosed || state == http.StateHijacked) && who(c).Role == "" {
			anonymous.Leave(c)
		}
	}
	served := make(chan error, 1)
	go func() { served <- srv.Serve(l) }()
	var err error
	select {
	case err = <-served: // the listener failed, or its owner closed it when ctx ended
	case <-ctx.Done():
	}
	stop()
	grace, done := context.WithTimeout(context.WithoutCancel(ctx), shutdownGrace)
	defer done()
	if srv.Shutdown(grace) != nil {
		_ = srv.Close() // disconnects the remaining requests
	}
	if err == nil {
		err = <-served
	}
	if ctx.Err() != nil && (errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed)) {
		err = nil
	}
	if err != nil {
		err = fmt.Errorf("serve %s: %w", l.Addr(), err)
	}
	cancel()
	now.sessions.Wait()
	return err
}

// serving is what the requests of one listener share.
type serving struct {
	closing  context.Context // ends when shutdown starts
	sessions sync.WaitGroup  // exec sessions: their connections are no longer the HTTP server's
}

type servingKey struct{}

func servingOf(r *http.Request) *serving {
	now, _ := r.Context().Value(servingKey{}).(*serving)
	return now
}

// untilClosing returns the context of a stream or session. It ends with the request, when shutdown starts, or when the
// caller's access token becomes invalid. In the last case, its cause is an *Error.
func (s *Server) untilClosing(r *http.Request) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(r.Context())
	stop := context.AfterFunc(servingOf(r).closing, func() { cancel(nil) })
	var watch sync.WaitGroup
	if id := CallerOf(ctx).access; id != "" {
		watch.Go(func() {
			if err := s.watchToken(ctx, id); err != nil {
				cancel(err)
			}
		})
	}
	return ctx, func() {
		stop()
		cancel(nil)
		watch.Wait()
	}
}

// handle registers a route. Unauthorized callers are rejected before the request body is read.
func (s *Server) handle(rt route) {
	s.mux.HandleFunc(rt.pattern, func(w http.ResponseWriter, r *http.Request) {
		rec := &recorder{ResponseWriter: w, code: http.StatusOK, writeTimeout: s.writeTimeout}
		if err := s.answer(rt, rec, r); err != nil {
			s.fail(rec, r, err)
		}
		s.metrics.requests.WithLabelValues(rt.pattern, strconv.Itoa(rec.code)).Inc()
	})
}

func (s *Server) answer(rt route, w *recorder, r *http.Request) (err error) {
	caller := CallerOf(r.Context())
	defer func() { s.auditRefusal(r.Context(), r, caller, err) }()
	if caller.Role == "" {
		if caller, err = s.identify(r); err != nil {
			w.Header().Set("Connection", "close") // unauthenticated clients may not keep connections
			w.Header().Set("WWW-Authenticate", "Bearer")
			return err
		}
		r = r.WithContext(withCaller(r.Context(), caller))
	}
	w.names = s.namesFor(caller)
	if err := caller.authorize(rt.pattern, rt.least, rt.scoped); err != nil {
		return err
	}
	if a, ok := s.cfg.Backend.(NodeAuthorizer); ok && caller.Node != "" {
		if err := a.AuthorizeNode(caller.Node, rt.pattern); err != nil {
			return err
		}
	}
	if err := s.setAgeHeaders(w, r); err != nil {
		return err
	}
	return rt.handle(w, r)
}

// Headers that describe the staleness of a response: a lower bound of its view's index, and the Backend's Age in
// milliseconds.
const (
	headerIndex = "Gitopsd-Index"
	headerAge   = "Gitopsd-Age"
)

// setAgeHeaders sets the staleness headers. With consistent=1, it first waits until the view is at least as new as the
// request.
func (s *Server) setAgeHeaders(w http.ResponseWriter, r *http.Request) error {
	if fresh, ok := s.cfg.Backend.(Fresh); ok {
		if r.URL.Query().Get("consistent") != "" {
			if err := fresh.Consistent(r.Context()); err != nil {
				return err
			}
		}
		w.Header().Set(headerAge, strconv.FormatInt(fresh.Age().Milliseconds(), 10))
	}
	w.Header().Set(headerIndex, strconv.FormatUint(s.cfg.Backend.View().Index, 10))
	return nil
}

// get responds with the result of h.
func get(h func(*http.Request) (any, error)) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		v, err := h(r)
		if err != nil {
			return err
		}
		return reply(w, v)
	}
}

// post decodes the body and responds with the result of h.
func post[T any](s *Server, limit int64, h func(context.Context, *T) (any, error)) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		var req T
		if err := s.read(w, r, limit, &req); err != nil {
			return err
		}
		v, err := h(r.Context(), &req)
		if err != nil {
			return err
		}
		return reply(w, v)
	}
}

// read decodes a request body within the read timeout. It then clears the deadline, which would otherwise cancel a
// request that is still being processed.
func (s *Server) read(w http.ResponseWriter, r *http.Request, limit int64, into any) error {
	rc := http.NewResponseController(w)
	if err := rc.SetReadDeadline(time.Now().Add(s.readTimeout)); err != nil {
		return err
	}
	if err := decode(r.Body, limit, into); err != nil {
		return err
	}
	return rc.SetReadDeadline(time.Time{})
}

func reply(w http.ResponseWriter, v any) error {
	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(forCaller(w, v))
}

// fail responds with an error, unless the response has started.
func (s *Server) fail(w *recorder, r *http.Request, err error) {
	e, isRefusal := AsError(err)
	var tooLarge *http.MaxBytesError
	switch {
	case isRefusal:
	case errors.As(err, &tooLarge):
		e = newError(TooLarge, fmt.Sprintf("the request is larger than %d bytes", tooLarge.Limit))
	default:
		e = newError(Internal, err.Error())
	}
	if e.Kind == Internal && r.Context().Err() == nil {
		s.cfg.Log.Warn("request failed", "method", r.Method, "path", r.URL.Path, "error", err)
	}
	if w.began {
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(int(e.Kind))
	_ = json.NewEncoder(w).Encode(forCaller(w, e)) // it fails only if the client is gone
}

// recorder records the status, and whether the response has started. The write deadline starts at that point; streams
// extend it.
type recorder struct {
	http.ResponseWriter
	code         int
	began        bool
	writeTimeout time.Duration
	names        lazyNames // nil if the caller may learn all names
}

func (r *recorder) begin(code int) {
	if !r.began {
		r.code, r.began = code, true
		_ = http.NewResponseController(r.ResponseWriter).SetWriteDeadline(time.Now().Add(r.writeTimeout)) // a write reports a closed connection
	}
}

func (r *recorder) WriteHeader(code int) {
	r.begin(code)
	r.ResponseWriter.WriteHeader(code)
}

func (r *recorder) Write(p []byte) (int, error) {
	r.begin(http.StatusOK)
	return r.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController reach the connection.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// decode reads a request body strictly: an unknown field is an error.
func decode(body io.ReadCloser, limit int64, into any) error {
	d := json.NewDecoder(http.MaxBytesReader(nil, body, limit))
	d.DisallowUnknownFields()
	err := d.Decode(into)
	if err == nil && d.More() {
		err = errors.New("unexpected data after the JSON value")
	}
	var tooLarge *http.MaxBytesError
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return Invalidf("the request did not arrive in time")
	case err == nil, errors.As(err, &tooLarge):
		return err
	case errors.Is(err, io.EOF):
		return Invalidf("the request is empty")
	}
	var typ *json.UnmarshalTypeError
	if errors.As(err, &typ) { // its own text would quote the value
		return Invalidf("read the request: field %s cannot be a %s", typ.Field, typ.Value)
	}
	return Invalidf("read the request: %s", clip.Marked(err.Error(), 300))
}

func (s *Server) version(r *http.Request) (any, error) {
	v := s.cfg.Backend.View()
	out := Version{Version: s.cfg.Version, Node: s.cfg.Node, Format: v.Format, Index: v.Index, At: status.CalendarOf(v).Wall(v.At)}
	if r.FormValue("hash") != "false" {
		out.Hash = v.Hash()
	}
	if c, ok := v.Clusters.Get("cluster"); ok {
		out.Cluster = c.Value.Name
		if roots, err := trust.ParseRoots([]byte(c.Value.Roots)); err == nil {
			out.Root = roots.Newest().String()
		}
	}
	if n, ok := v.Nodes.Get(s.cfg.Node); ok {
		out.Address = n.Value.Port
	}
	return out, nil
}

func (s *Server) operate(ctx context.Context, op *Operation) (any, error) {
	res, err := s.authorizeAndOperate(ctx, op)
	if err != nil {
		return nil, refusedOperation{err, op}
	}
	return res, nil
}

func (s *Server) authorizeAndOperate(ctx context.Context, op *Operation) (any, error) {
	if err := op.Check(); err != nil {
		return nil, err
	}
	v, c := s.cfg.Backend.View(), CallerOf(ctx)
	if err := op.authorize(c); err != nil {
		return nil, err
	}
	if op.Stack != "" && !op.Kind.Has(precedesTarget) {
		e, ok := v.Stacks.Get(op.Stack)
		if !ok && op.Kind != OpSync { // the sync may add it
			return nil, c.noStack(v, op.Stack)
		}
		isCommand := op.Kind.Has(runsCommand)
		if host := converge.FindHost(v, op.Stack, op.Service); host != nil && !isCommand {
			if op.Kind != OpRestart { // other operations on a joined service apply to its whole task
				op.Service = host.Name
			}
		} else if op.Service != "" && !isCommand {
			if _, ok := v.Services.Get(op.Stack + "/" + op.Service); !ok {
				return nil, c.noService(v, op.Stack+"/"+op.Service)
			}
		}
		if ok && op.Kind == OpSync {
			op.Source, op.Stack = e.Value.Source, ""
		}
	}
	if op.Source != "" {
		if _, ok := v.Sources.Get(op.Source); !ok {
			return nil, noSource(v, op.Source)
		}
	}
	if op.Kind == OpTokenRemove {
		if _, ok := v.Tokens.Get(op.Token); !ok {
			return nil, NotFoundf("join token", op.Token, v.Tokens.Keys())
		}
	}
	if op.Kind == OpSecretRemove || op.Kind == OpSecretRevert {
		if _, ok := v.Secrets.Get(op.Secret.Name); !ok {
			return nil, NotFoundf("secret", op.Secret.Name, slices.DeleteFunc(v.Secrets.Keys(), ownSecret))
		}
	}
	op.Actor, op.From = c.attribution(op.Actor, op.From)
	op.From = cmp.Or(nodeName(v, op.From), op.From)
	res, err := s.cfg.Backend.Operate(ctx, *op)
	if op.Kind == OpSync && op.Stack != "" && KindOf(err) == NotFound && len(c.Stacks) > 0 { // the backend's error lists all stacks
		err = c.noStack(s.cfg.Backend.View(), op.Stack)
	}
	return res, err
}

func hasStackSource(v *state.View) bool {
	for _, e := range v.Sources.All() {
		if !e.Value.Policy {
			return true
		}
	}
	return false
}

// wireRef names a revision to be planned.
type wireRef struct {
	Source string `json:"source"`
	Ref    string `json:"ref"`
}

func (s *Server) planRevision(ctx context.Context, req *wireRef) (any, error) {
	source, err := s.oneSource(CallerOf(ctx), req.Source)
	if err != nil {
		return nil, err
	}
	p, err := s.cfg.Planner.PlanRevision(ctx, source, req.Ref)
	return finish(CallerOf(ctx).withNewStacks(s.cfg.Backend.View(), p), p), err
}

// oneSource resolves a source name, or selects the only source if the name is empty. It considers only sources within
// the caller's scope.
func (s *Server) oneSource(c Caller, name string) (string, error) {
	v := s.cfg.Backend.View()
	known := map[string]bool{}
	for stack, e := range v.Stacks.All() {
		known[e.Value.Source] = known[e.Value.Source] || c.sees(stack)
	}
	var all []string
	for n, e := range v.Sources.All() {
		if !known[n] && !c.sees(sourceGrant+n) {
			continue
		}
		if n == name {
			return name, nil
		}
		if !e.Value.Policy {
			all = append(all, n)
		}
	}
	switch {
	case name != "":
		return "", NotFoundf("source", name, all)
	case len(all) == 1:
		return all[0], nil
	case len(all) == 0:
		return "", newError(NotFound, "there is no source yet; add one with `gitopsctl source add NAME URL`")
	default:
		e := Invalidf("there are %d sources: select one with --source", len(all))
		e.Names = all[:min(len(all), maxNames)]
		return "", e
	}
}

func (s *Server) testSource(ctx context.Context, spec *SourceSpec) (any, error) {
	if spec.URL == "" {
		// This tests an existing source, whose credentials the Planner has.
		v := s.cfg.Backend.View()
		if spec.Name == "" {
			return nil, Invalidf("source test needs a name or a URL")
		} else if _, ok := v.Sources.Get(spec.Name); !ok {
			return nil, noSource(v, spec.Name)
		}
	}
	rep, err := s.cfg.Planner.TestSource(ctx, *spec)
	if rep.Steps == nil {
		rep.Steps = []SourceStep{}
	}
	return rep, err
}
