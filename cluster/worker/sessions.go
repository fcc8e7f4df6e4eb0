package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/runtime/console"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file runs the commands of `gitopsctl run` and `exec`, which may outlive their client and the agent.

// eventCommand is the kind of the events about a command without a client.
const eventCommand = "command"

// ErrNotStarted is matched by the errors of a session whose command has not run.
var ErrNotStarted = errors.New("the command did not start")

// ErrNoSessions is returned if the runtime has only [Inspector.Exec].
var ErrNoSessions = fmt.Errorf("%w: this container runtime does not support it", ErrNotStarted)

// RunSession runs a command and returns its exit code. The end of ctx means that its client has disconnected.
func (w *Worker) RunSession(ctx context.Context, request taskrun.Session) (int, error) {
	if _, ok := w.cfg.Runtime.(runtime.ProcessRunner); !ok {
		return 0, ErrNoSessions
	}
	s := &taskrun.ActiveSession{
		Session: request, Gone: ctx.Done(), Signals: make(chan string, 1), Results: make(chan console.Result, 2),
		Offers: make(chan struct{}), Starts: make(chan chan error),
	}
	if _, exists := w.host.Sessions.LoadOrStore(s.ID, s); exists {
		return 0, fmt.Errorf("%s has a command already", s.ID)
	}
	select {
	case w.newSessions <- s:
	case <-ctx.Done():
		w.host.Sessions.Delete(s.ID)
		return 0, ctx.Err()
	}
	select {
	case res := <-s.Results:
		return res.Code, res.Err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// SignalSession sends a signal to a command, which is killed after the grace period of its service.
func (w *Worker) SignalSession(id, signal string) error {
	s := w.host.FindSession(id)
	if s == nil {
		return fmt.Errorf("command %s: %w", id, runtime.ErrNotFound)
	}
	select {
	case s.Signals <- signal:
	default: // one is pending
	}
	return nil
}

func (w *Worker) consoleDir(name string) string { return filepath.Join(w.cfg.RunDir, "consoles", name) }

// runSessionLoop resumes the commands of the previous agent, and serves new ones.
func (w *Worker) runSessionLoop(ctx context.Context) {
	runner, ok := w.cfg.Runtime.(runtime.ProcessRunner)
	if !ok {
		return
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	left, _ := os.ReadDir(w.consoleDir("")) // the first command creates it
	for _, entry := range left {
		c, err := console.Open(w.consoleDir(entry.Name()))
		if err != nil {
			w.log.Warn("failed to resume a command", "command", entry.Name(), "err", err)
			continue
		}
		endAccess := w.BeginAccess(c.Task)
		serving.Go(func() {
			defer endAccess()
			res := c.Serve(ctx, runner.FindProcess(c.Container, c.Exec), console.Client{})
			w.reportCommand(ctx, c, res.Summary)
		})
	}
	for {
		select {
		case <-ctx.Done():
			return
		case s := <-w.newSessions:
			serving.Go(func() {
				defer w.host.Sessions.Delete(s.ID)
				defer w.BeginAccess(s.Task)()
				s.Results <- w.serveSession(ctx, runner, s)
			})
		}
	}
}

func (w *Worker) serveSession(ctx context.Context, runner runtime.ProcessRunner, s *taskrun.ActiveSession) console.Result {
	c, err := console.Create(w.consoleDir(taskrun.FileName(s.ID)), w.commandOf(s))
	if err != nil {
		return console.Result{Err: fmt.Errorf("create the command's pipes: %w", err)}
	}
	s.Pipes = c.Pipes()
	s.Pipes.Size = s.Size
	process, err := w.startSession(ctx, runner, s, c)
	if err != nil {
		c.Remove()
		return console.Result{Err: fmt.Errorf("%w: %w", ErrNotStarted, err)}
	}
	client := console.Client{Signals: s.Signals, OnContinue: func() { s.Results <- console.Result{} }}
	if !s.Detach {
		client = console.Client{
			Stdin: s.Stdin, Stdout: s.Stdout, Stderr: s.Stderr, Resize: s.Resize, Signals: s.Signals,
			Gone: s.Gone, StopsCommand: !s.Outlives,
			OnContinue: func() { w.reportCommand(ctx, c, "the command continues without its client") },
		}
	}
	res := c.Serve(ctx, process, client)
	w.reportCommand(ctx, c, res.Summary)
	return res
}

func (w *Worker) commandOf(s *taskrun.ActiveSession) console.Command {
	view := w.cfg.Log.View()
	task, _ := view.Tasks.Get(s.Task)
	service := task.Value.Service
	j := taskrun.Job{Host: &w.host, Task: converge.Assignment{Task: task.Value, Spec: *view.ServiceSpec(task.Value.Spec)}}
	cmd := console.Command{
		ID: s.ID, Task: s.Task, Service: service, Container: cmp.Or(s.Container, taskrun.ContainerID(s.Task, service, service, 1)),
		LogDir: w.host.LogDir(s.ID, service), Grace: j.StopGrace(), TTY: s.TTY, HasInput: s.Stdin != nil && !s.Detach,
	}
	if s.ID != s.Task {
		cmd.Exec = path.Base(s.ID)
	}
	return cmd
}

func (w *Worker) startSession(
	ctx context.Context, runner runtime.ProcessRunner, s *taskrun.ActiveSession, c *console.Console,
) (console.Process, error) {
	if c.Exec == "" {
		return runner.FindProcess(c.Container, ""), w.awaitOneOffStart(ctx, s)
	}
	for {
		began := time.Now()
		w.pauses.await(ctx, c.Container)
		process, err := runner.StartProcess(ctx, c.Container, c.Exec, s.ExecRequest, s.Pipes)
		metPause := errors.Is(err, runtime.ErrNotFound) && w.pauses.since(c.Container, began) > 0
		if !metPause || ctx.Err() != nil {
			return process, err
		}
	}
}

// reportCommand records an event that leads to the log of a command, unless the message is empty.
func (w *Worker) reportCommand(ctx context.Context, c *console.Console, message string) {
	if message == "" {
		return
	}
	event := state.Event{
		Kind: eventCommand, Stack: path.Dir(c.Task), Service: c.Service, Task: c.Task,
		Reason: state.Reason{ID: catalog.TaskOneOff, Message: message}.Advise("see `gitopsctl logs %s`", c.ID),
	}
	w.post(ctx, func() { w.pendingEvents = append(w.pendingEvents, event) })
}
