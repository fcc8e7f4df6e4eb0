package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) hookCmd() *cobra.Command {
	return parent("hook", "Report addresses, ready nodes and capacity to your infrastructure",
		`Send the floating addresses, the ready nodes and requests for machines to one webhook or command, which
can update a cloud address, a load balancer or a group of machines.`,
		c.hookSetCmd(), c.hookShowCmd(), c.hookRemoveCmd())
}

func (c *cli) hookSetCmd() *cobra.Command {
	var spec api.HookSpec
	var secretFile, caFile string
	cmd := &cobra.Command{
		Use: "set [URL]", Short: "Set or replace the hook",
		Long: `Set the hook, replacing all of its settings. Without URL and --command, the URL is read from standard
input. The URL and the key are stored encrypted. With --command, the leader runs the program that
its agent names with --hook-command; the API cannot choose a program.

With --max-nodes, the hook is also asked for a node when a task fits nowhere, and is offered idle
workers without data for removal.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl hook set https://example.org/hook --secret-file key\n" +
			"  gitopsctl hook set --command --min-nodes 3 --max-nodes 10",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			secret, secretErr := readNotifyFile("--secret-file", secretFile)
			ca, caErr := readNotifyFile("--ca-file", caFile)
			if err := cmp.Or(c.only(), secretErr, caErr); err != nil {
				return err
			}
			if len(args) == 0 && !spec.Command {
				url, err := c.readSecret(cmd.Context(), "the URL")
				if err != nil {
					return err
				}
				args = append(args, strings.TrimSpace(string(url)))
			}
			spec.URL, spec.Secret, spec.CA = api.Word(cmp.Or(args...)), api.Word(secret), ca
			return c.operate(cmd.Context(), api.HookSet.With(api.Operation{}, spec))
		},
	}
	f := cmd.Flags()
	f.BoolVar(&spec.Command, "command", false, "run the servers' --hook-command instead of calling a webhook")
	f.StringVar(&secretFile, "secret-file", "", "`file` with the signing key of the webhook")
	f.StringVar(&caFile, "ca-file", "", "`file` with the CA certificates of the webhook")
	f.IntVar(&spec.MinNodes, "min-nodes", 0, "smallest `number` of nodes to ask for")
	f.IntVar(&spec.MaxNodes, "max-nodes", 0, "largest `number` of nodes to ask for (default: send no capacity)")
	f.DurationVar((*time.Duration)(&spec.GrowAfter), "grow-after", 30*time.Second,
		"ask for a node after a task has fit nowhere for this `duration`")
	f.DurationVar((*time.Duration)(&spec.IdleAfter), "idle-after", 10*time.Minute,
		"offer a worker for removal after it was idle for this `duration`")
	return cmd
}

func (c *cli) hookShowCmd() *cobra.Command {
	return &cobra.Command{
		Use: "show", Short: "Show the hook and its latest message",
		Long:    "Show the hook and its latest message. The URL and the key are never shown.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl hook show -o json",
		Args:    cobra.NoArgs,
		RunE: c.reading(func(ctx context.Context, _ []string) error {
			info, err := api.HookShow.Call(ctx, c.daemon(), struct{}{})
			if err != nil {
				return err
			}
			return c.print(c.hookTable(info), info)
		}),
	}
}

func (c *cli) hookTable(info api.HookInfo) *table {
	t := &table{columns: []string{"FIELD", "VALUE"}}
	add := func(name, value string) { t.add(name, text(name), text(value)) }
	names := func(nodes []api.HookNode) string {
		var all []string
		for _, node := range nodes {
			all = append(all, node.Name)
		}
		return strings.Join(all, ", ")
	}
	delivery := "pending"
	if info.Delivered {
		delivery = "delivered"
	} else if info.Error != "" {
		delivery = "failing: " + info.Error
	}
	add("receiver", cmp.Or(info.Host, "command"))
	add("delivery", delivery)
	add("last sent", c.when(info.LastSent))
	add("ready nodes", names(info.Message.ReadyNodes))
	for _, a := range info.Message.Addresses {
		add("address", a.Address+" on "+a.Node.Name)
	}
	if capacity := info.Message.Capacity; capacity != nil {
		add("nodes", fmt.Sprintf("%d, wants %d (bounds %d to %d)",
			capacity.Nodes, capacity.WantedNodes, info.MinNodes, info.MaxNodes))
		add("removable", names(capacity.Removable))
	}
	return t
}

func (c *cli) hookRemoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "rm", Aliases: []string{"remove"}, Short: "Remove the hook",
		Long:    "Remove the hook. It receives no final message.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl hook rm",
		Args:    cobra.NoArgs,
		RunE: c.running(func(ctx context.Context, _ []string) error {
			return c.operate(ctx, api.HookRemove.With(api.Operation{}, struct{}{}))
		}),
	}
}
