package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/workcopy"
	"github.com/gitopsd/gitopsd/cluster/tasklog"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file runs a copy of a service that can reach neither the live data nor other services.

const (
	// sandboxPrefix starts the task ID of a sandbox. No stack has this name.
	sandboxPrefix = "gitopsd.sandbox/"
	sandboxPoll   = 500 * time.Millisecond
)

// Sandbox is the main container of a service, with only a loopback interface and its own data root.
// It is not in the Raft log. If the agent ends, the next one reaps it like any unassigned task.
type Sandbox struct {
	job   job
	id    string
	check func(context.Context) error // nil without a health check
}

// StartSandbox runs a task's spec with the volumes below dataRoot. Volumes and writable host paths that are missing
// there start empty. The caller must call [Worker.RemoveSandbox] with the same name, also after an error.
func (w *Worker) StartSandbox(ctx context.Context, name string, task state.Task, dataRoot string) (*Sandbox, error) {
	view := w.cfg.Log.View()
	spec, known := view.Specs.Get(task.Spec)
	stack, _ := view.Stacks.Get(task.Stack)
	if !known || stack.Value.Applied == nil {
		return nil, fmt.Errorf("%s is not deployed", task.Key())
	}
	task.ID, task.Node = sandboxPrefix+name, w.cfg.Node
	w.post(ctx, func() { w.memoryOf(task.ID).Busy = true }) // so that the loop does not reap it
	if err := w.AwaitRunning(ctx); err != nil {
		return nil, err
	}
	cfg := w.cfg
	cfg.DataRoot = dataRoot
	cfg.Behind = func(stack *manifest.Stack, written, real string, readOnly bool) error {
		if !readOnly { // a restored link must not lead to live data
			return errors.New("an isolated task writes only to its scratch volumes")
		}
		if w.cfg.Behind == nil {
			return nil
		}
		return w.cfg.Behind(stack, written, real, readOnly)
	}
	node, _ := view.Nodes.Get(cfg.Node)
	s := &Sandbox{job: job{
		Worker: &Worker{cfg: cfg, log: w.log, workCopies: workcopy.Store{Dir: workcopy.Dir(dataRoot)}},
		action: converge.Action{Task: task.ID, Attempt: 1},
		view:   view,
		task:   converge.Assignment{Task: task, Spec: isolate(withHostPathCopies(spec.Value.Service, dataRoot, task.Stack))},
		stack:  view.ReleaseOf(&stack.Value, task.Service, task.Spec).Stack,
		node:   node.Value, source: stack.Value.Source, digests: task.Images, images: map[string]Image{},
		secret: func(use manifest.SecretUse) (state.Secret, bool) {
			_, e, ok := view.SecretOf(use)
			return e.Value, ok
		},
	}}
	j := &s.job
	j.stack.DataRoot, j.stack.Volumes = "", nil // every volume is a plain directory below dataRoot
	main := j.task.Spec.Main()
	j.task.Spec.ExtraHosts = []string{j.hostname() + "=127.0.0.1", task.Service + "=127.0.0.1"}
	s.id = containerID(task.ID, main.Name, j.task.Spec.Name, j.action.Attempt)
	out := j.create(ctx)
	if out.err == nil {
		out.err = cfg.Runtime.Start(ctx, s.id)
	}
	if out.err != nil {
		return nil, errors.New(w.MaskOutput(&j.task.Spec, out.err.Error()))
	}
	if timing, probe, has := w.checkOf(&j.task, &taskMemory{images: out.images}, main.Name); has {
		check := func(ctx context.Context) error { return s.probe(ctx, probe) }
		if probe == nil {
			check = w.newProber(&j.task, s.id, timing, nil, out.images[main.Name].Config.Shell)
		}
		s.check = func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, timing.Timeout.Std())
			defer cancel()
			return check(ctx)
		}
	}
	return s, nil
}

// isolate returns a spec without the ways in which its main container could affect the node or other tasks.
func isolate(spec manifest.Service) manifest.Service {
	c := *spec.Main()
	c.Privileged, c.Devices, c.CDIDevices, c.CgroupRules = false, nil, nil, nil
	c.PIDFrom, c.IPCFrom, c.SharesIPC, c.VolumesFrom = manifest.ContainerRef{}, manifest.ContainerRef{}, false, nil
	c.DependsOn, c.Logging = nil, manifest.Logging{}
	c.Nested = nil
	c.Mounts = slices.DeleteFunc(slices.Clone(c.Mounts), func(m manifest.Mount) bool {
		writable := manifest.Mount{Kind: m.Kind, Source: m.Source}
		isSocketOrKernel := m.Kind == manifest.MountBind && !writable.Local()
		return isSocketOrKernel || m.Kind == manifest.MountDockerAPI
	})
	for i, m := range c.Mounts {
		if m.Kind == manifest.MountBind && !m.ReadOnly {
			c.Mounts[i] = manifest.Mount{Kind: manifest.MountAnonymous, Target: m.Target}
		}
	}
	spec.Containers = []manifest.Container{c}
	spec.NetworkMode, spec.Networks, spec.Ports = "none", nil, nil
	spec.PID, spec.IPC, spec.Exclusive, spec.ContainerFiles = "", "", false, manifest.DiscardFiles
	return spec
}

// RemoveSandbox kills and deletes a sandbox if it exists. Its data root is left to the caller.
func (w *Worker) RemoveSandbox(ctx context.Context, name string) error {
	j := job{Worker: w, action: converge.Action{Task: sandboxPrefix + name}}
	c, err := w.Container(ctx, j.action.Task, "")
	if err == nil {
		j.action.Containers = []string{c.ID}
	}
	if err == nil || errors.Is(err, ErrNotFound) {
		err = errors.Join(j.reap(ctx), os.RemoveAll(w.logDir(j.action.Task, "")))
	}
	w.post(ctx, func() { w.memoryOf(j.action.Task).Busy, w.dirty = false, true }) // the loop reaps what is left
	return err
}

// Container returns the ID of the container, for [Worker.Exec].
func (s *Sandbox) Container() string { return s.id }

// HasHealthCheck reports whether the service or its image has a health check or probe.
func (s *Sandbox) HasHealthCheck() bool { return s.check != nil }

// AwaitHealthy waits until the container runs and its health check, if any, passes.
func (s *Sandbox) AwaitHealthy(ctx context.Context, limit time.Duration) error {
	spec := &s.job.task.Spec
	for deadline := time.Now().Add(limit); ; {
		c, err := s.job.cfg.Runtime.Get(ctx, s.id)
		if err == nil && c.Phase != Running {
			return fmt.Errorf("the isolated task exited with %d%s", c.ExitCode, s.logTail(ctx))
		}
		if err == nil && s.check != nil {
			err = s.check(ctx)
		}
		if err == nil {
			return nil
		}
		if errors.Is(err, ErrPermanent) || time.Now().After(deadline) {
			return fmt.Errorf("the isolated task did not become healthy: %s%s",
				s.job.MaskOutput(spec, err.Error()), s.logTail(ctx))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(sandboxPoll):
		}
	}
}

// logTail returns the last lines of the container's log, for an error message.
func (s *Sandbox) logTail(ctx context.Context) string {
	const lines = 3
	task := &s.job.task
	var text []string
	_ = tasklog.Read(ctx, s.job.logDir(task.ID, task.Spec.Main().Name), tasklog.Query{Tail: lines},
		func(e tasklog.Entry) error { // an unreadable log only shortens the message
			text = append(text, fmt.Sprintf("%.200s", s.job.MaskOutput(&task.Spec, string(e.Text))))
			return nil
		})
	return "; its log ends with: " + cmp.Or(strings.Join(text, " | "), "nothing")
}

// probe runs an HTTP or TCP probe inside the sandbox's network namespace.
func (s *Sandbox) probe(ctx context.Context, probe *manifest.Probe) error {
	c, err := s.job.cfg.Runtime.Get(ctx, s.id)
	if err != nil {
		return err
	}
	at := net.JoinHostPort("127.0.0.1", strconv.Itoa(int(probe.Port)))
	conn, err := dialInside(ctx, c.PID, at)
	if err != nil {
		return err
	}
	defer conn.Close()
	if probe.HTTP == "" {
		return nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at+probe.HTTP, nil)
	if err != nil {
		return err
	}
	dial := func(context.Context, string, string) (net.Conn, error) { return conn, nil }
	resp, err := (&http.Transport{DialContext: dial}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode < 200 || resp.StatusCode >= 400 {
		return fmt.Errorf("GET %s: status %s", probe.HTTP, resp.Status)
	}
	return nil
}

// dialInside opens a TCP connection in the network namespace of a process.
func dialInside(ctx context.Context, pid int, at string) (conn net.Conn, err error) {
	inside, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return nil, err
	}
	defer inside.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // unless the thread returns to its namespace, it ends with this goroutine
		var host *os.File
		if host, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return
		}
		defer host.Close()
		if err = unix.Setns(int(inside.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = new(net.Dialer).DialContext(ctx, "tcp", at)
		}
		if unix.Setns(int(host.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
	}()
	<-done
	return conn, err
}
