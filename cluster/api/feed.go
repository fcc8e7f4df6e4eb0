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

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// feed is an answer that grows: one JSON value at a time, each flushed.
type feed struct {
	w   http.ResponseWriter
	rc  *http.ResponseController
	sse bool // server-sent events; else JSON lines

	patience time.Duration // with a client that does not read; 0 = no end
}

func (s *Server) newFeed(w http.ResponseWriter, sse bool) (*feed, error) {
	f := &feed{w: w, rc: http.NewResponseController(w), sse: sse, patience: s.writeTimeout}
	kind := "application/x-ndjson"
	if sse {
		kind = "text/event-stream"
	}
	w.Header().Set("Content-Type", kind)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusOK)
	return f, f.rc.Flush()
}

// send writes one value. JSON has no line ends of its own, so a value is one line in both forms.
func (f *feed) send(event, id string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if f.patience > 0 {
		if err := f.rc.SetWriteDeadline(time.Now().Add(f.patience)); err != nil {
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

// fail ends a feed with an error: the status has been sent, so it is one more value.
func (f *feed) fail(err error) error {
	var e *Error
	if !errors.As(err, &e) {
		e = newError(Internal, err.Error())
	}
	if f.sse {
		return errors.Join(err, f.send("error", "", e))
	}
	return errors.Join(err, f.send("", "", logRecord{Error: e, Kind: e.Kind}))
}

// end ends a feed whose context has ended, with the reason where there is one to tell.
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

// Change says that the facts moved.
type Change struct {
	Index uint64 `json:"index"`
}

// paceOfChanges bounds how often a watcher is told of changes: what it does with them costs more than a change.
const paceOfChanges = 100 * time.Millisecond

// changes tells a watcher that it should ask again.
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
		pace := time.NewTimer(paceOfChanges)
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

// progress follows a stack, or all of a source, to a revision, until each came to an end.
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
	c := CallerOf(r.Context())
	j := journey{source: r.FormValue("source"), stack: r.FormValue("stack"), caller: c}
	if j.stack != "" {
		if err := c.reach(j.stack); err != nil {
			return err
		}
		e, ok := v.Stacks.Get(j.stack)
		switch {
		case ok:
			j.source = e.Value.Source
		case j.source == "" || after == 0:
			return c.noStack(v, j.stack)
		default: // it was there at that index, and may be removed since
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
	told := map[string]Progress{}
	for {
		all, done := j.look(v)
		for _, p := range all {
			if told[p.Stack] != p {
				if err := f.send("progress", "", p); err != nil {
					return err
				}
				told[p.Stack] = p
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

// logRecord is one line of the logs feed: a line of a task, or the error that ends it.
type logRecord struct {
	*LogLine
	Error *Error `json:"error,omitempty"`
	Kind  Kind   `json:"kind,omitempty"` // of the error: the status of the answer was sent before it
}

func (s *Server) logs(w http.ResponseWriter, r *http.Request) error {
	var q LogQuery
	if err := json.Unmarshal([]byte(r.FormValue("query")), &q); err != nil {
		return Invalidf("logs needs a query: %s", clip(err.Error(), 200))
	}
	v, c := s.cfg.Backend.View(), CallerOf(r.Context())
	stack := q.Stack
	if q.Task != "" {
		stack = stackOf(q.Task)
	}
	if err := c.reach(stack); err != nil {
		return err
	}
	if q.Task != "" && !state.IsTaskID(q.Task) { // the log of a task outlives it, so there need be none of that id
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
	// Who reads page by page takes the time that they like. That a client is gone, its connection tells.
	f.patience = 0
	if err := f.rc.SetWriteDeadline(time.Time{}); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = f.rc.SetWriteDeadline(time.Now().Add(s.writeTimeout)) })
	defer stop()
	err = s.cfg.Live.Logs(ctx, q, func(l LogLine) error { return f.send("", "", logRecord{LogLine: &l}) })
	f.patience = s.writeTimeout
	if q.Task != "" && KindOf(err) == NotFound { // in the words for this caller
		err = c.noTask(v, q.Task)
	}
	if err != nil && ctx.Err() == nil {
		return f.fail(fmt.Errorf("read logs: %w", err))
	}
	return f.end(ctx)
}

// execProtocol is what the connection of a session speaks after HTTP.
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
	if len(req.Command) == 0 {
		return Invalidf("exec needs a command")
	}
	ctx, cancel := s.untilClosing(r)
	defer cancel()
	op := Operation{Kind: OpExec, ID: NewRequestID(), Stack: t.Value.Stack, Service: t.Value.Service, Task: req.Task} // without the command, which may hold secrets
	op.Actor, op.From = c.signs(r.URL.Query().Get("actor"), "")
	s.cfg.Log.Info("exec session started", "task", req.Task, "actor", op.Actor, "from", op.From)
	if c.Node == "" { // another node has told of it
		s.tellSession(ctx, v, op)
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
	defer context.AfterFunc(ctx, func() { _ = conn.SetWriteDeadline(time.Now().Add(time.Second)) })() // a client that was stopped reads nothing
	return session(ctx, cancel, conn, buf.Reader, req, live)
}

// sessionTold is how long a session waits until the history has it.
const sessionTold = time.Second

// tellSession has the history say who goes into a task. One may be needed most when nothing can be written: then only this daemon's own log has it.
func (s *Server) tellSession(ctx context.Context, v *state.View, op Operation) {
	ctx, cancel := context.WithTimeout(ctx, sessionTold)
	defer cancel()
	op.From = cmp.Or(nodeName(v, op.From), op.From)
	if _, err := s.cfg.Backend.Operate(ctx, op); err != nil {
		s.cfg.Log.Warn("failed to record exec session in the audit trail", "task", op.Task, "actor", op.Actor,
			"error", err)
	}
}

// pulse is how often a session writes to its client, if only to learn that it is gone: while the command takes no input, nothing is read from the connection that would tell.
const pulse = time.Second

// session carries frames between a connection and a command until the command ends or the client is gone. Then the command is killed before its input ends: it would take that
// for all that there is, and may commit half an import.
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
		beat := time.NewTicker(pulse)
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
	_ = conn.Close()   // the reader below ends by it
	_ = stdinR.Close() // and does not wait for a command that is gone
	reading.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// readInput takes the client's frames until the connection ends. Only an empty frame ends the input. A size that nobody has taken yet is replaced by the newer one.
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
