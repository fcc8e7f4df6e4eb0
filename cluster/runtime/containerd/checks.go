package containerd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// A command through runc costs about 100 ms of CPU. Repeated health checks therefore go through a resident helper in
// the container (see package sidecar for the protocol). Whatever the helper cannot do is done through runc.

const (
	checkHelperPath = "/dev/.gitops-checks"
	checkHelperID   = "gitops-checks"
	// maxHelperInterval is the longest interval for which the helper is worth its memory.
	maxHelperInterval = 2 * time.Minute
	// Below these limits, the helper's memory and threads would be a noticeable share.
	minHelperMemory, minHelperPids = 32 << 20, 64
	// helperGrace is how long after a check's timeout the helper may take to kill it and reply.
	helperGrace = 2 * time.Second
	// maxHelperFailures is how many helpers in a row may end without a reply before a container gets no more.
	maxHelperFailures = 3
	maxHelperReply    = 8 << 10
	maxHelperRequest  = 1 << 20
)

var errNoHelper = errors.New("the health check helper is not available")

// checkHelperMount returns the mount of the helper, if the container has a health check and can afford it.
func checkHelperMount(c *runtime.ContainerSpec, img *runtime.ImageConfig, h host) []specs.Mount {
	limits := &c.Spec.Resources
	switch {
	case c.Spec.Health == nil && img.Health == nil, c.Spec.Health != nil && c.Spec.Health.Disabled,
		limits.Memory > 0 && limits.Memory < minHelperMemory, limits.Pids > 0 && limits.Pids < minHelperPids,
		c.Spec.SeccompDigest() != "", c.Spec.Runtime != "",
		slices.ContainsFunc(c.Mounts, func(m runtime.HostMount) bool { return path.Join("/", m.Target) == "/dev" }):
		return nil
	}
	options := []string{"bind", "ro", "rprivate"}
	return []specs.Mount{{Destination: checkHelperPath, Type: "bind", Source: h.keeper, Options: options}}
}

// checkHelper is the agent's side of one container's helper.
type checkHelper struct {
	busy     sync.Mutex // held during a check
	failures int
	idle     *time.Timer // ends the helper when checks stop

	process *specs.Process // the container's own
	pipes   *helperPipes
	stop    context.CancelFunc // nil while no helper runs
	stopped chan struct{}
}

// checkWithHelper runs a repeated command. With errNoHelper, it has no result and should be run through runc.
func (r *Runtime) checkWithHelper(ctx context.Context, id string, req runtime.ExecRequest) (int, error) {
	if req.Interval <= 0 || req.Interval > maxHelperInterval || req.Timeout <= 0 ||
		req.User != "" || req.WorkingDir != "" || req.TTY || req.Stdin != nil || len(req.Env) > 0 {
		return 0, errNoHelper
	}
	stored, _ := r.helpers.LoadOrStore(id, new(checkHelper))
	h := stored.(*checkHelper)
	if !h.busy.TryLock() {
		return 0, errNoHelper
	}
	defer h.busy.Unlock()
	if h.failures >= maxHelperFailures {
		return 0, errNoHelper
	}
	if h.stop == nil && r.startHelper(ctx, id, h) != nil {
		return 0, errNoHelper
	}
	h.idle.Reset(req.Timeout + 2*req.Interval + time.Minute)
	result, output, err := h.ask(ctx, req)
	if err != nil {
		h.end()
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
		h.failures++
		return 0, errNoHelper
	}
	h.failures = 0
	code, err := strconv.Atoi(result)
	if err != nil && result != "timeout" {
		return 0, errNoHelper
	}
	if req.Stdout != nil {
		_, _ = io.WriteString(req.Stdout, output) // the output only explains the result
	}
	if err != nil {
		return 0, context.DeadlineExceeded
	}
	return code, nil
}

// startHelper starts the helper in the background. If that fails, the first request fails.
func (r *Runtime) startHelper(ctx context.Context, id string, h *checkHelper) error {
	if h.stopped != nil {
		select {
		case <-h.stopped:
		default:
			return errNoHelper // the previous one still holds the ID
		}
	}
	ctr, err := r.client.LoadContainer(ctx, id)
	if err != nil {
		return err
	}
	rec, err := ctr.Info(ctx, client.WithoutRefreshedMetadata)
	if err != nil {
		return err
	}
	var spec specs.Spec
	if err := json.Unmarshal(rec.Spec.GetValue(), &spec); err != nil {
		return err
	}
	if !slices.ContainsFunc(spec.Mounts, func(m specs.Mount) bool { return m.Destination == checkHelperPath }) {
		h.failures = maxHelperFailures
		return errNoHelper
	}
	task, err := ctr.Task(ctx, nil)
	if err != nil {
		return err
	}
	if err := removeStaleHelper(ctx, task); err != nil {
		return err
	}
	// The helper's own arguments and environment hold nothing that a check such as pgrep could match.
	own := *spec.Process
	own.Args, own.Terminal = []string{checkHelperPath, "checks", "1"}, false
	own.Env = []string{"GOMAXPROCS=1", "GOGC=off", "GODEBUG=asyncpreemptoff=1"}
	pipes, err := openHelperPipes(filepath.Join(r.o.StateDir, "fifo"))
	if err != nil {
		return err
	}
	lasting, stop := context.WithCancel(context.WithoutCancel(ctx))
	stopped := make(chan struct{})
	context.AfterFunc(lasting, pipes.interrupt)
	go func() {
		defer close(stopped)
		defer pipes.close()
		defer stop()
		defer context.AfterFunc(r.closed, stop)()
		x := &execution{id: checkHelperID, req: runtime.ExecRequest{Command: own.Args}, attach: pipes.attach}
		x.started = r.execs.recorder(id, runtime.OriginHealthCheck)
		_, _ = x.run(lasting, task, &own, "") // runc reports the cause to the fallback
	}()
	h.process, h.pipes = spec.Process, pipes
	h.stop, h.stopped, h.idle = stop, stopped, time.AfterFunc(maxHelperInterval, stop)
	return nil
}

// removeStaleHelper ends the helper of an earlier agent.
func removeStaleHelper(ctx context.Context, task client.Task) error {
	p, err := task.LoadProcess(ctx, checkHelperID, nil)
	if errdefs.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	if p.Kill(ctx, syscall.SIGKILL) == nil { // it fails unless the process runs
		exited, err := p.Wait(ctx)
		if err != nil {
			return err
		}
		<-exited
	}
	_, err = p.Delete(ctx)
	return err
}

// ask sends one request. The helper enforces the deadline, so that it outlives a check that times out.
func (h *checkHelper) ask(ctx context.Context, req runtime.ExecRequest) (result, output string, err error) {
	timeout := req.Timeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	limit := time.AfterFunc(timeout+helperGrace, h.stop)
	defer limit.Stop()
	// A canceled check may finish first. One that dies with its helper becomes a child of the container's first process,
	// and PostgreSQL takes that for a crashed backend.
	defer context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) && limit.Stop() {
			limit.Reset(helperGrace)
		}
	})()
	head := []string{strconv.FormatInt(int64(timeout), 10), h.process.Cwd, strconv.Itoa(len(req.Command))}
	fields := slices.Concat(head, req.Command, h.process.Env)
	request := strings.Join(fields, "\x00")
	if len(request) > maxHelperRequest || strings.Count(request, "\x00") != len(fields)-1 {
		return "", "", errNoHelper
	}
	if _, err := fmt.Fprintf(h.pipes.requests, "%08d%s", len(request), request); err != nil {
		return "", "", err
	}
	header := make([]byte, 8)
	if _, err := io.ReadFull(h.pipes.replies, header); err != nil {
		return "", "", err
	}
	length, err := strconv.ParseUint(string(header), 10, 32)
	if err != nil || length > maxHelperReply { // the container can write to this pipe too
		return "", "", errNoHelper
	}
	reply := make([]byte, length)
	_, err = io.ReadFull(h.pipes.replies, reply)
	result, output, _ = strings.Cut(string(reply), "\x00")
	return result, output, err
}

func (h *checkHelper) end() {
	h.idle.Stop()
	h.stop()
	h.stop = nil
}
