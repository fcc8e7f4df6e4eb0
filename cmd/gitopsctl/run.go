package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// runEndLimit is how long run waits for the removal of its task, also after Ctrl-C.
const runEndLimit = 15 * time.Second

type runOptions struct {
	execOptions
	version string
	noDeps  bool
}

func (c *cli) runCmd() *cobra.Command {
	o := runOptions{execOptions: execOptions{req: api.ExecRequest{Run: true}}}
	cmd := &cobra.Command{
		Use:   "run STACK/SERVICE -- [COMMAND [ARGUMENT…]]",
		Short: "Run a command in a new task of a service",
		Long: `Run one command with the image, entrypoint, variables, networks and data of a service, as docker
compose run --rm does. The service need not be running. The task gets no ports or traffic, and is
removed when the command ends. The audit trail records the user and the service, but not the command.

The service may be behind a profile. If it has data, its own program is refused until you stop it.
Standard input is forwarded, and the command gets a terminal if you have one.

` + sessionHelp + `

Exit codes: that of the command, or 125 if it could not be run.`,
		Example: "  gitopsctl run shop/web -- ./manage.py migrate\n" +
			"  gitopsctl run --revision git -d shop/web -- ./manage.py migrate\n" +
			"  gitopsctl run --entrypoint sh shop/web",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(serviceNames)),
	}
	c.bindExec(cmd, &o.execOptions, func(ctx context.Context) (int, error) { return c.runOneOff(ctx, o) })
	f := cmd.Flags()
	f.String("entrypoint", "", "replace the entrypoint with this `program`, which may have quoted arguments")
	f.StringVar(&o.version, "revision", "", "use this `version` if they differ: git or running")
	f.BoolVar(&o.req.Force, "force", false, "allow the service's own program beside it, such as nginx -t (admin only)")
	f.BoolVar(&o.noDeps, "no-deps", false, "do not warn about stopped dependencies, which run never starts")
	f.Bool("rm", true, "has no effect, because the task is always removed")
	return cmd
}

func (c *cli) runOneOff(ctx context.Context, o runOptions) (int, error) {
	stack, service, _ := strings.Cut(o.task, "/")
	if stack == "" || service == "" {
		return 0, errors.New("run needs a service, as STACK/SERVICE")
	}
	begin := api.Operation{
		Kind: api.OpRun, ID: cmp.Or(c.request, api.NewRequestID()), Stack: stack, Service: service,
		Version: o.version, Force: o.req.Force,
	}
	res, err := c.write(ctx, begin)
	if begin.Version = c.askVersion(ctx, err); begin.Version != "" {
		res, err = c.write(ctx, begin)
	}
	if err != nil {
		return 0, err
	}
	if missing := res.MissingDependencies; missing != "" && !o.noDeps {
		c.note("warning: these dependencies are not running, and run does not start them: %s", missing)
	}
	o.req.Task = state.OneOffID(stack, begin.ID)
	limited, cancel := c.limit(ctx, readLimit)
	defer cancel()
	if err := c.waitFor(limited, res.Index, func() (bool, error) { return true, nil }); err != nil { // this node may lag
		return 0, err
	}
	code, err := c.runSession(ctx, o.execOptions)
	continues := err == nil && o.req.Detach || err != nil && ctx.Err() == nil && mayStillRun(err)
	if !continues {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), runEndLimit)
		defer cancel()
		_, _ = c.daemon().Operate(ctx, api.Operation{ // otherwise the task ends by itself
			Kind: api.OpRunEnd, ID: api.NewRequestID(), Actor: c.actor(), Stack: stack, Service: service, Task: o.req.Task,
		})
	}
	return code, err
}

// askVersion asks the user at a terminal to choose among the versions that an error offers. Otherwise it returns "".
func (c *cli) askVersion(ctx context.Context, err error) string {
	choice, ok := errors.AsType[*api.Error](err)
	offersChoice := ok && choice.Kind == api.Conflict && len(choice.Names) > 0
	if !offersChoice || !c.inTTY || !c.errTTY {
		return ""
	}
	difference := api.ShortCommits(choice.Message)
	fmt.Fprintf(c.err, "%s.\nWhich version? [%s] ", report.CleanLine(difference), report.CleanLine(strings.Join(choice.Names, "/")))
	answer, _ := interruptible(ctx, func() (string, error) { return bufio.NewReader(c.in).ReadString('\n') })
	return strings.TrimSpace(answer)
}

// oneOffName matches the IDs of state.OneOffID without their stack.
var oneOffName = regexp.MustCompile(`^run-[0-9a-f]{8}\.1\.1$`)

// stopOneOff stops a one-off task, and waits until it is removed.
func (c *cli) stopOneOff(ctx context.Context, stack, task string) error {
	ctx, cancel := c.limit(ctx, waitLimit)
	defer cancel()
	isRemoved := func() (bool, error) {
		_, err := c.daemon().Inspect(ctx, task)
		return api.KindOf(err) == api.NotFound, nil
	}
	if isMissing, _ := isRemoved(); isMissing {
		return fmt.Errorf("%s is not running; see `gitopsctl logs %[1]s`", task)
	}
	res, err := c.write(ctx, api.Operation{Kind: api.OpRunEnd, Stack: stack, Task: task})
	if err != nil {
		return err
	}
	if err := c.waitFor(ctx, res.Index, isRemoved); err != nil {
		return fmt.Errorf("the stop is recorded, but not complete: %w", err)
	}
	return c.printResult(res)
}
