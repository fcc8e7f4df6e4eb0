package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) secretCmd() *cobra.Command {
	return parent("secret", "Manage external secrets and generated values",
		`Manage the secrets that Compose files declare as external. Values are stored encrypted and can
be read only by the tasks that mount them. "secret generated" manages what Helm charts generate.`,
		c.secretSetCmd(), c.secretListCmd(), c.secretRemoveCmd(), c.secretRevertCmd(), c.generatedCmd())
}

func (c *cli) secretSetCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpSecretSet}
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Set a secret from standard input",
		Long: `Set a secret to the exact bytes of standard input. On a terminal, prompt for the value. Tasks
that use the secret are replaced.

Any source can mount a secret unless --source or --stack limits it. A secret keeps its scope when
it is set again; --rescope replaces the scope with that of the flags, or removes it.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl secret set db_password < password.txt\n" +
			"  gitopsctl secret set shop_api_key --source shop < key.txt",
		Args: cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			value, err := c.readSecret(ctx, args[0])
			if err != nil {
				return err
			}
			c.warnAboutNewline(value)
			op.Secret = &api.SecretValue{Name: args[0], Value: value}
			return c.operate(ctx, op)
		}),
	}
	addScopeFlags(cmd, &op.Scope, "secret")
	cmd.Flags().BoolVar(&op.Rescope, "rescope", false, "replace the scope that the secret has")
	cmd.Flags().BoolVar(&op.Canary, "canary", false, "run the canary or blue-green steps, as a commit does")
	return cmd
}

func (c *cli) warnAboutNewline(value []byte) {
	if bytes.HasSuffix(value, []byte("\n")) && bytes.Count(value, []byte("\n")) == 1 {
		c.note("WARNING: the trailing newline is part of the value; use `printf %%s` to omit it")
	}
}

func (c *cli) readSecret(ctx context.Context, name string) ([]byte, error) {
	if file, ok := c.in.(*os.File); ok && c.inTTY {
		fmt.Fprintf(c.err, "Value of %s: ", report.CleanLine(name))
		value, err := readPassword(ctx, int(file.Fd()))
		fmt.Fprintln(c.err)
		if err == nil && len(value) == 0 {
			err = errors.New("no value was entered: nothing was changed")
		}
		return value, err
	}
	value, err := interruptible(ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(c.in, manifest.MaxSecret+1)) })
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the value: %w", err)
	case len(value) > manifest.MaxSecret:
		return nil, fmt.Errorf("the value is larger than %d bytes", manifest.MaxSecret)
	case len(value) == 0:
		return nil, errors.New("standard input is empty: nothing was changed")
	}
	return value, nil
}

// readPassword reads a line that the terminal does not show. However it ends, the terminal shows again what is typed.
func readPassword(ctx context.Context, fd int) ([]byte, error) {
	before, err := term.GetState(fd)
	if err != nil {
		return nil, err
	}
	value, err := interruptible(ctx, func() ([]byte, error) { return term.ReadPassword(fd) })
	restoreErr := term.Restore(fd, before)
	return value, errors.Join(err, restoreErr)
}

func (c *cli) secretListCmd() *cobra.Command {
	return listCmd(c, "List secrets",
		`List the secrets that users set or revisions provide. Values are never shown.`,
		table{columns: []string{"SECRET", "FROM", "CHANGED"}, wide: []string{"NODES"}}, (*api.Client).Secrets, func(t *table, s api.SecretInfo) {
			from := "user"
			if s.Stack != "" {
				from = "stack " + s.Stack
			} else if s.Scope.Source != "" {
				from += ", for " + s.Scope.String()
			}
			t.add(s.Name, text(s.Name), text(from), text(c.when(s.Since)), text(fmt.Sprint(s.Nodes)))
		})
}

func (c *cli) secretRemoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove"}, Short: "Remove a secret",
		Long: `Remove an external secret. Running tasks keep their copy. New tasks that need it wait until it
is set again.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl secret rm db_password",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, api.Operation{Kind: api.OpSecretRemove, Secret: &api.SecretValue{Name: args[0]}})
		}),
	}
}

func (c *cli) secretRevertCmd() *cobra.Command {
	return &cobra.Command{
		Use: "revert NAME", Short: "Return a secret to its previous value",
		Long: `Give a secret the last other value that a stack was deployed with. Use it after a new value was
rolled back. The value is kept for as long as that deployment is in the stack's history.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl secret revert db_password",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, api.Operation{Kind: api.OpSecretRevert, Secret: &api.SecretValue{Name: args[0]}})
		}),
	}
}
