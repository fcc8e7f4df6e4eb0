package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

const versionTimeout = 5 * time.Second

func versionCmd(o *options) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Show the versions of this program and of the running agent",
		Long:    "Show the version of this program, and of the running agent if it is reachable. They differ until an upgraded\nagent is restarted.",
		Example: "  gitopsd version",
		Args:    cobra.NoArgs,
		PreRunE: o.prepare,
		Run: func(cmd *cobra.Command, _ []string) {
			fmt.Fprintf(cmd.OutOrStdout(), "gitopsd %s\n", cmd.Root().Version)
			ctx, cancel := context.WithTimeout(cmd.Context(), versionTimeout)
			defer cancel()
			client := api.NewClient(o.socket)
			defer client.Close()
			agent, err := client.Version(ctx)
			if err != nil {
				fmt.Fprintln(cmd.ErrOrStderr(), err)
				return
			}
			fmt.Fprintf(cmd.OutOrStdout(), "agent   %s on %s, log format %d, at entry %d\n",
				agent.Version, agent.Node, agent.Format, agent.Index)
		},
	}
}
