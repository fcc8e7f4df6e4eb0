package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// exitExec says that a command could not be run, as apart from one that failed.
const exitExec = 125

const sessionHelp = `Ctrl-C and SIGTERM are forwarded, and the command is killed after the service's grace period. If the
connection is lost, the command continues unless it has received part of its input, and events
shows its exit code and the name of its log.`

type execOptions struct {
	task         string
	stdin        bool
	noTTY        bool
	ignoresInput bool // the input is not forwarded, and the user may not know
	req          api.ExecRequest
}

func (c *cli) execCmd() *cobra.Command {
	var o execOptions
	cmd := &cobra.Command{
		Use:   "exec TASK -- COMMAND [ARGUMENT…]",
		Short: "Run a command in a task",
		Long: `Run a command in a task's container. The audit trail records the user and the task, but not the
command.

If standard input and output are a terminal, the command gets one. Otherwise, input is forwarded only
with -i or -T.

` + sessionHelp + `

` + taskHelp + bareNameHelp + `

Exit codes: that of the command, or 125 if it could not be run.`,
		Example: "  gitopsctl exec -it shop/web -- sh\n" +
			"  gitopsctl exec -i shop/db -- psql -U postgres < dump.sql",
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: c.complete(oneOf(taskNames)),
	}
	c.bindExec(cmd, &o, func(ctx context.Context) (int, error) {
		if len(o.req.Command) == 0 {
			return 0, errors.New("exec needs a command")
		}
		return c.exec(ctx, o)
	})
	cmd.Flags().StringVarP(&o.req.Container, "container", "c", "",
		"run in the container with this `name` (default: the main container)")
	return cmd
}

// bindExec gives a command the arguments, flags and exit codes that exec and run share.
func (c *cli) bindExec(cmd *cobra.Command, o *execOptions, run func(context.Context) (int, error)) {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if c.beginsWithOwnFlags(args[1:], o.req.Run) {
			if err := cmd.Flags().Parse(args[1:]); err != nil {
				return exitCode{exitExec, err}
			}
			args = append([]string{args[0]}, cmd.Flags().Args()...)
		}
		o.task, o.req.Command = args[0], args[1:]
		if len(o.req.Command) > 0 && o.req.Command[0] == "--" { // flags end at the target, so the separator is left
			o.req.Command = o.req.Command[1:]
		}
		if err := c.resolveExecFlags(cmd, o); err != nil {
			return exitCode{exitExec, err}
		}
		code, err := run(cmd.Context())
		if err != nil && cmd.Context().Err() == nil {
			return exitCode{exitExec, err}
		}
		return errors.Join(err, exit(code))
	}
	o.addFlags(cmd)
}

var errNoTerminal = errors.New("standard input is not a terminal: omit -t")

func (c *cli) exec(ctx context.Context, o execOptions) (int, error) {
	isShell := len(o.req.Command) == 1 && slices.Contains([]string{"sh", "ash", "bash"}, path.Base(o.req.Command[0]))
	if isShell && c.inTTY && o.ignoresInput && !o.req.TTY {
		c.note("warning: a shell without input exits at once; add -it")
	}
	name, err := c.fullName(ctx, o.task, true)
	if err != nil {
		return 0, err
	}
	limited, cancel := c.limit(ctx, readLimit)
	task, container, err := c.findContainer(limited, name, o.req.Container)
	cancel()
	if err != nil {
		return 0, err
	}
	o.req.Task, o.req.Container = task.ID, container
	return c.runSession(ctx, o)
}

// runSession connects the standard streams to a command, and returns its exit code.
func (c *cli) runSession(ctx context.Context, o execOptions) (int, error) {
	o.req.Actor = c.actor()
	o.req.Session = api.NewRequestID()
	if o.ignoresInput && !c.warnOfInput(o) {
		defer c.warnOfInput(o) // its producer may be slow
	}
	code, err := c.openSession(ctx, o)
	switch {
	case err == nil && o.req.Detach:
		fmt.Fprintln(c.out, o.req.LogID())
	case err != nil && ctx.Err() == nil && mayStillRun(err):
		c.note("the command may still be running; see `gitopsctl logs %s`", o.req.LogID())
	}
	return code, err
}

// mayStillRun reports whether the error of a session is neither a refusal nor the result of --timeout.
func mayStillRun(err error) bool {
	if refusal, ok := errors.AsType[*api.Error](err); ok {
		reasons := []string{api.Invalidf("").Reason, api.Conflictf("").Reason}
		return refusal.Kind == api.Internal && !slices.Contains(reasons, refusal.Reason)
	}
	return !errors.Is(err, context.DeadlineExceeded)
}

// warnOfInput warns if input is waiting, and reports whether it did.
func (c *cli) warnOfInput(o execOptions) bool {
	if !c.hasWaitingInput() {
		return false
	}
	advice := "add -i to forward it"
	if o.req.Detach {
		advice = "omit -d"
	}
	c.note("warning: the command does not get the waiting input; %s, or add -i=false to hide this warning", advice)
	return true
}

// openSession runs a session. When ctx ends, the command gets a signal, and the session lasts until it has exited.
func (c *cli) openSession(ctx context.Context, o execOptions) (int, error) {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	daemon := c.daemon()
	session, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	defer disconnect()
	defer context.AfterFunc(ctx, func() {
		if forwardSignal(session, daemon, o.req, context.Cause(ctx)) != nil {
			// The command may have just exited, or be about to start.
			if ctxtime.Sleep(session, time.Second) && forwardSignal(session, daemon, o.req, context.Cause(ctx)) != nil {
				disconnect()
			}
		}
	})()
	streams := api.ClientStreams{Stdout: direct{c}, Stderr: c.err}
	if o.stdin && !c.isInputNull() || o.req.TTY { // a raw terminal that passes nothing on could not even be left by Ctrl-C
		streams.Stdin = wholeInput{ctx, c.in}
	}
	if o.req.TTY {
		restore, resize, err := c.rawTerminal(ctx, &o.req)
		if err != nil {
			return 0, err
		}
		defer restore()
		streams.Resize = resize
	}
	code, err := daemon.Exec(session, o.req, streams)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return 0, fmt.Errorf("the command did not end within --timeout: %w", ctx.Err())
	}
	return code, err
}

// forwardSignal uses a second connection, because unread input may block the first.
func forwardSignal(ctx context.Context, daemon *api.Client, of api.ExecRequest, cause error) error {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	req := api.ExecRequest{Actor: of.Actor, Task: of.Task, Run: of.Run, Session: of.Session, Signal: "SIGTERM"}
	if errors.Is(cause, signaled{syscall.SIGINT}) {
		req.Signal = "SIGINT"
	}
	_, err := daemon.Exec(ctx, req, api.ClientStreams{Stdout: io.Discard, Stderr: io.Discard})
	return err
}

// wholeInput is an input whose end counts only where the command was not interrupted: the Ctrl-C that ends gitopsctl ends whoever feeds it, too, and half an import would look like
// all of it.
type wholeInput struct {
	ctx context.Context
	in  io.Reader
}

// signalTime is how long the end of the input waits for a signal that may have caused it.
const signalTime = 50 * time.Millisecond

func (w wholeInput) Read(p []byte) (int, error) {
	n, err := w.in.Read(p)
	if errors.Is(err, io.EOF) {
		if !ctxtime.Sleep(w.ctx, signalTime) {
			err = w.ctx.Err()
		}
	}
	return n, err
}

// direct shows each piece of output at once.
type direct struct{ c *cli }

func (d direct) Write(p []byte) (int, error) {
	n, err := d.c.out.Write(p)
	return n, errors.Join(err, d.c.flush())
}

// rawTerminal hands the terminal over to the command: keys go there unread, and it learns the terminal's size. restore takes it back.
func (c *cli) rawTerminal(ctx context.Context, req *api.ExecRequest) (restore func(), sizes <-chan api.Size, err error) {
	file, ok := c.in.(*os.File)
	if !ok {
		return nil, nil, errNoTerminal
	}
	fd := int(file.Fd())
	before, err := term.MakeRaw(fd)
	if err != nil {
		return nil, nil, err
	}
	size := func() (api.Size, bool) {
		w, h, err := term.GetSize(fd)
		return api.Size{Columns: uint16(w), Rows: uint16(h)}, err == nil
	}
	req.Size, _ = size()
	changed, stop := watchResize()
	last := req.Size
	resize := make(chan api.Size)
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer close(resize)
		for {
			select {
			case <-ctx.Done():
				return
			case <-changed:
			}
			if s, ok := size(); ok && s != last {
				last = s
				select {
				case resize <- s:
				case <-ctx.Done():
					return
				}
			}
		}
	}()
	return func() {
		stop()
		cancel()
		<-done
		_ = term.Restore(fd, before)
	}, resize, nil
}
