package main

import (
	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) restartCmd() *cobra.Command {
	return c.stackOperation(&api.Operation{Kind: api.OpRestart}, "restart STACK[/SERVICE]",
		"Restart the tasks of a stack or service",
		`Replace each task with a new one of the same revision, following the service's update policy.`,
		"  gitopsctl restart shop/web")
}
