package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// feed is a streaming response of JSON values, each of which is flushed.
type feed struct {
	w   http.ResponseWriter
	rc  *http.ResponseController
	sse bool // server-sent events; else JSON lines

	writeTimeout time.Duration // for each write; 0 = none
}

func (s *Server) newFeed(w http.ResponseWriter, sse bool) (*feed, error) {
	f := &feed{w: w, rc: http.NewResponseController(w), sse: sse, writeTimeout: s.writeTimeout}
	kind := "application/x-ndjson"
	if sse {
		kind = "text/event-stream"
	}
	w.Header().Set("Content-Type", kind)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusOK)
	return f, f.rc.Flush()
}

// send writes one value. Encoded JSON has no newlines, so a value is one line in both formats.
func (f *feed) send(event, id string, v any) error {
	b, err := json.Marshal(forCaller(f.w, v))
	if err != nil {
		return err
	}
	if f.writeTimeout > 0 {
		if err := f.rc.SetWriteDeadline(time.Now().Add(f.writeTimeout)); err != nil {
			return err
		}
	}
	if f.sse {
		if id != "" {
			id = "id: " + id + "\n"
		}
		_, err = fmt.Fprintf(f.w, "event: %s\n%sdata: %s\n\n", event, id, b)
	} else {
		_, err = f.w.Write(append(b, '\n'))
	}
	if err != nil {
		return err
	}
	return f.rc.Flush()
}

// fail ends a stream with an error. The HTTP status has been sent, so the error is sent as a value.
func (f *feed) fail(err error) error {
	e, ok := AsError(err)
	if !ok {
		e = newError(Internal, err.Error())
	}
	if f.sse {
		sendErr := f.send("error", "", e)
		return errors.Join(err, sendErr)
	}
	sendErr := f.send("", "", logRecord{Error: e, Kind: e.Kind})
	return errors.Join(err, sendErr)
}

// end finishes a stream whose context has ended. It sends the context's cause if that is an *Error.
func (f *feed) end(ctx context.Context) error {
	if e, ok := errors.AsType[*Error](context.Cause(ctx)); ok {
		return f.fail(e)
	}
	return nil
}

// next waits for a view past index; nil = the context ended.
func (s *Server) next(ctx context.Context, index uint64) *state.View {
	select {
	case <-s.cfg.Backend.Changed(index):
		return s.cfg.Backend.View()
	case <-ctx.Done():
		return nil
	}
}

// Change announces a change of the cluster state.
type Change struct {
	Index uint64 `json:"index"`
}

// minChangeInterval limits how often a watcher is notified, because its reaction costs more than the change.
const minChangeInterval = 100 * time.Millisecond

// changes streams a notification for each change, after which a watcher should query again.
func (s *Server) changes(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := s.untilClosing(r)
	defer cancel()
	f, err := s.newFeed(w, true)
	if err != nil {
		return err
	}
	v := s.cfg.Backend.View()
	for {
		before := quorumOf(v, s.cfg.Backend)
		if err := f.send("change", "", Change{Index: v.Index}); err != nil {
			return err
		}
		pace := time.NewTimer(minChangeInterval)
		select {
		case <-pace.C:
		case <-ctx.Done():
			pace.Stop()
			return f.end(ctx)
		}
		if v = s.nextOrQuorumChange(ctx, v, before); v == nil {
			return f.end(ctx)
		}
	}
}

// leaderCheckInterval is how often the changes stream checks for a lost or regained leader.
const leaderCheckInterval = time.Second

// nextOrQuorumChange is like next, but also returns when the leader is lost or regained, and when
// more servers become unreachable. The log cannot record either without a quorum.
func (s *Server) nextOrQuorumChange(ctx context.Context, v *state.View, before quorum) *state.View {
	ticker := time.NewTicker(leaderCheckInterval)
	defer ticker.Stop()
	changed := s.cfg.Backend.Changed(v.Index)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			return s.cfg.Backend.View()
		case <-ticker.C:
			if q := quorumOf(v, s.cfg.Backend); q.lost != before.lost ||
				!slices.Equal(q.unreachable, before.unreachable) {
				return s.cfg.Backend.View()
			}
		}
	}
}

// progress streams the progress of a stack, or of all stacks of a source, toward a revision until each has finished.
func (s *Server) progress(w http.ResponseWriter, r *http.Request) error {
	after, err := strconv.ParseUint(r.FormValue("after"), 10, 64)
	if err != nil {
		return Invalidf("progress needs after=INDEX, the index that the sync returned")
	}
	ctx, cancel := s.untilClosing(r)
	defer cancel()
	v := s.cfg.Backend.View()
	if v.Index < after {
		if v = s.next(ctx, after-1); v == nil {
			return context.Cause(ctx)
		}
	}
	c := CallerOf(r.Context()).at(v) // the sync may have added stacks
	j := journey{source: r.FormValue("source"), stack: r.FormValue("stack"), caller: c}
	if j.stack != "" {
		e, ok := v.Stacks.Get(j.stack)
		if err := c.reach(j.stack); err != nil && (ok || !c.ownsSource(j.source)) {
			return err
		}
		switch {
		case ok:
			j.source = e.Value.Source
		case j.source == "" || after == 0:
			return c.noStack(v, j.stack)
		default: // it existed at that index, and may have been removed since
			j.targets = map[string]string{j.stack: ""}
		}
	}
	src, ok := v.Sources.Get(j.source)
	if !ok {
		return c.noSource(v, j.source)
	}
	j.revision = src.Value.Seen
	f, err := s.newFeed(w, true)
	if err != nil {
		return err
	}
	sent := map[string]Progress{}
	for {
		all, done := j.poll(v)
		for _, p := range all {
			if sent[p.Stack] != p {
				if err := f.send("progress", "", p); err != nil {
					return err
				}
				sent[p.Stack] = p
			}
		}
		if done {
			return f.send("done", "", all)
		}
		if v = s.next(ctx, v.Index); v == nil {
			return f.end(ctx)
		}
	}
}

// logRecord is one line of the log stream: a task's log line, or the error that ends the stream.
type logRecord struct {
	*LogLine
	Error *Error `json:"error,omitempty"`
	Kind  Kind   `json:"kind,omitempty"` // of the error, because the HTTP status was already sent
}

func (s *Server) logs(w http.ResponseWriter, r *http.Request) error {
	var q LogQuery
	if err := json.Unmarshal([]byte(r.FormValue("query")), &q); err != nil {
		return Invalidf("logs needs a query: %s", clip.Marked(err.Error(), 200))
	}
	v, c := s.cfg.Backend.View(), CallerOf(r.Context())
	stack := q.Stack
	if q.Task != "" {
		stack = stackOf(q.Task)
	}
	if err := c.reach(stack); err != nil {
		return err
	}
	if q.Task != "" && !state.IsTaskID(q.Task) { // a task's log outlives it, so the task need not exist
		return c.noTask(v, q.Task)
	}
	if q.Task == "" {
		if _, ok := v.Stacks.Get(q.Stack); !ok {
			return c.noStack(v, q.Stack)
		}
		if _, ok := v.Services.Get(q.Stack + "/" + q.Service); q.Service != "" && !ok {
			return c.noService(v, q.Stack+"/"+q.Service)
		}
	}
	ctx, cancel := s.untilClosing(r)
	defer cancel()
	f, err := s.newFeed(w, false)
	if err != nil {
		return err
	}
	// A client behind a pager may read arbitrarily slowly. A closed connection shows when it is gone.
	f.writeTimeout = 0
	if err := f.rc.SetWriteDeadline(time.Time{}); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = f.rc.SetWriteDeadline(time.Now().Add(s.writeTimeout)) })
	defer stop()
	err = s.cfg.Live.Logs(ctx, q, func(l LogLine) error { return f.send("", "", logRecord{LogLine: &l}) })
	f.writeTimeout = s.writeTimeout
	if q.Task != "" && KindOf(err) == NotFound { // use the message for this caller's scope
		err = c.noTask(v, q.Task)
	}
	if err != nil && ctx.Err() == nil {
		return f.fail(fmt.Errorf("read logs: %w", err))
	}
	return f.end(ctx)
}

// execProtocol is the protocol that a session's connection is upgraded to.
const execProtocol = "gitopsd-exec"

// exec runs a command. After the checks the connection leaves HTTP and carries frames.
func (s *Server) exec(w http.ResponseWriter, r *http.Request) error {
	if r.Header.Get("Upgrade") != execProtocol {
		return Invalidf("exec needs the header Upgrade: %s", execProtocol)
	}
	var req ExecRequest
	if err := s.read(w, r, maxBody, &req); err != nil {
		return err
	}
	v, c := s.cfg.Backend.View(), CallerOf(r.Context())
	if err := c.reach(stackOf(req.Task)); err != nil {
		return err
	}
	t, ok := v.Tasks.Get(req.Task)
	if !ok {
		return c.noTask(v, req.Task)
	}
	req.Session = r.URL.Query().Get("session")
	if err := req.check(c); err != nil {
		return err
	}
	ctx, cancel := s.untilClosing(r)
	defer cancel()
	op := Operation{Kind: OpExec, ID: NewRequestID(), Stack: t.Value.Stack, Service: t.Value.Service, Task: req.Task} // without the command, which may hold secrets
	op.Actor, op.From = c.attribution(r.URL.Query().Get("actor"), "")
	s.cfg.Log.Info("exec session started", "task", req.Task, "actor", op.Actor, "from", op.From)
	if c.Node == "" && req.Signal == "" { // a forwarding node has admitted it
		if err := s.admitSession(ctx, v, op, req); err != nil {
			return err
		}
	}
	return upgradeToSession(ctx, cancel, w, r, req, s.cfg.Live)
}

// upgradeToSession takes over the request's connection and runs a session on it.
func upgradeToSession(
	ctx context.Context, cancel func(), w http.ResponseWriter, r *http.Request, req ExecRequest, live Live,
) error {
	sessions := &servingOf(r).sessions
	sessions.Add(1)
	defer sessions.Done()
	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", execProtocol)
	w.WriteHeader(http.StatusSwitchingProtocols)
	conn, buf, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return fmt.Errorf("take over the connection: %w", err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.SetWriteDeadline(time.Now().Add(time.Second)) })() // a suspended client does not read
	return session(ctx, cancel, conn, buf.Reader, req, live)
}

// auditTimeout bounds how long a session waits for its audit event to commit.
const auditTimeout = time.Second

// auditSession records a session in the audit trail. A session may be needed most when the cluster cannot commit, so a
// failure is only logged.
func (s *Server) auditSession(ctx context.Context, v *state.View, op Operation) {
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	op.From = cmp.Or(nodeName(v, op.From), op.From)
	if _, err := s.cfg.Backend.Operate(ctx, op); err != nil {
		s.cfg.Log.Warn("failed to add to the audit trail", "kind", op.Kind, "task", op.Task, "actor", op.Actor,
			"error", err)
	}
}

// sessionKeepalive is how often a session writes to its client to detect a disconnect. While the command consumes no
// input, the connection is not read, so a read would not detect it.
const sessionKeepalive = time.Second

// session carries frames between a connection and a command, until the command exits or the client disconnects. After a
// disconnect, the input does not report io.EOF. Otherwise the command would treat partial input as complete, and
// might commit half an import.
func session(ctx context.Context, cancel func(), conn io.WriteCloser, in io.Reader, req ExecRequest, live Live) error {
	var mu sync.Mutex
	stdinR, stdinW := io.Pipe()
	resize := make(chan Size, 1)
	var reading sync.WaitGroup
	reading.Go(func() {
		defer close(resize)
		defer cancel() // the client is gone, or ended the session
		readInput(in, stdinW, resize)
	})
	out := frameWriter{FrameStdout, &mu, conn}
	streams := ExecStreams{Stdout: out, Resize: resize}
	if req.Stdin {
		streams.Stdin = stdinR
	}
	if !req.TTY {
		streams.Stderr = frameWriter{FrameStderr, &mu, conn}
	}
	reading.Go(func() {
		defer cancel()
		beat := time.NewTicker(sessionKeepalive)
		defer beat.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-beat.C:
				if out.send(Frame{Kind: FrameStdout}) != nil {
					return
				}
			}
		}
	})
	code, err := live.Exec(ctx, req, streams)
	last := frameWriter{mu: &mu, w: conn}
	if err != nil {
		if e, ok := errors.AsType[*Error](context.Cause(ctx)); ok {
			err = e
		}
		err = last.send(errorFrame(fmt.Errorf("exec in %s: %w", req.Task, err)))
	} else {
		err = last.send(exitFrame(code))
	}
	_ = conn.Close()   // ends the reader
	_ = stdinR.Close() // unblocks the reader's write to a command that has exited
	reading.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// readInput reads the client's frames until the connection ends. Only an empty frame closes standard input. A pending
// terminal size is replaced by a newer one.
func readInput(in io.Reader, stdin *io.PipeWriter, resize chan Size) {
	for {
		f, err := ReadFrame(in)
		if err != nil {
			return
		}
		switch f.Kind {
		case FrameStdin:
			if len(f.Payload) == 0 {
				_ = stdin.Close()
				continue
			}
			_, _ = stdin.Write(f.Payload) // a command that closed its input gets no more
		case FrameResize:
			size, ok := f.size()
			if !ok {
				return
			}
			select {
			case <-resize:
			default:
			}
			resize <- size
		default:
			return // not for a client to send
		}
	}
}
