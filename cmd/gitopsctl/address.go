package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func (c *cli) addressCmd() *cobra.Command {
	return parent("address", "Manage floating addresses and DNS records",
		`Lead clients to the nodes that are ready: through a floating address that moves between them, through
DNS records for routes, or through a health endpoint for your load balancer.`,
		c.addressAddCmd(), c.addressListCmd(), c.addressMoveCmd(), c.addressRemoveCmd(),
		c.addressSetCmd(), c.addressShowCmd(), c.addressRecordsCmd())
}

func (c *cli) addressAddCmd() *cobra.Command {
	var spec api.AddressSpec
	cmd := &cobra.Command{
		Use: "add ADDRESS", Short: "Add a floating address",
		Long: `Add an IPv4 or IPv6 address that one ready node holds, and wait until a node has it. The address
serves all routes and published ports. It must be unused and outside the range of your DHCP server.

Exit codes: 0 success, 2 error, 4 no node can take the address, 5 timeout.`,
		Example: "  gitopsctl address add 192.0.2.10\n  gitopsctl address add 2001:db8::10 --routed",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			spec.Address = args[0]
			return c.changeAddress(ctx, api.AddressAdd.With(api.Operation{}, spec), args[0])
		}),
	}
	cmd.Flags().StringVar(&spec.Interface, "interface", "",
		"`name` of the interface on every node (default: the one whose subnet has the address)")
	cmd.Flags().BoolVar(&spec.Routed, "routed", false, "use no ARP or NDP, because the hook has a provider route the address")
	return cmd
}

func (c *cli) addressMoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "move ADDRESS NODE", Short: "Hand a floating address over to another node",
		Long: `Hand a floating address over to a ready node, and wait until the previous node has released it.

Exit codes: 0 success, 2 error, 4 the node did not take the address, 5 timeout.`,
		Example: "  gitopsctl address move 192.0.2.10 n2",
		Args:    cobra.ExactArgs(2),
		RunE: c.running(func(ctx context.Context, args []string) error {
			op := api.AddressMove.With(api.Operation{Node: args[1]}, api.AddressRef{Address: args[0]})
			return c.changeAddress(ctx, op, args[0])
		}),
	}
}

// changeAddress sends an operation and waits until a node holds the address: op.Node, if that is set.
func (c *cli) changeAddress(parent context.Context, op api.Operation, address string) error {
	ctx, cancel := c.limit(parent, waitLimit)
	defer cancel()
	res, err := c.write(ctx, op)
	if err != nil {
		return err
	}
	if err := errors.Join(c.printResult(res), c.flush()); err != nil {
		return err
	}
	addr, _ := netip.ParseAddr(address) // the agent has accepted it
	var info api.AddressInfo
	err = c.until(ctx, "", res.Index, func(api.Status) (bool, error) {
		status, err := api.AddressShow.Call(ctx, c.daemon(), struct{}{})
		if err != nil {
			return false, err
		}
		at := slices.IndexFunc(status.Addresses, func(a api.AddressInfo) bool { return a.Address == addr.String() })
		if at < 0 {
			return false, fmt.Errorf("%s was removed: see `gitopsctl audit`", addr)
		}
		if info = status.Addresses[at]; info.State == api.AddressPending && len(info.Problems) > 0 {
			return false, exitCode{exitStuck, fmt.Errorf("%s; the nodes keep trying until you run `gitopsctl address rm %s`",
				info.Problems[0].Message, addr)}
		}
		return info.State == api.AddressHeld, nil
	})
	if err != nil && ctx.Err() != nil && parent.Err() == nil {
		return exitCode{exitTimeout, fmt.Errorf("timed out waiting for %s: see `gitopsctl address ls`", addr)}
	}
	if err == nil && op.Node != "" {
		var node api.NodeInfo
		if node, err = c.daemon().Node(ctx, op.Node); err == nil && node.Name != info.Node {
			return exitCode{exitStuck, fmt.Errorf("%s did not take %s, so %s holds it", node.Name, addr, info.Node)}
		}
	}
	if err == nil {
		c.note("%s holds %s", info.Node, addr)
	}
	return err
}

func (c *cli) addressRemoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "rm ADDRESS", Aliases: []string{"remove"}, Short: "Remove a floating address",
		Long:    "Remove a floating address. Its connections end.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl address rm 192.0.2.10",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, api.AddressRemove.With(api.Operation{}, api.AddressRef{Address: args[0]}))
		}),
	}
}

func (c *cli) addressListCmd() *cobra.Command {
	list := func(client *api.Client, ctx context.Context) ([]api.AddressInfo, error) {
		status, err := api.AddressShow.Call(ctx, client, struct{}{})
		return status.Addresses, err
	}
	head := table{columns: []string{"ADDRESS", "NODE", "STATE", "REASON"}, wide: []string{"INTERFACE", "MESSAGE"}}
	cmd := listCmd(c, "List floating addresses", "List the floating addresses and the nodes that hold them.",
		head, list, func(t *table, a api.AddressInfo) {
			problem, message, link := text(""), "", a.Interface
			if len(a.Problems) > 0 {
				problem, message = cell{a.Problems[0].ID, report.Bad}, a.Problems[0].Message
			}
			if a.Routed {
				link = "(routed)"
			}
			t.add(a.Address, text(a.Address), text(a.Node), text(a.State), problem, text(link), text(message))
		})
	cmd.Example = "  gitopsctl address ls -o wide"
	return cmd
}

func (c *cli) addressRecordsCmd() *cobra.Command {
	list := func(client *api.Client, ctx context.Context) ([]api.DNSRecordInfo, error) {
		status, err := api.AddressShow.Call(ctx, client, struct{}{})
		return status.Records, err
	}
	head := table{columns: []string{"HOST", "ADDRESSES", "REASON"}, wide: []string{"MESSAGE"}}
	cmd := listCmd(c, "List the DNS records of routes", "List the A and AAAA records that gitopsd has published.",
		head, list, func(t *table, r api.DNSRecordInfo) {
			t.add(r.Host, text(r.Host), text(strings.Join(r.Addresses, ",")), cell{r.Problem.ID, report.Bad}, text(r.Problem.Message))
		})
	cmd.Use, cmd.Aliases, cmd.Example = "records", nil, "  gitopsctl address records"
	return cmd
}

// addressFlags binds a flag to each setting, with its current value as the default.
func addressFlags(s *api.AddressSettings) *pflag.FlagSet {
	f := pflag.NewFlagSet("address", pflag.ContinueOnError)
	f.Uint16Var(&s.HealthPort, "health-port", s.HealthPort, "`port` on which every node serves /ready; 0 disables it")
	f.DurationVar((*time.Duration)(&s.DrainDelay), "drain-delay", s.DrainDelay.Std(),
		"`duration` for load balancers and resolvers to drop a node before it drains (initially 10s)")
	f.StringSliceVar(&s.DNSZones, "dns-zones", s.DNSZones, "`zones` in which the hosts of routes get A and AAAA records")
	f.StringVar(&s.DNSTarget, "dns-target", s.DNSTarget,
		"`target` of the records: nodes (initially), floating, or none to delete them")
	f.DurationVar((*time.Duration)(&s.DNSTTL), "dns-ttl", s.DNSTTL.Std(), "`duration` for which resolvers may cache (initially 1m)")
	return f
}

// withSettings returns a command body that first reads the settings of a feature.
func withSettings[T any](c *cli, show api.Endpoint[struct{}, T], run func(context.Context, T) error) func(*cobra.Command, []string) error {
	return c.running(func(ctx context.Context, _ []string) error {
		limited, cancel := c.limit(ctx, readLimit)
		defer cancel()
		status, err := show.Call(limited, c.daemon(), struct{}{})
		if err != nil {
			return err
		}
		return run(ctx, status)
	})
}

func (c *cli) addressSetCmd() *cobra.Command {
	flags := addressFlags(&api.AddressSettings{})
	cmd := &cobra.Command{
		Use: "set", Short: "Configure DNS records and the health endpoint",
		Long: `Change the settings that you name. DNS records use the provider of "gitopsctl ingress set". Records
that gitopsd did not create are never changed. Removing a zone leaves its records as they are.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl address set --dns-zones example.org --dns-target floating\n" +
			"  gitopsctl address set --health-port 8081 --drain-delay 20s",
		Args: cobra.NoArgs,
		RunE: withSettings(c, api.AddressShow, func(ctx context.Context, status api.AddressStatus) error {
			update := api.AddressSettingsUpdate{Settings: status.Settings, Version: status.Version}
			if err := copyChangedSettings(flags, addressFlags(&update.Settings)); err != nil {
				return err
			}
			return c.operate(ctx, api.AddressSet.With(api.Operation{}, update))
		}),
	}
	cmd.Flags().AddFlagSet(flags)
	return cmd
}

func (c *cli) addressShowCmd() *cobra.Command {
	return &cobra.Command{
		Use: "show", Short: "Show the settings of DNS records and the health endpoint",
		Long:    "Show the settings of DNS records and the health endpoint.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl address show",
		Args:    cobra.NoArgs,
		RunE: withSettings(c, api.AddressShow, func(_ context.Context, status api.AddressStatus) error {
			t := &table{columns: []string{"SETTING", "VALUE"}}
			addressFlags(&status.Settings).VisitAll(func(f *pflag.Flag) { t.add(f.Name, text(f.Name), text(settingText(f))) })
			return c.print(t, status.Settings)
		}),
	}
}
