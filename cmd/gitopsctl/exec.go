package main

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
)

// exitExec says that a command could not be run, as apart from one that failed.
const exitExec = 125

type execOptions struct {
	task  string
	stdin bool
	req   api.ExecRequest
}

func (c *cli) execCmd() *cobra.Command {
	var o execOptions
	cmd := &cobra.Command{
		Use:   "exec TASK -- COMMAND [ARGUMENT…]",
		Short: "Run a command in a task",
		Long: `Run a command in a task's container. The audit trail records the user and the task, but not the
command.

` + taskHelp + `

Exit codes: that of the command, or 125 if it could not be run.`,
		Example: "  gitopsctl exec -it shop/web -- sh\n" +
			"  gitopsctl exec -i shop/db -- psql -U postgres < dump.sql",
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: c.complete(oneOf(taskNames)),
	}
	o.bind(cmd, func(ctx context.Context) (int, error) {
		if len(o.req.Command) == 0 {
			return 0, errors.New("exec needs a command")
		}
		return c.exec(ctx, o)
	})
	cmd.Flags().StringVarP(&o.req.Container, "container", "c", "",
		"run in the container with this `name` (default: the main container)")
	return cmd
}

// bind gives a command the arguments, flags and exit codes that exec and run share.
func (o *execOptions) bind(cmd *cobra.Command, run func(context.Context) (int, error)) {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 1 && strings.HasPrefix(args[1], "-") && args[1] != "--" { // flags after the target
			if err := cmd.Flags().Parse(args[1:]); err != nil {
				return exitCode{exitExec, err}
			}
			args = append(args[:1], cmd.Flags().Args()...)
		}
		o.task, o.req.Command = args[0], args[1:]
		if len(o.req.Command) > 0 && o.req.Command[0] == "--" { // flags end at the target, so the separator is left
			o.req.Command = o.req.Command[1:]
		}
		code, err := run(cmd.Context())
		if err != nil && cmd.Context().Err() == nil {
			return exitCode{exitExec, err}
		}
		return errors.Join(err, exit(code))
	}
	f := cmd.Flags()
	f.SetInterspersed(false)
	f.BoolVarP(&o.stdin, "interactive", "i", false, "forward standard input (implied by -t)")
	f.BoolVarP(&o.req.TTY, "tty", "t", false, "allocate a terminal")
	f.StringVarP(&o.req.User, "user", "u", "", "run as this `user` or UID (default: the container's user)")
	f.StringVar(&o.req.WorkingDir, "workdir", "", "run in this `directory`")
	f.StringArrayVarP(&o.req.Env, "env", "e", nil, "set an environment variable, as `KEY=VALUE` (repeatable)")
}

var errNoTerminal = errors.New("standard input is not a terminal: omit -t")

func (c *cli) exec(ctx context.Context, o execOptions) (int, error) {
	if o.req.TTY && !c.inTTY {
		return 0, errNoTerminal
	}
	limited, cancel := c.limit(ctx, readLimit)
	task, container, err := c.findContainer(limited, o.task, o.req.Container)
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
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	streams := api.ClientStreams{Stdout: direct{c}, Stderr: c.err}
	if o.stdin || o.req.TTY { // a raw terminal that passes nothing on could not even be left by Ctrl-C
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
	return c.daemon().Exec(ctx, o.req, streams)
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
		if !await.Sleep(w.ctx, signalTime) {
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
