package containerd

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/cio"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

func randomID() string { return strings.ToLower(rand.Text()) }

// resourcesAny packs limits the way containerd's task service reads them.
func resourcesAny(encoded []byte) *anypb.Any {
	url, err := typeurl.TypeURL(&specs.LinuxResources{})
	if err != nil {
		panic(err) // the client registers the type
	}
	return &anypb.Any{TypeUrl: url, Value: encoded}
}

// Exec implements [runtime.Inspector]. It returns after the command has exited and its output is written. It kills the
// command when ctx ends or the timeout expires. A blocked read of Stdin may continue after that.
func (r *Runtime) Exec(ctx context.Context, id string, req runtime.ExecRequest) (int, error) {
	ctx = r.in(ctx)
	if len(req.Command) == 0 {
		return 0, permanent("run a command in %s: the command is empty", id)
	}
	if code, err := r.checkWithHelper(ctx, id, req); !errors.Is(err, errNoHelper) {
		return code, err
	}
	ctr, err := r.client.LoadContainer(ctx, id)
	if err != nil {
		return 0, wrap(err, "run %s in container %s", req.Command[0], id)
	}
	task, err := ctr.Task(ctx, nil)
	if err != nil {
		return 0, wrap(err, "run %s in container %s: the container is not running", req.Command[0], id)
	}
	process, err := r.execProcess(ctx, ctr, task, req)
	if err != nil {
		return 0, fmt.Errorf("run %s in container %s: %w", req.Command[0], id, err)
	}
	x := &execution{started: r.execs.recorder(id, originOf(req)), req: req, tried: fmt.Sprintf("run %s in container %s", req.Command[0], id)}
	return x.run(ctx, task, process, filepath.Join(r.o.StateDir, "fifo"))
}

// execProcess returns the container's process spec with the request's overrides.
func (r *Runtime) execProcess(ctx context.Context, ctr client.Container, task client.Task, req runtime.ExecRequest) (*specs.Process, error) {
	rec, err := ctr.Info(ctx, client.WithoutRefreshedMetadata)
	if err != nil {
		return nil, err
	}
	var spec specs.Spec
	if err := json.Unmarshal(rec.Spec.GetValue(), &spec); err != nil {
		return nil, fmt.Errorf("read the container's spec: %w", err)
	}
	p := spec.Process
	p.Args, p.Terminal = req.Command, req.TTY
	p.Env = append(p.Env, req.Env...)
	if req.TTY {
		p.Env = append(p.Env, "TERM=xterm")
	}
	if req.WorkingDir != "" {
		p.Cwd = req.WorkingDir
	}
	if req.User != "" {
		users, err := runningUsers(int(task.Pid()))
		if err != nil {
			return nil, fmt.Errorf("read the container's users: %w", err)
		}
		if p.User, err = users.lookup(req.User, nil); err != nil {
			return nil, err
		}
		p.Capabilities.Effective, p.Capabilities.Permitted = nil, nil
		if p.User.UID == 0 {
			p.Capabilities.Effective, p.Capabilities.Permitted = p.Capabilities.Bounding, p.Capabilities.Bounding
		}
	}
	return p, nil
}

// execution is one command that runs in a container.
type execution struct {
	id    string // in containerd; random if empty
	req   runtime.ExecRequest
	tried string
	// attach, if set, replaces the streams of the request.
	attach cio.Creator
	// started, if set, is called with the process ID, and its result when the command is over.
	started func(pid int) (ended func())
}

func (x *execution) run(ctx context.Context, task client.Task, spec *specs.Process, fifos string) (code int, err error) {
	if x.req.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, x.req.Timeout)
		defer cancel()
	}
	if ctx.Err() != nil {
		return 0, x.failed(ctx, ctx.Err())
	}
	// Cleanup must outlive the command's timeout.
	after, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stdin := &endingReader{r: x.req.Stdin, end: make(chan struct{})}
	// Do not cancel a start either: the shim would complete it, and nothing would stop the process.
	startCtx, done := cleanup(ctx)
	defer done()
	p, err := x.findStarted(startCtx, task)
	wasStarted := p != nil
	if err == nil && !wasStarted {
		id := firstOf(x.req.Once, x.id, "x"+randomID())
		attach := x.attach
		if attach == nil {
			attach = cio.NewCreator(append(x.streams(stdin), cio.WithFIFODir(fifos))...)
		}
		p, err = task.Exec(startCtx, id, spec, attach)
	}
	if err != nil {
		return 0, x.failed(ctx, err)
	}
	left := false
	defer func() {
		if left {
			p.IO().Cancel()
			return
		}
		limited, stop := context.WithTimeout(after, cleanupTime)
		defer stop()
		if _, undo := p.Delete(limited); undo != nil && !errdefs.IsNotFound(undo) && err == nil {
			err = wrap(undo, "%s: clean up", x.tried)
		}
	}()
	waiting, err := p.Wait(after)
	if err != nil {
		return 0, wrap(err, "%s", x.tried)
	}
	if !wasStarted {
		if err := p.Start(startCtx); err != nil {
			return 0, x.failed(ctx, err)
		}
	}
	if x.started != nil {
		defer x.started(int(p.Pid()))()
	}
	var resizing sync.WaitGroup
	stop := make(chan struct{})
	defer resizing.Wait()
	defer close(stop)
	if x.req.Stdin != nil || x.req.Resize != nil {
		resizing.Go(func() { x.forwardControl(after, p, stdin.end, stop) })
	}
	select {
	case status := <-waiting:
		drain(ctx, p)
		return x.exit(status)
	case <-ctx.Done():
	}
	left = x.req.Once != "" && errors.Is(ctx.Err(), context.Canceled)
	if left {
		return 0, fmt.Errorf("%s: %w", x.tried, ctx.Err())
	}
	if err := p.Kill(after, syscall.SIGKILL); err != nil && !errdefs.IsNotFound(err) {
		return 0, wrap(err, "%s: kill the process", x.tried)
	}
	gone := time.NewTimer(cleanupTime)
	defer gone.Stop()
	select {
	case <-waiting:
		return 0, fmt.Errorf("%s: %w", x.tried, ctx.Err())
	case <-gone.C:
		return 0, fmt.Errorf("%s: the process did not exit after SIGKILL: %w", x.tried, ctx.Err())
	}
}

// findStarted returns the process of an earlier request with the same Once ID, or nil.
func (x *execution) findStarted(ctx context.Context, task client.Task) (client.Process, error) {
	if x.req.Once == "" {
		return nil, nil
	}
	p, err := task.LoadProcess(ctx, x.req.Once, cio.NewAttach(x.streams(nil)...))
	if errdefs.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	switch status, err := p.Status(ctx); {
	case err != nil:
		p.IO().Cancel()
		return nil, err
	case status.Status == client.Created: // its creator exited before starting it
		_, err := p.Delete(ctx)
		return nil, err
	case status.Status == client.Stopped: // it has no writer left, so reading its output would block
		p.IO().Cancel()
	}
	return p, nil
}

// drainTime bounds the wait for output after a command exits. It matters only if a child process survives and keeps the
// output open.
const drainTime = 5 * time.Second

// drain waits until an exited command's output has been read. Cleanup would discard unread output.
func drain(ctx context.Context, p client.Process) {
	done := make(chan struct{})
	go func() {
		p.IO().Wait() // ends when the process is deleted, at the latest
		close(done)
	}()
	limit := time.NewTimer(drainTime)
	defer limit.Stop()
	select {
	case <-done:
	case <-limit.C:
	case <-ctx.Done():
	}
}

func (x *execution) exit(status client.ExitStatus) (int, error) {
	if err := status.Error(); err != nil {
		return 0, wrap(err, "%s", x.tried)
	}
	return int(status.ExitCode()), nil
}

func (x *execution) failed(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%s: %w", x.tried, ctx.Err())
	}
	if why := startError(err, x.req.Command[0], ""); why != nil {
		return fmt.Errorf("%s: %w", x.tried, why)
	}
	if errdefs.IsFailedPrecondition(native(err)) || strings.Contains(err.Error(), "cannot exec in a ") {
		return withKind(runtime.ErrNotFound, "%s: the container is not running", x.tried)
	}
	return wrap(err, "%s", x.tried)
}

func (x *execution) streams(stdin io.Reader) []cio.Opt {
	out, errs := x.req.Stdout, x.req.Stderr
	if out == nil {
		out = io.Discard
	}
	if errs == nil {
		errs = io.Discard
	}
	if same(out, errs) {
		both := &lockedWriter{w: out}
		out, errs = both, both
	}
	if x.req.Stdin == nil {
		stdin = nil
	}
	opts := []cio.Opt{cio.WithStreams(stdin, out, errs)}
	if x.req.TTY {
		opts = append(opts, cio.WithTerminal)
	}
	return opts
}

// same reports whether two writers are equal. Writers of incomparable types count as different.
func same(a, b io.Writer) bool {
	defer func() { _ = recover() }()
	return a == b
}

// lockedWriter serializes the writes of two streams to one writer, as os/exec does.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (o *lockedWriter) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.w.Write(b)
}

// forwardControl forwards terminal resizes and the end of standard input until stop is closed.
func (x *execution) forwardControl(ctx context.Context, p client.Process, stdinEnd <-chan struct{}, stop <-chan struct{}) {
	resize := x.req.Resize
	for {
		select {
		case size, ok := <-resize:
			if !ok {
				resize = nil
				continue
			}
			_ = p.Resize(ctx, uint32(size[0]), uint32(size[1])) // a failed resize must not end the session
		case <-stdinEnd:
			_ = p.CloseIO(ctx, client.WithStdinCloser) // the command may have ended by now
			stdinEnd = nil
		case <-stop:
			return
		}
	}
}

// endingReader closes end when its reader ends.
type endingReader struct {
	r    io.Reader
	end  chan struct{}
	once sync.Once
}

func (e *endingReader) Read(b []byte) (int, error) {
	n, err := e.r.Read(b)
	if err != nil {
		e.once.Do(func() { close(e.end) })
		if !errors.Is(err, io.EOF) {
			err = io.EOF // a broken input stream ends the input, not the command
		}
	}
	return n, err
}
