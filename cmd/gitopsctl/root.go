// Command gitopsctl is the command-line client of gitopsd. It shows status, plans and validates
// revisions, and requests operations.
//
// main passes the arguments and an [environment] to run. A command calls the daemon through
// api.Client, or renders a local directory, and prints the result. Results go to stdout; progress
// and errors go to stderr. Without a terminal there are no colors, prompts or relative times.
//
// Each command has its own file. Formatting is in cmd/internal/output and cluster/api/report.
package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cmd/internal/buildinfo"
)

// The exit codes that all commands share. What else a command returns is in its help.
const (
	exitOK          = 0
	exitDifferent   = 1
	exitError       = 2
	exitInterrupted = 130 // by Ctrl-C; 143 by SIGTERM
)

// How long a command waits when --timeout says nothing.
const (
	readLimit  = 30 * time.Second // for facts
	writeLimit = 5 * time.Minute  // for operations and plans, which may fetch
	waitLimit  = 10 * time.Minute // for sync --wait
)

// environment is the world around a command.
type environment struct {
	in                    io.Reader
	out, err              io.Writer
	inTTY, outTTY, errTTY bool
	columns               int // of the terminal, or 0
	getenv                func(string) string
	now                   func() time.Time
}

// system is the environment of a real run.
func system() environment {
	columns, _, _ := term.GetSize(int(os.Stdout.Fd())) // fails without a terminal
	return environment{
		columns: max(columns, 0), in: os.Stdin, out: os.Stdout, err: os.Stderr,
		inTTY: term.IsTerminal(int(os.Stdin.Fd())), outTTY: supportsEscapes(os.Stdout),
		errTTY: supportsEscapes(os.Stderr),
		getenv: os.Getenv, now: time.Now,
	}
}

// cli is what all commands share: the environment and the global options.
type cli struct {
	environment
	socket  string
	named   bool   // the socket was asked for with --socket
	context string // as --context has it
	exact   bool
	output  string
	noColor bool
	timeout time.Duration
	request string // id of a write, as --request-id has it; empty = a new one
	client  *api.Client

	reportedStale bool // the command has already warned that there is no leader
}

// exitCode ends a command with a code. What there is to say was said, unless err is set.
type exitCode struct {
	code int
	err  error
}

func (e exitCode) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e exitCode) Unwrap() error { return e.err }

// exit ends a command with a code, quietly. Code 0 is success.
func exit(code int) error {
	if code == exitOK {
		return nil
	}
	return exitCode{code: code}
}

// run is the program: it returns the exit code.
func run(ctx context.Context, args []string, env environment) int {
	c := &cli{environment: env}
	out := bufio.NewWriter(env.out)
	c.out = flusher{out}
	root := c.root()
	root.SetArgs(args)
	root.SetIn(env.in)
	root.SetOut(out)
	root.SetErr(env.err)
	err := root.ExecuteContext(ctx)
	if c.client != nil {
		if age := c.client.Age(); age > api.StaleAfter && !c.reportedStale {
			c.note("WARNING: no leader for %s. This data is stale. See `gitopsctl status`.", age.Round(time.Second))
		}
		c.client.Close()
	}
	if e := out.Flush(); err == nil && e != nil {
		err = fmt.Errorf("write the output: %w", e)
	}
	return c.code(ctx, err)
}

// flusher is a buffered stdout that feeds can flush.
type flusher struct{ *bufio.Writer }

// flush shows what was printed so far.
func (c *cli) flush() error {
	if f, ok := c.out.(flusher); ok {
		return f.Flush()
	}
	return nil
}

// code tells of an error and chooses the exit code.
func (c *cli) code(ctx context.Context, err error) int {
	var quiet exitCode
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &quiet):
		if quiet.err != nil {
			c.complain(quiet.err)
		}
		return quiet.code
	case ctx.Err() != nil: // whoever sent the signal knows
		var s signaled
		if errors.As(context.Cause(ctx), &s) {
			return s.code()
		}
		return exitInterrupted
	case errors.Is(err, context.DeadlineExceeded):
		c.complain(errors.New("timed out waiting for the daemon; increase --timeout or check its log"))
		return exitError
	}
	c.complain(err)
	return exitError
}

func (c *cli) complain(err error) {
	c.errReport().Error("gitopsctl:", err.Error())
	var refused *api.Error
	if errors.As(err, &refused) && refused.Reason != "" && refused.Kind == api.Denied {
		fmt.Fprintf(c.err, "gitopsctl: for details, run: gitopsctl explain %s\n", report.CleanLine(refused.Reason))
	}
}

// note tells of progress.
func (c *cli) note(format string, args ...any) {
	fmt.Fprintln(c.err, report.CleanText(fmt.Sprintf(format, args...)))
}

// noteWrapped prints one line of text to stderr, and continues it on indented lines.
func (c *cli) noteWrapped(text string) {
	fmt.Fprintln(c.err, report.Hang("", report.CleanLine(text), "    ", c.width()))
}

func (c *cli) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "gitopsctl",
		Short: "Inspect and control a gitopsd cluster",
		Long: `gitopsctl shows and controls what gitopsd runs. To change what runs, commit to Git.

Run "gitopsctl COMMAND --help" for the flags and examples of a command.
Exit codes: 0 success, 2 error, 130 interrupted, 143 terminated. Some commands define more.`,
		Example: "  gitopsctl status\n" +
			"  gitopsctl plan .\n" +
			"  gitopsctl sync shop --wait",
		Version:       buildinfo.Version(version),
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			c.named = cmd.Flags().Changed("socket")
			return c.prepare()
		},
	}
	root.SetVersionTemplate("gitopsctl {{.Version}}\n")
	root.Flags().Bool("version", false, "print the version of gitopsctl")
	root.CompletionOptions.DisableDefaultCmd = true
	socket := c.getenv("GITOPSCTL_SOCKET")
	if socket == "" {
		socket = api.DefaultSocket
	}
	f := root.PersistentFlags()
	f.SortFlags = false
	f.StringVarP(&c.output, "output", "o", "", "output `format`: wide, json, yaml or name (plan: also markdown)")
	f.StringVar(&c.socket, "socket", socket, "`path` of the daemon's socket (env GITOPSCTL_SOCKET)")
	f.StringVar(&c.context, "context", "",
		"`name` of the context to use, or local for the socket (env GITOPSCTL_CONTEXT)")
	f.BoolVar(&c.exact, "consistent", false, "confirm with the leader that the data is current")
	f.DurationVar(&c.timeout, "timeout", 0,
		"maximum `duration` (default: 30s for reads, 5m for writes and plans, 10m for sync and drain with --wait)")
	_ = root.RegisterFlagCompletionFunc("context", c.completeFirst(c.contextNames)) // the flag is there
	f.BoolVar(&c.noColor, "no-color", false, "disable colors (env NO_COLOR)")
	f.StringVar(&c.request, "request-id", "", "retry the write with this request `id`; it is applied only once")
	_ = f.MarkHidden("request-id") // the error that it is for names it
	c.addCommands(root)
	return root
}

// parent makes a command that only holds others.
func parent(use, short, long string, children ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Long: long}
	cmd.AddCommand(children...)
	return cmd
}

var outputs = []string{"", "wide", "json", "yaml", "name", "markdown"}

// prepare checks the global options.
func (c *cli) prepare() error {
	if !slices.Contains(outputs, c.output) {
		return fmt.Errorf("unknown output format %q: use wide, json, yaml or name", c.output)
	}
	if c.timeout < 0 {
		return fmt.Errorf("--timeout %s must be positive", c.timeout)
	}
	if c.getenv("NO_COLOR") != "" || c.getenv("TERM") == "dumb" {
		c.noColor = true
	}
	return nil
}

// daemon is the client of the daemon: on the socket, or of the context that is used.
func (c *cli) daemon() *api.Client {
	if c.client == nil {
		c.client = c.connect()
		c.client.RefuseOutdatedAgent()
		if c.exact {
			c.client.AskLeader()
		}
	}
	return c.client
}

// limit bounds a command by --timeout, or by usual where that is not set. A usual of 0 is no bound.
func (c *cli) limit(ctx context.Context, usual time.Duration) (context.Context, context.CancelFunc) {
	d := c.timeout
	if d == 0 {
		d = usual
	}
	if d == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, d)
}

// operate does one write and tells what became of it.
func (c *cli) operate(ctx context.Context, op api.Operation) error {
	res, err := c.write(ctx, op)
	if err != nil {
		return err
	}
	return c.printResult(res)
}

// write does one write.
func (c *cli) write(ctx context.Context, op api.Operation) (api.Result, error) {
	ctx, cancel := c.limit(ctx, writeLimit)
	defer cancel()
	op.ID, op.Actor = cmp.Or(c.request, op.ID, api.NewRequestID()), c.actor()
	res, err := c.daemon().Operate(ctx, op)
	switch kind := api.KindOf(err); {
	case err == nil:
	case kind == api.Unknown || ctx.Err() != nil:
		c.note("the result of request %s is unknown; retry with --request-id %s, which applies it only once",
			op.ID, op.ID)
	case kind == api.NoQuorum:
		c.note("nothing was changed")
	}
	return res, err
}

func (c *cli) printResult(res api.Result) error {
	if c.structured() {
		return c.printData(res)
	}
	fmt.Fprintln(c.out, report.CleanLine(api.ShortCommits(res.Message)))
	return nil
}

// actor names the person for the history: behind sudo, the one who called it.
func (c *cli) actor() string {
	if who := c.getenv("SUDO_USER"); who != "" {
		return who
	}
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return ""
}

// ask puts a question to the person at the terminal. Without one the answer is no, and flag says what to write instead.
func (c *cli) ask(ctx context.Context, question, flag string) error {
	if !c.inTTY || !c.errTTY {
		return fmt.Errorf("%s; cannot prompt without a terminal: pass %s to confirm", question, flag)
	}
	fmt.Fprintf(c.err, "%s. Continue? [y/N] ", report.CleanLine(question))
	line, err := interruptible(ctx, func() (string, error) {
		l, err := bufio.NewReader(c.in).ReadString('\n')
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return l, err
	})
	if err != nil {
		return err
	}
	if a := strings.ToLower(strings.TrimSpace(line)); a != "y" && a != "yes" {
		return errors.New("nothing was changed")
	}
	return nil
}

// interruptible gives up a read of the standard input when ctx ends. The read itself can't be ended: it lasts until the program does.
func interruptible[T any](ctx context.Context, read func() (T, error)) (T, error) {
	type result struct {
		v   T
		err error
	}
	done := make(chan result, 1)
	go func() {
		v, err := read()
		done <- result{v, err}
	}()
	select {
	case r := <-done:
		return r.v, r.err
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}
