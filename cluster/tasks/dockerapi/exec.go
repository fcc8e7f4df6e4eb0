package dockerapi

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"path"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	maxExecs    = 128 // remembered per socket; the oldest that is not running makes room
	maxBodySize = 256 << 10
	// exitCannotRun is Docker's exit code for a command that did not start.
	exitCannotRun = 126
)

// execSession is one command, from its creation until its result is forgotten.
type execSession struct {
	id      string
	target  *instance
	options container.ExecCreateRequest
	resize  chan api.Size

	isStarted bool // guarded by execTable.mu, as is exitCode
	exitCode  *int
}

type execTable struct {
	mu sync.Mutex
	//inplace:ok only used under mu
	sessions []*execSession // oldest first
}

func (e *execSession) isRunning() bool { return e.isStarted && e.exitCode == nil }

func (e *execSession) dockerCall(caller string) api.DockerCall {
	// Arguments may hold secrets, so only the program is audited.
	return api.DockerCall{
		Verb: verbExec, Caller: caller, User: cmp.Or(e.options.User, e.target.spec.User),
		Detail: path.Base(e.options.Cmd[0]),
	}
}

func (r *request) decode(into any) error {
	if err := json.NewDecoder(http.MaxBytesReader(r.w, r.Body, maxBodySize)).Decode(into); err != nil {
		return api.Invalidf("the request body is not a JSON object of at most %d KiB", maxBodySize>>10)
	}
	_, _ = io.CopyN(io.Discard, r.Body, maxBodySize) // a final newline must not reach the command's input
	return nil
}

func (r *request) createExec() error {
	c, err := r.findContainer()
	if err != nil {
		return err
	}
	e := &execSession{id: objectID("exec", api.NewRequestID()), target: c, resize: make(chan api.Size, 1)}
	switch err := r.decode(&e.options); {
	case err != nil:
		return err
	case len(e.options.Cmd) == 0:
		return api.Invalidf("no command is given")
	case e.options.Privileged:
		return api.Deniedf("", "a privileged exec is never permitted; remove --privileged")
	case !c.isRunning():
		return api.Conflictf("container %s is not running", c.name)
	}
	if err := authorize(r.view, e.dockerCall(r.client.task), c.task.ID); err != nil {
		return err
	}
	if !r.client.execs.add(e) {
		return api.Conflictf("%d commands are running; wait for one to end", maxExecs)
	}
	r.w.WriteHeader(http.StatusCreated)
	return r.send(map[string]string{"Id": e.id})
}

func (t *execTable) add(e *execSession) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.sessions) == maxExecs {
		i := slices.IndexFunc(t.sessions, func(e *execSession) bool { return !e.isRunning() })
		if i < 0 {
			return false
		}
		t.sessions = slices.Delete(t.sessions, i, i+1)
	}
	t.sessions = append(t.sessions, e)
	return true
}

// with calls f with a session, under the lock.
func (t *execTable) with(id string, f func(*execSession) error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := slices.IndexFunc(t.sessions, func(e *execSession) bool { return e.id == id }); i >= 0 {
		return f(t.sessions[i])
	}
	return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("No such exec instance: %.100s", id)}
}

func (t *execTable) finish(e *execSession, code int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e.exitCode = &code
}

func (r *request) inspectExec() error {
	var out map[string]any
	if err := r.client.execs.with(r.PathValue("id"), func(e *execSession) error {
		out = map[string]any{"ID": e.id, "ContainerID": e.target.id, "Running": e.isRunning(), "ExitCode": e.exitCode}
		return nil
	}); err != nil {
		return err
	}
	return r.send(out)
}

func (r *request) resizeExec() error {
	rows, _ := strconv.ParseUint(r.FormValue("h"), 10, 16)
	columns, _ := strconv.ParseUint(r.FormValue("w"), 10, 16)
	return r.client.execs.with(r.PathValue("id"), func(e *execSession) error {
		select {
		case <-e.resize: // only the latest size matters
		default:
		}
		e.resize <- api.Size{Columns: uint16(columns), Rows: uint16(rows)}
		return nil
	})
}

func (r *request) startExec() error {
	var options struct{ Detach bool }
	var e *execSession
	if err := r.decode(&options); err != nil {
		return err
	}
	if err := r.client.execs.with(r.PathValue("id"), func(found *execSession) error {
		if found.isStarted {
			return api.Conflictf("the command was already started; create another")
		}
		e, found.isStarted = found, true
		return nil
	}); err != nil {
		return err
	}
	if err := r.client.call(r.Context(), e.target, e.dockerCall(r.client.task)); err != nil {
		r.client.execs.finish(e, exitCannotRun)
		return err
	}
	if options.Detach {
		go r.client.run(r.client.lifetime, e, nil, io.Discard)
		return nil
	}
	conn, buffered, err := http.NewResponseController(r.w).Hijack()
	if err != nil {
		r.client.execs.finish(e, exitCannotRun)
		return err
	}
	defer conn.Close()
	head := "HTTP/1.1 200 OK\r\n"
	if r.Header.Get("Upgrade") != "" {
		head = "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"
	}
	out := timedWriter{conn}
	_, _ = io.WriteString(out, head+"Content-Type: application/vnd.docker.raw-stream\r\n\r\n") // as in Docker, the command runs anyway
	// The server cancels the request when the client closes its input.
	r.client.run(r.client.lifetime, e, buffered, out)
	return nil
}

// run executes a command until it exits, the caller's socket closes or its grant is revoked.
func (c *client) run(ctx context.Context, e *execSession, in io.Reader, out io.Writer) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		control.Until(ctx, c.State, func(v *state.View) bool { return requireControl(v, c.task) != nil })
	}()
	o, mu := e.options, &sync.Mutex{}
	streamOf := func(stream byte, isAttached bool) io.Writer {
		switch {
		case !isAttached:
			return io.Discard
		case o.Tty:
			return out
		}
		return frameWriter{mu, out, stream}
	}
	streams := api.ExecStreams{Stdout: streamOf(frameStdout, o.AttachStdout), Resize: e.resize}
	if !o.Tty {
		streams.Stderr = streamOf(frameStderr, o.AttachStderr)
	}
	if o.AttachStdin {
		streams.Stdin = in
	}
	code, err := c.Live.Exec(ctx, api.ExecRequest{
		Actor: "task/" + c.task, Task: e.target.task.ID, Container: e.target.spec.Name, Command: o.Cmd, User: o.User,
		WorkingDir: o.WorkingDir, Env: o.Env, Stdin: streams.Stdin != nil, TTY: o.Tty,
	}, streams)
	if err != nil {
		code = exitCannotRun
		fmt.Fprintf(streamOf(frameStderr, true), "exec failed: %v\r\n", err)
	}
	c.execs.finish(e, code)
}

// timedWriter gives each write a deadline.
type timedWriter struct{ conn net.Conn }

func (w timedWriter) Write(p []byte) (int, error) {
	if err := w.conn.SetWriteDeadline(time.Now().Add(ioTimeout)); err != nil {
		return 0, err
	}
	return w.conn.Write(p)
}

// frameWriter writes one stream of Docker's multiplexed format.
type frameWriter struct {
	mu     *sync.Mutex
	out    io.Writer
	stream byte
}

func frame(stream byte, p []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{stream, 0, 0, 0}, uint32(len(p))), p...)
}

func (w frameWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, err := w.out.Write(frame(w.stream, p)); err != nil {
		return 0, err
	}
	return len(p), nil
}
