package main

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
)

// runEndLimit is how long run waits for the removal of its task, also after Ctrl-C.
const runEndLimit = 15 * time.Second

func (c *cli) runCmd() *cobra.Command {
	o := execOptions{req: api.ExecRequest{Run: true}}
	var entrypoint string
	cmd := &cobra.Command{
		Use:   "run STACK/SERVICE -- [COMMAND [ARGUMENT…]]",
		Short: "Run a command in a new task of a service",
		Long: `Run one command with the image, entrypoint, variables, networks and data of a service, as docker
compose run --rm does. The service need not be running. The task gets no ports or traffic, and is
removed when the command ends. The audit trail records the user and the service, but not the command.

If the service has data, its own program is refused until you stop the service.

Exit codes: that of the command, or 125 if it could not be run.`,
		Example: "  gitopsctl run shop/web -- ./manage.py migrate\n" +
			"  gitopsctl run -it --entrypoint sh shop/web",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(serviceNames)),
	}
	o.bind(cmd, func(ctx context.Context) (int, error) {
		if cmd.Flags().Changed("entrypoint") {
			o.req.Entrypoint = &entrypoint
		}
		return c.runOneOff(ctx, o)
	})
	cmd.Flags().StringVar(&entrypoint, "entrypoint", "", "replace the entrypoint with this `program`")
	cmd.Flags().Bool("rm", true, "has no effect, because the task is always removed")
	return cmd
}

func (c *cli) runOneOff(ctx context.Context, o execOptions) (int, error) {
	stack, service, _ := strings.Cut(o.task, "/")
	if stack == "" || service == "" {
		return 0, errors.New("run needs a service, as STACK/SERVICE")
	}
	if o.req.TTY && !c.inTTY {
		return 0, errNoTerminal
	}
	begin := api.Operation{Kind: api.OpRun, ID: cmp.Or(c.request, api.NewRequestID()), Stack: stack, Service: service}
	res, err := c.write(ctx, begin)
	if err != nil {
		return 0, err
	}
	o.req.Task = reconcile.OneOffID(stack, begin.ID)
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), runEndLimit)
		defer cancel()
		_, _ = c.daemon().Operate(ctx, api.Operation{ // otherwise the task ends by itself
			Kind: api.OpRunEnd, ID: api.NewRequestID(), Actor: c.actor(), Stack: stack, Service: service, Task: o.req.Task,
		})
	}()
	limited, cancel := c.limit(ctx, readLimit)
	defer cancel()
	if err := c.waitFor(limited, res.Index, func() (bool, error) { return true, nil }); err != nil { // this node may lag
		return 0, err
	}
	return c.runSession(ctx, o)
}
