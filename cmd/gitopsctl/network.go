package main

import (
	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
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
	return parent("network", "Manage virtual IPs and the routing mesh",
		`Manage virtual IPs and the routing mesh. New services use both. Services that were deployed by an
earlier version keep their DNS answers and open ports until you run network enable.`, enable, disable)
}
