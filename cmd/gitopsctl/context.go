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
	return parent("context", "Clusters to reach over the network", `Make clusters known that are reached over the network, list them, choose one, and forget them. They are kept in gitopsd/contexts.json below
XDG_CONFIG_HOME (~/.config). Without one, gitopsctl asks the daemon on this machine's socket, which is the context local.`,
		c.contextAddCmd(), c.contextListCmd(), c.contextUseCmd(), c.contextRemoveCmd())
}

func (c *cli) contextAddCmd() *cobra.Command {
	var tokenFile, caFile, pin string
	cmd := &cobra.Command{
		Use: "add NAME HOST:PORT[,HOST:PORT...]", Short: "Make a cluster known that is reached over the network",
		Long: `Make a cluster known that is reached over the network, or replace what is known of it. The address is that of any node's port, as node show tells it; of several, the first
that answers is asked. The token is one of access create. It pins the cluster's root, so nothing else is needed to know that the right cluster answers; --ca or --pin name
another root, as after a rotation.

Exit codes: 0 done, 2 error.`,
		Example: "  gitopsctl context add home 192.0.2.7:7946 --token-file token\n  gitopsctl --context home status",
		Args:    cobra.ExactArgs(2),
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
	f.StringVar(&tokenFile, "token-file", "", "the `file` with the access token")
	f.StringVar(&caFile, "ca", "", "a `file` with the cluster's roots, in PEM form")
	f.StringVar(&pin, "pin", "", "the `fingerprint` of the cluster's root")
	_ = cmd.MarkFlagRequired("token-file") // the flag is there
	cmd.MarkFlagsMutuallyExclusive("ca", "pin")
	return cmd
}

func (c *cli) addContext(name string, one contexts.Cluster) error {
	err := contexts.Update(c.getenv, func(all *contexts.File) error { return all.Add(name, one) })
	if err != nil {
		return err
	}
	c.note("context %s is known; `gitopsctl context use %s` makes it the one that is asked", name, name)
	return nil
}

func (c *cli) contextListCmd() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the clusters that are known",
		Long: "List the clusters that are known. That with * is asked where nothing else is said.\n\nExit codes: 0 done, 2 error.",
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
		Use: "use NAME", Short: "Choose the cluster that is asked where nothing else is said",
		Long:              "Choose the cluster that is asked where neither --context nor GITOPSCTL_CONTEXT nor a socket is named; local is this machine's socket.\n\nExit codes: 0 done, 2 error.",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.contextNames),
		RunE: func(_ *cobra.Command, args []string) error {
			name := args[0]
			err := contexts.Update(c.getenv, func(all *contexts.File) error { return all.Use(name) })
			if err == nil {
				c.note("%s is asked from now on", name)
			}
			return err
		},
	}
}

func (c *cli) contextRemoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove"}, Short: "Forget a cluster",
		Long: `Forget a cluster, and the access token for it. The token is still good: access rm ends it. Where the cluster was the one that is asked, the socket is from now on.

Exit codes: 0 done, 2 error.`,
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
