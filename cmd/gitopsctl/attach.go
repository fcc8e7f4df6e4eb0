package main

import (
	"context"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

func (c *cli) attachCmd() *cobra.Command {
	var container string
	var linger time.Duration
	cmd := &cobra.Command{
		Use:   "attach TASK",
		Short: "Attach to the console of a task",
		Long: `Send lines to the standard input of a service with stdin_open, and print its new output. Ctrl-C
or the end of the input detaches, and the task keeps running. The audit trail records the user and
the task, but not the input.

` + taskHelp + `

Exit codes: 0 detached or the program exited, 2 error.`,
		Example: "  gitopsctl attach game/server\n" +
			"  echo save-all | gitopsctl attach game/server",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(taskNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			limited, cancel := c.limit(cmd.Context(), readLimit)
			defer cancel()
			task, name, err := c.findContainer(limited, args[0], container)
			if err != nil {
				return err
			}
			ctx, cancel := c.limit(cmd.Context(), 0)
			defer cancel()
			if c.inTTY {
				c.note("attached to %s; press Ctrl-D to detach", task.ID)
			}
			access := api.TaskAccess{Task: task.ID, Container: name, Actor: c.actor()}
			err = api.Attach.Run(ctx, c.daemon(), access, io.MultiReader(c.in, delayedEnd{ctx, linger}), direct{c})
			if cmd.Context().Err() != nil { // Ctrl-C detaches
				return nil
			}
			return err
		},
	}
	cmd.Flags().StringVarP(&container, "container", "c", "",
		"attach to the container with this `name` (default: the main container)")
	cmd.Flags().DurationVar(&linger, "linger", 0, "after the end of the input, wait this `duration` longer for a slow reply")
	return cmd
}

// delayedEnd is an empty input that ends after a delay.
type delayedEnd struct {
	ctx   context.Context
	delay time.Duration
}

func (d delayedEnd) Read([]byte) (int, error) {
	ctxtime.Sleep(d.ctx, d.delay)
	return 0, io.EOF
}
