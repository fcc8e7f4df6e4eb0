package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func (c *cli) networkCmd() *cobra.Command {
	on := api.Operation{Kind: api.OpNetworkEnable}
	enable := c.stackOperation(&on, "enable [STACK[/SERVICE]]", "Enable virtual IPs and the routing mesh",
		`Enable virtual IPs, the routing mesh and Docker's DNS names for a service, a stack or all stacks.
No task restarts. Service names then resolve to a virtual IP, and published ports OPEN ON EVERY
NODE, except for ports with mode: host or a host address. Check your firewalls first.`,
		"  gitopsctl network enable shop\n  gitopsctl network enable")
	enable.Flags().StringVar(&on.Network.VIPRange, "vip-range", "", "allocate virtual IPs from this `CIDR`")
	off := api.Operation{Kind: api.OpNetworkDisable}
	disable := c.stackOperation(&off, "disable [STACK[/SERVICE]]", "Disable virtual IPs and the routing mesh",
		`Disable virtual IPs, the routing mesh and Docker's DNS names for a service, a stack or all stacks.
No task restarts. Service names then resolve to task addresses, and a published port answers only
on the nodes that run a task of the service.`,
		"  gitopsctl network disable shop/web")
	enable.Args, disable.Args = cobra.MaximumNArgs(1), cobra.MaximumNArgs(1)
	return parent("network", "Manage virtual IPs and explain network policy",
		`Manage virtual IPs and the routing mesh. New services use both. Services that were deployed by an
earlier version keep their DNS answers and open ports until you run network enable.`,
		enable, disable, c.networkExplainCmd())
}

func (c *cli) networkExplainCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "explain FROM TO:PORT",
		Short: "Explain whether network policy allows a connection",
		Long: `Explain whether the deployed network policy allows a connection, and name the deciding rule. FROM
and TO are services, tasks or IPv4 addresses. PORT is the container port, such as 5432 or 53/udp.
After a node's address it is the published port. Shared networks, published ports and public routes
are all considered. No packet is sent.

Exit codes: 0 allowed, 1 denied, 2 error.`,
		Example: "  gitopsctl network explain shop/web shop/db:5432\n" +
			"  gitopsctl network explain shop/web 192.0.2.7:53/udp",
		Args: cobra.ExactArgs(2),
		RunE: c.reading(func(ctx context.Context, args []string) error {
			to, port, ok := strings.Cut(args[1], ":")
			if !ok {
				return fmt.Errorf("%q has no port; use TO:PORT, such as shop/db:5432", args[1])
			}
			query := api.ConnectionQuery{From: args[0], To: to, Port: port}
			verdict, err := api.ExplainConnection.Call(ctx, c.daemon(), query)
			if err == nil {
				err = c.printConnection(verdict)
			}
			if err == nil && !verdict.Allowed {
				return exit(exitDifferent)
			}
			return err
		}),
	}
}

func (c *cli) printConnection(v api.ConnectionVerdict) error {
	if c.structured() {
		return c.printData(v)
	}
	results := map[bool]string{true: c.paint(report.Good, "allowed"), false: c.paint(report.Bad, "denied")}
	fmt.Fprintf(c.out, "%s: %s\n", results[v.Allowed], report.CleanLine(v.From+" -> "+v.To+":"+v.Port))
	for _, check := range v.Checks {
		fmt.Fprintf(c.out, "  %-8s %s: %s\n", check.Name, results[check.Allowed], report.CleanLine(check.Message))
	}
	if v.Mixed {
		fmt.Fprintln(c.out, "Other tasks of these services may connect. Name single tasks to see which.")
	}
	return nil
}
