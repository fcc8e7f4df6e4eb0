package main

import (
	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) restartCmd() *cobra.Command {
	op := &api.Operation{Kind: api.OpRestart}
	cmd := c.stackOperation(op, "restart STACK[/SERVICE]",
		"Restart the tasks of a stack or service",
		`Replace each task with a new one of the same revision, following the service's update policy.
As in Docker, the containers of a Compose service keep the files that they wrote.`+bareNameHelp,
		"  gitopsctl restart shop/web\n  gitopsctl restart shop/web --fresh")
	cmd.Flags().BoolVar(&op.Fresh, "fresh", false, "start from the image, without the files written outside mounts")
	return c.withBareNames(cmd)
}
