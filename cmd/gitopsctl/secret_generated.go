package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func (c *cli) generatedCmd() *cobra.Command {
	return parent("generated", "Manage the values that Helm charts generate",
		`Manage the passwords, keys and certificates that Helm charts generate. A value is named by its
stack, its Secret, as NAME or NAMESPACE/NAME, and its key. These commands need the role admin.`,
		c.generatedListCmd(), c.generatedShowCmd(), c.generatedSetCmd(), c.generatedResetCmd())
}

func (c *cli) generatedListCmd() *cobra.Command {
	var q api.StackQuery
	query := func(client *api.Client, ctx context.Context) ([]api.GeneratedValue, error) {
		return api.ListGenerated.Call(ctx, client, q)
	}
	cmd := listCmd(c, "List generated values", "List the generated values of one stack or of all. Values are not shown.",
		table{columns: []string{"STACK", "SECRET", "KEY", "STATE", "EXPIRES"}, wide: []string{"RELEASE"}}, query,
		func(t *table, v api.GeneratedValue) {
			expires := "-"
			if !v.Expires.IsZero() {
				expires = v.Expires.Format(time.RFC3339)
			}
			t.add(v.Stack+" "+v.Secret+" "+v.Key,
				text(v.Stack), text(v.Secret), text(v.Key), text(v.State), text(expires), text(cmp.Or(v.Release, "-")))
		})
	cmd.Use, cmd.Args, cmd.Example = "ls [STACK]", cobra.MaximumNArgs(1), "  gitopsctl secret generated ls shop"
	cmd.PreRun = func(_ *cobra.Command, args []string) { q.Stack = strings.Join(args, "") }
	return cmd
}

// withGeneratedKeys makes a command take the arguments STACK SECRET KEY.
func (c *cli) withGeneratedKeys(cmd *cobra.Command, run func(context.Context, api.GeneratedKeys) error) *cobra.Command {
	var in api.GeneratedKeys
	cmd.Flags().StringVar(&in.Source, "source", "", "`name` of the source, for a stack that is not deployed yet")
	cmd.RunE = c.running(func(ctx context.Context, args []string) error {
		in.Stack, in.Secret, in.Keys = args[0], args[1], args[2:]
		return run(ctx, in)
	})
	return cmd
}

func (c *cli) generatedShowCmd() *cobra.Command {
	return c.withGeneratedKeys(&cobra.Command{
		Use: "show STACK SECRET KEY", Short: "Print a generated value", Args: cobra.ExactArgs(3),
		Long: `Print the exact bytes of a generated value. An event records who did that. With -o json or
-o yaml, the field secret has the value in base64.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl secret generated show shop shop-db password",
	}, func(ctx context.Context, in api.GeneratedKeys) error {
		res, err := c.write(ctx, api.ShowGenerated.With(api.Operation{}, in))
		if err != nil {
			return err
		} else if c.structured() {
			return c.printData(res)
		}
		value, err := base64.StdEncoding.DecodeString(string(res.Secret))
		if err != nil {
			return fmt.Errorf("decode the value: %w", err)
		}
		if c.outTTY && !strings.HasSuffix(string(value), "\n") {
			value = append(value, '\n')
		}
		_, err = c.out.Write(value)
		return err
	})
}

func (c *cli) generatedSetCmd() *cobra.Command {
	return c.withGeneratedKeys(&cobra.Command{
		Use: "set STACK SECRET KEY", Short: "Set a generated value from standard input", Args: cobra.ExactArgs(3),
		Long: `Give a key the exact bytes of standard input, in place of what the chart generates. On a terminal,
prompt for the value. The stack need not exist yet. Tasks that use the value are replaced; a
password that a database has stored does not change.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl secret generated set shop shop-db password < password.txt",
	}, func(ctx context.Context, in api.GeneratedKeys) (err error) {
		if in.Value, err = c.readSecret(ctx, in.Keys[0]); err != nil {
			return err
		}
		c.warnAboutNewline(in.Value)
		return c.operate(ctx, api.SetGenerated.With(api.Operation{}, in))
	})
}

func (c *cli) generatedResetCmd() *cobra.Command {
	var yes bool
	cmd := c.withGeneratedKeys(&cobra.Command{
		Use: "reset STACK SECRET KEY...", Short: "Have a chart generate values again", Args: cobra.MinimumNArgs(3),
		Long: `Discard generated values, so that the chart generates new ones. Keys that are made from the same
random value change too, such as a certificate and its private key. Data that needs an old value
becomes inaccessible.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl secret generated reset shop shop-tls tls.crt",
	}, func(ctx context.Context, in api.GeneratedKeys) error {
		if !yes {
			question := fmt.Sprintf("Discard %s of Secret %s, although data may need it?", strings.Join(in.Keys, ", "), in.Secret)
			if err := c.ask(ctx, report.CleanLine(question), "--yes"); err != nil {
				return err
			}
		}
		return c.operate(ctx, api.ResetGenerated.With(api.Operation{}, in))
	})
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return cmd
}
