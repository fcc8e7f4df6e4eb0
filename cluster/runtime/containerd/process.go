package containerd

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"
	"github.com/moby/sys/signal"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/runtime/console"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file starts and controls the processes of consoles. Unlike those of [Runtime.Exec], they outlive the call.

// StartProcess starts a process with a name in a running container. It uses the pipes instead of the request's streams.
func (r *Runtime) StartProcess(
	ctx context.Context, container, name string, req runtime.ExecRequest, pipes console.Pipes,
) (console.Process, error) {
	ctx, cancel := cleanup(r.in(ctx))
	defer cancel()
	x := execution{req: req, tried: fmt.Sprintf("run %s in container %s", req.Command[0], container)}
	ctr, err := r.client.LoadContainer(ctx, container)
	if err != nil {
		return nil, wrap(err, "%s", x.tried)
	}
	task, err := ctr.Task(ctx, nil)
	if err != nil {
		return nil, wrap(err, "%s: the container is not running", x.tried)
	}
	spec, err := r.execProcess(ctx, ctr, task, req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", x.tried, err)
	}
	spec.ConsoleSize = consoleSize(pipes)
	encoded, err := typeurl.MarshalAnyToProto(spec)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", x.tried, err)
	}
	_, err = r.client.TaskService().Exec(ctx, &tasks.ExecProcessRequest{
		ContainerID: container, ExecID: name, Spec: encoded,
		Terminal: req.TTY, Stdin: pipes.Stdin, Stdout: pipes.Stdout, Stderr: pipes.Stderr,
	})
	if err != nil {
		return nil, x.failed(ctx, err)
	}
	p := &consoleProcess{runtime: r, container: container, name: name}
	record := r.execs.recorder(container, originOf(req))
	begun, err := r.client.TaskService().Start(ctx, &tasks.StartRequest{ContainerID: container, ExecID: name})
	if err != nil {
		p.Release(ctx)
		return nil, x.failed(ctx, err)
	}
	if record != nil {
		p.ended = record(int(begun.Pid))
	}
	return p, nil
}

func consoleSize(pipes console.Pipes) *specs.Box {
	if pipes.Size[0] == 0 {
		return nil
	}
	return &specs.Box{Width: uint(pipes.Size[0]), Height: uint(pipes.Size[1])}
}

// FindProcess returns a process of [Runtime.StartProcess], or the container's first one if the name is empty.
func (r *Runtime) FindProcess(container, name string) console.Process {
	return &consoleProcess{runtime: r, container: container, name: name}
}

type consoleProcess struct {
	runtime         *Runtime
	container, name string
	ended           func() // may be nil
}

func (p *consoleProcess) tasks() tasks.TasksClient { return p.runtime.client.TaskService() }

func (p *consoleProcess) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(p.runtime.in(ctx), cleanupTime)
}

// Wait survives a restart of containerd.
func (p *consoleProcess) Wait(ctx context.Context) (int, error) {
	for {
		exit, err := p.tasks().Wait(p.runtime.in(ctx), &tasks.WaitRequest{ContainerID: p.container, ExecID: p.name})
		if !errdefs.IsUnavailable(native(err)) || !ctxtime.Sleep(ctx, time.Second) {
			return int(exit.GetExitStatus()), wrap(err, "wait for the command in container %s", p.container)
		}
	}
}

func (p *consoleProcess) Signal(ctx context.Context, name string) error {
	number, err := signal.ParseSignal(name)
	if err != nil {
		return err
	}
	ctx, cancel := p.limit(ctx)
	defer cancel()
	if p.name != "" && p.signalGroup(ctx, number) {
		return nil
	}
	_, err = p.tasks().Kill(ctx, &tasks.KillRequest{ContainerID: p.container, ExecID: p.name, Signal: uint32(number)})
	return err
}

// signalGroup signals the process with its children, as a terminal does, and reports whether it succeeded. The group
// must be in the container's cgroup, because the process IDs of other runtimes are not those of the host.
func (p *consoleProcess) signalGroup(ctx context.Context, number unix.Signal) bool {
	status, err := p.tasks().Get(ctx, &tasks.GetRequest{ContainerID: p.container, ExecID: p.name})
	if err != nil {
		return false
	}
	rec, err := p.runtime.client.ContainerService().Get(ctx, p.container)
	if err != nil || rec.Runtime.Name != runtimeName {
		return false
	}
	for _, pid := range openCgroup(rec.Labels[cgroupLabel], p.runtime.host.unified).processes() {
		if group, _ := unix.Getpgid(pid); group > 1 && group == int(status.GetProcess().GetPid()) {
			return unix.Kill(-group, number) == nil
		}
	}
	return false
}

func (p *consoleProcess) Resize(ctx context.Context, size [2]uint16) error {
	ctx, cancel := p.limit(ctx)
	defer cancel()
	_, err := p.tasks().ResizePty(ctx, &tasks.ResizePtyRequest{
		ContainerID: p.container, ExecID: p.name, Width: uint32(size[0]), Height: uint32(size[1]),
	})
	return err
}

func (p *consoleProcess) CloseInput(ctx context.Context) error {
	ctx, cancel := p.limit(ctx)
	defer cancel()
	_, err := p.tasks().CloseIO(ctx, &tasks.CloseIORequest{ContainerID: p.container, ExecID: p.name, Stdin: true})
	return err
}

func (p *consoleProcess) Release(ctx context.Context) {
	if p.ended != nil {
		p.ended()
	}
	if p.name == "" {
		return
	}
	ctx, cancel := p.limit(ctx)
	defer cancel()
	// Otherwise it is removed with its container.
	_, _ = p.tasks().DeleteProcess(ctx, &tasks.DeleteProcessRequest{ContainerID: p.container, ExecID: p.name})
}
