package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/contexts"
)

// connect makes the client that the options ask for. The first of these that is said counts: --context, --socket, GITOPSCTL_CONTEXT, GITOPSCTL_SOCKET, context use.
func (c *cli) connect() *api.Client {
	name := c.context
	if name == "" && !c.named {
		name = c.getenv("GITOPSCTL_CONTEXT")
		if name == "" && c.getenv("GITOPSCTL_SOCKET") == "" {
			all, err := contexts.Load(c.getenv)
			if err != nil {
				return broken(err)
			}
			name = all.Current
		}
	}
	if name == "" || name == contexts.Local {
		return api.NewClient(c.socket)
	}
	options, err := c.remote(name)
	if err != nil {
		return broken(err)
	}
	return api.NewRemoteClient(options)
}

// broken is the client of a daemon that can't be asked.
func broken(err error) *api.Client {
	refused, ok := errors.AsType[*api.Error](err)
	if !ok {
		refused = api.Invalidf("%v", err)
	}
	return api.NewClientTo("", func(context.Context) (net.Conn, error) { return nil, refused })
}

// remote is how the cluster of a context is reached.
func (c *cli) remote(name string) (api.RemoteOptions, error) {
	all, err := contexts.Load(c.getenv)
	if err != nil {
		return api.RemoteOptions{}, err
	}
	o, err := all.Options(name)
	o.Now = c.now
	return o, err
}

func (c *cli) contextCmd() *cobra.Command {
	return parent("context", "Manage connections to remote clusters",
		`Manage connections to remote clusters. Contexts are stored in gitopsd/contexts.json under
XDG_CONFIG_HOME (default: ~/.config, or APPDATA on Windows). The built-in context local uses
this machine's socket.`,
		c.contextAddCmd(), c.contextListCmd(), c.contextUseCmd(), c.contextRemoveCmd())
}

func (c *cli) contextAddCmd() *cobra.Command {
	var tokenFile, caFile, pin string
	cmd := &cobra.Command{
		Use: "add NAME HOST:PORT[,HOST:PORT...]", Short: "Add or replace a context",
		Long: `Add or replace a context. Give the cluster port of any node, as shown by node show. With several
addresses, the first that responds is used.

Create the token with access create. It pins the cluster's root certificate. After a CA
rotation, use --ca or --pin to trust the new root.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl context add home 192.0.2.7:7440 --token-file token\n" +
			"  gitopsctl --context home status",
		Args: cobra.ExactArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			one := contexts.Cluster{Addresses: strings.Split(args[1], ",")}
			word, err := os.ReadFile(tokenFile)
			if err != nil {
				return fmt.Errorf("--token-file: %w", err)
			}
			token, err := api.ParseAccessToken(string(word))
			if err != nil {
				return fmt.Errorf("--token-file %s: %w", tokenFile, err)
			}
			if pin != "" {
				if err := token.Root.UnmarshalText([]byte(pin)); err != nil {
					return fmt.Errorf("--pin: %w", err)
				}
			}
			one.Token = token.Word()
			if caFile != "" {
				roots, err := os.ReadFile(caFile)
				if err != nil {
					return fmt.Errorf("--ca: %w", err)
				}
				one.Roots = string(roots)
			}
			return c.addContext(args[0], one)
		},
	}
	f := cmd.Flags()
	f.StringVar(&tokenFile, "token-file", "", "read the access token from this `file`")
	f.StringVar(&caFile, "ca", "", "trust the root certificates in this PEM `file`")
	f.StringVar(&pin, "pin", "", "trust the root certificate with this `fingerprint`")
	_ = cmd.MarkFlagRequired("token-file") // the flag is there
	cmd.MarkFlagsMutuallyExclusive("ca", "pin")
	return cmd
}

func (c *cli) addContext(name string, one contexts.Cluster) error {
	err := contexts.Update(c.getenv, func(all *contexts.File) error { return all.Add(name, one) })
	if err != nil {
		return err
	}
	c.note("saved context %s; `gitopsctl context use %s` makes it the default", name, name)
	return nil
}

func (c *cli) contextListCmd() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List contexts",
		Long: `List the contexts. An asterisk marks the default.

Exit codes: 0 success, 2 error.`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if err := c.only("name"); err != nil {
				return err
			}
			all, err := contexts.Load(c.getenv)
			if err != nil {
				return err
			}
			type row struct {
				Name      string   `json:"name"`
				Current   bool     `json:"current"`
				Addresses []string `json:"addresses"`
				Token     string   `json:"token,omitempty"` // its id
			}
			rows := []row{{contexts.Local, all.Current == "", []string{c.socket}, ""}}
			for _, name := range slices.Sorted(maps.Keys(all.Contexts)) {
				one := all.Contexts[name]
				r := row{name, all.Current == name, one.Addresses, ""}
				if t, err := api.ParseAccessToken(one.Token); err == nil {
					r.Token = t.ID()
				}
				rows = append(rows, r)
			}
			t := &table{columns: []string{"", "CONTEXT", "ADDRESS", "TOKEN"}}
			for _, r := range rows {
				mark := " "
				if r.Current {
					mark = "*"
				}
				t.add(r.Name, cell{text: mark}, text(r.Name), text(strings.Join(r.Addresses, " ")), text(r.Token))
			}
			return c.print(t, rows)
		},
	}
}

func (c *cli) contextUseCmd() *cobra.Command {
	return &cobra.Command{
		Use: "use NAME", Short: "Set the default context",
		Long: `Set the default context. The flags --context and --socket and the variables GITOPSCTL_CONTEXT
and GITOPSCTL_SOCKET override it.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl context use home\n" +
			"  gitopsctl context use local",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.contextNames),
		RunE: func(_ *cobra.Command, args []string) error {
			name := args[0]
			err := contexts.Update(c.getenv, func(all *contexts.File) error { return all.Use(name) })
			if err == nil {
				c.note("the default context is now %s", name)
			}
			return err
		},
	}
}

func (c *cli) contextRemoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove"}, Short: "Remove a context",
		Long: `Remove a context and its stored token. The token stays valid until you revoke it with access rm.
If the context was the default, local becomes the default.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl context rm home",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.contextNames),
		RunE: func(_ *cobra.Command, args []string) error {
			return contexts.Update(c.getenv, func(all *contexts.File) error { return all.Remove(args[0]) })
		},
	}
}

// contextNames are those that a person may complete.
func (c *cli) contextNames(context.Context) []string {
	all, _ := contexts.Load(c.getenv) // without any, there is nothing to complete
	return all.Names()
}
