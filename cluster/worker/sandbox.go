package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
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
	job     taskrun.Job
	runtime runtime.Runtime
	id      string
	check   func(context.Context) error // nil without a health check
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
	cfg := w.hostConfig()
	cfg.OwnView = nil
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
	s := &Sandbox{runtime: w.cfg.Runtime, job: taskrun.Job{
		Host:   taskrun.NewHost(cfg),
		Action: converge.Action{Task: task.ID, Attempt: 1},
		View:   view,
		Task:   converge.Assignment{Task: task, Spec: isolate(withHostPathCopies(spec.Value.Service, dataRoot, task.Stack))},
		Stack:  view.ReleaseOf(&stack.Value, task.Service, task.Spec).Stack,
		Node:   node.Value, Source: stack.Value.Source, Digests: task.Images, Images: map[string]runtime.Image{},
		Secret: func(use manifest.SecretUse) (state.Secret, bool) {
			_, e, ok := view.SecretOf(use)
			return e.Value, ok
		},
	}}
	j := &s.job
	j.Stack.DataRoot, j.Stack.Volumes = "", nil // every volume is a plain directory below dataRoot
	main := j.Task.Spec.Main()
	j.Task.Spec.ExtraHosts = []string{j.Hostname() + "=127.0.0.1", task.Service + "=127.0.0.1"}
	s.id = taskrun.ContainerID(task.ID, main.Name, j.Task.Spec.Name, j.Action.Attempt)
	out := j.Create(ctx)
	if out.Err == nil {
		out.Err = cfg.Runtime.Start(ctx, s.id)
	}
	if out.Err != nil {
		return nil, errors.New(w.host.MaskOutput(&j.Task.Spec, out.Err.Error()))
	}
	if timing, probe, has := w.checkOf(&j.Task, &taskMemory{images: out.Images}, main.Name); has {
		check := func(ctx context.Context) error { return s.probe(ctx, probe) }
		if probe == nil {
			check = w.newProber(&j.Task, s.id, timing, nil, out.Images[main.Name].Config.Shell)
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
	j := taskrun.Job{Host: &w.host, Action: converge.Action{Task: sandboxPrefix + name}}
	c, err := w.host.Container(ctx, j.Action.Task, "")
	if err == nil {
		j.Action.Containers = []string{c.ID}
	}
	if err == nil || errors.Is(err, runtime.ErrNotFound) {
		reapErr := j.Reap(ctx)
		removeErr := os.RemoveAll(w.host.LogDir(j.Action.Task, ""))
		err = errors.Join(reapErr, removeErr)
	}
	w.post(ctx, func() { w.memoryOf(j.Action.Task).Busy, w.dirty = false, true }) // the loop reaps what is left
	return err
}

// Container returns the ID of the container, for [Worker.Exec].
func (s *Sandbox) Container() string { return s.id }

// HasHealthCheck reports whether the service or its image has a health check or probe.
func (s *Sandbox) HasHealthCheck() bool { return s.check != nil }

// AwaitHealthy waits until the container runs and its health check, if any, passes.
func (s *Sandbox) AwaitHealthy(ctx context.Context, limit time.Duration) error {
	spec := &s.job.Task.Spec
	for deadline := time.Now().Add(limit); ; {
		c, err := s.runtime.Get(ctx, s.id)
		if err == nil && c.Phase != runtime.Running {
			return fmt.Errorf("the isolated task exited with %d%s", c.ExitCode, s.logTail(ctx))
		}
		if err == nil && s.check != nil {
			err = s.check(ctx)
		}
		if err == nil {
			return nil
		}
		if errors.Is(err, runtime.ErrPermanent) || time.Now().After(deadline) {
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
	task := &s.job.Task
	var text []string
	_ = tasklog.Read(ctx, s.job.LogDir(task.ID, task.Spec.Main().Name), tasklog.Query{Tail: lines},
		func(e tasklog.Entry) error { // an unreadable log only shortens the message
			text = append(text, fmt.Sprintf("%.200s", s.job.MaskOutput(&task.Spec, string(e.Text))))
			return nil
		})
	return "; its log ends with: " + cmp.Or(strings.Join(text, " | "), "nothing")
}

// probe runs an HTTP or TCP probe inside the sandbox's network namespace.
func (s *Sandbox) probe(ctx context.Context, probe *manifest.Probe) error {
	c, err := s.runtime.Get(ctx, s.id)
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
		goruntime.LockOSThread() // unless the thread returns to its namespace, it ends with this goroutine
		var host *os.File
		if host, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return
		}
		defer host.Close()
		if err = unix.Setns(int(inside.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = new(net.Dialer).DialContext(ctx, "tcp", at)
		}
		if unix.Setns(int(host.Fd()), unix.CLONE_NEWNET) == nil {
			goruntime.UnlockOSThread()
		}
	}()
	<-done
	return conn, err
}
