package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cmd/internal/buildinfo"
)

// version is set by the linker.
var version = "unknown"

func (c *cli) versionCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Show the client and daemon versions",
		Long: `Show the version of gitopsctl, and of the daemon if it is reachable.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl version",
		Args:    cobra.NoArgs,
		RunE: c.reading(func(ctx context.Context, _ []string) error {
			if c.structured() {
				daemon, err := c.daemon().Version(ctx)
				out := struct {
					Client string       `json:"client"`
					Daemon *api.Version `json:"daemon,omitempty"`
				}{Client: buildinfo.Version(version)}
				if err == nil {
					out.Daemon = &daemon
				}
				return c.printData(out)
			}
			fmt.Fprintf(c.out, "gitopsctl %s\n", buildinfo.Version(version))
			daemon, err := c.daemon().Ping(ctx)
			if err != nil {
				c.note("%s", err)
				return nil
			}
			fmt.Fprintf(c.out, "gitopsd   %s on %s, log format %d, at entry %d\n",
				report.CleanLine(daemon.Version), report.CleanLine(daemon.Node), daemon.Format, daemon.Index)
			return nil
		}),
	}
}
