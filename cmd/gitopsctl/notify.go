package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) notifyCmd() *cobra.Command {
	remove := c.notifyActionCmd("rm", "Remove a destination and its undelivered notifications", api.NotifyRemove)
	remove.Aliases = []string{"remove"}
	return parent("notify", "Manage notification destinations",
		"Send deployments, rollbacks and outages to a webhook, a chat, a phone or a mail server.",
		c.notifyAddCmd(), c.notifyListCmd(), remove,
		c.notifyActionCmd("test", "Send a test notification from the leader", api.NotifyTest))
}

func (c *cli) notifyAddCmd() *cobra.Command {
	var spec api.NotifySpec
	var secretFile, caFile string
	var delay time.Duration
	cmd := &cobra.Command{
		Use: "add NAME [URL]", Short: "Add or replace a notification destination",
		Long: `Add or replace a notification destination. Without URL, it is read from standard input, which
keeps it out of the shell history. The URL and the secret are stored encrypted.

A heartbeat gets no messages. The leader requests its URL every minute, so that a monitor such as
Healthchecks or Uptime Kuma can report that the cluster has fallen silent.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl notify add chat --type slack --severity warning < url.txt\n" +
			"  gitopsctl notify add hook https://example.org/hook --secret-file key --stack 'shop-*'",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			secret, secretErr := readNotifyFile("--secret-file", secretFile)
			ca, caErr := readNotifyFile("--ca-file", caFile)
			if err := cmp.Or(c.only(), secretErr, caErr); err != nil {
				return err
			}
			if len(args) == 1 {
				url, err := c.readSecret(cmd.Context(), "the URL")
				if err != nil {
					return err
				}
				args = append(args, strings.TrimSpace(string(url)))
			}
			if cmd.Flags().Changed("delay") {
				spec.Delay = new(manifest.Duration(delay))
			}
			spec.Name, spec.URL, spec.Secret, spec.CA = args[0], api.Word(args[1]), api.Word(secret), ca
			return c.operate(cmd.Context(), api.NotifyAdd.With(api.Operation{}, spec))
		},
	}
	f := cmd.Flags()
	f.StringVar(&spec.Type, "type", api.NotifyWebhook,
		"`type` of the destination: webhook, slack, discord, ntfy, telegram, gotify, apprise, smtp or heartbeat")
	f.StringArrayVar(&spec.Stacks, "stack", nil, "report only stacks that match this `pattern` (repeatable)")
	f.StringVar((*string)(&spec.Severity), "severity", "info", "lowest `severity` to send: info, warning or error")
	f.DurationVar((*time.Duration)(&spec.GroupWindow), "group-window", 5*time.Minute,
		"group further changes of a reported problem for this `duration`")
	f.DurationVar(&delay, "delay", 90*time.Second, "send an outage once it has lasted this `duration`; 0 sends at once")
	f.BoolVar(&spec.Logs, "logs", false, "add the last log lines of a failed task, with its known secrets masked")
	f.StringVar(&secretFile, "secret-file", "", "`file` with the signing key, token or password")
	f.StringVar(&caFile, "ca-file", "", "`file` with the CA certificates of the server")
	f.StringVar(&spec.From, "from", "", "sender `address` for smtp")
	f.StringArrayVar(&spec.To, "to", nil, "recipient `address` for smtp (repeatable)")
	return cmd
}

// readNotifyFile reads an optional file. The API rejects one that reaches the size limit.
func readNotifyFile(flag, path string) (string, error) {
	if path == "" {
		return "", nil
	}
	file, err := os.Open(path)
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, manifest.MaxSecret))
	return strings.TrimSpace(string(data)), err
}

func (c *cli) notifyListCmd() *cobra.Command {
	list := func(client *api.Client, ctx context.Context) ([]api.NotifyInfo, error) {
		return api.NotifyList.Call(ctx, client, struct{}{})
	}
	head := table{columns: []string{"NAME", "TYPE", "HOST", "STACKS", "SEVERITY", "PENDING", "LAST SENT", "ERROR"}}
	return listCmd(c, "List notification destinations", "List the destinations with their filters and delivery status.",
		head, list, func(t *table, d api.NotifyInfo) {
			t.add(d.Name, text(d.Name), text(d.Type), text(d.Host), text(cmp.Or(strings.Join(d.Stacks, " "), "all")),
				text(string(d.Severity)), text(strconv.Itoa(d.Pending)), text(c.when(d.LastSent)), text(d.Error))
		})
}

func (c *cli) notifyActionCmd(verb, summary string, action api.Action[api.NotifyName]) *cobra.Command {
	return &cobra.Command{
		Use: verb + " NAME", Short: summary, Long: summary + ".\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl notify " + verb + " chat",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, action.With(api.Operation{}, api.NotifyName{Name: args[0]}))
		}),
	}
}
