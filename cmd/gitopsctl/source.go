package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// sourceOptions are a source as flags: what is secret or long comes from files.
type sourceOptions struct {
	spec       api.SourceSpec
	interval   time.Duration
	token      string
	key        string
	passphrase string
	knownHosts string
	ca         string
	signers    string
	waitFor    []string
	test       bool
	forge      forgeOptions
}

const maxCredential = 1 << 20

func (o *sourceOptions) flags(f *pflag.FlagSet) {
	f.StringVar(&o.spec.Branch, "branch", "", "follow this `branch` (default: the remote's default branch)")
	f.StringVar(&o.spec.Tag, "tag", "", "follow this `tag`")
	f.StringVar(&o.spec.TagRange, "tag-range", "", "follow the highest tag in this `range` of versions, such as '>=1.2 <2'")
	f.StringArrayVar(&o.waitFor, "wait-for", nil, "deploy a commit once this `check` has passed on the forge (repeatable)")
	f.StringVar(&o.spec.Path, "path", "", "`directory` that contains the stacks")
	f.DurationVar(&o.interval, "interval", 0, "poll `interval` (default 30s, and more often during work)")
	f.StringVar(&o.spec.Verify, "verify", "", "required commit or tag signature: none, ssh or gpg")
	f.StringVar(&o.signers, "signers-file", "", "allowed_signers file (ssh) or armored keyring (gpg)")
	f.StringVar(&o.spec.Username, "username", "", "https: user `name` (default: the user in the URL, or git)")
	f.StringVar(&o.token, "token-file", "", "https: file with a token or password; - reads standard input")
	f.StringVar(&o.ca, "ca-file", "", "https: PEM file with additional CA certificates")
	f.BoolVar(&o.spec.PlainHTTP, "plain-http", false,
		"allow http:// for the repository and its forge; the token is sent unencrypted")
	f.StringVar(&o.key, "key-file", "", "ssh: private key file")
	f.StringVar(&o.passphrase, "passphrase-file", "", "ssh: file with the key's passphrase; - reads standard input")
	f.StringVar(&o.knownHosts, "known-hosts-file", "", "ssh: known_hosts file (default: the daemon's own)")
	o.forge.flags(f)
}

// fill reads the files that the flags name.
func (o *sourceOptions) fill(ctx context.Context, in io.Reader) error {
	o.spec.Interval = manifest.Duration(o.interval)
	o.spec.WaitFor = strings.Join(o.waitFor, "\n")
	if o.token == "-" && o.passphrase == "-" {
		return errors.New("--token-file and --passphrase-file cannot both read standard input; use a file for one")
	}
	for _, f := range []struct {
		path string
		into *string
		line bool // one line: its end does not belong to it
	}{{o.token, &o.spec.Token, true}, {o.passphrase, &o.spec.Passphrase, true}, {o.key, &o.spec.Key, false}, {o.knownHosts, &o.spec.KnownHosts, false},
		{o.ca, &o.spec.CA, false}, {o.signers, &o.spec.Signers, false}} {
		if f.path == "" {
			continue
		}
		b, err := readCredential(ctx, in, f.path)
		if err != nil {
			return err
		}
		*f.into = string(b)
		if f.line {
			*f.into = strings.TrimRight(*f.into, "\r\n")
		}
	}
	return o.forge.fill(&o.spec)
}

// readCredential reads a file, or for - the standard input.
func readCredential(ctx context.Context, in io.Reader, path string) ([]byte, error) {
	if path == "-" {
		return interruptible(ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(in, maxCredential)) })
	}
	return readFile(path, maxCredential)
}

func (c *cli) sourceCmd() *cobra.Command {
	return parent("source", "Manage Git sources", `Add, change, list, test and remove Git sources.`,
		c.sourceAddCmd(), c.sourceSetCmd(), c.sourceListCmd(), c.sourceTestCmd(), c.sourceRemoveCmd())
}

func (c *cli) sourceAddCmd() *cobra.Command {
	var o sourceOptions
	cmd := &cobra.Command{
		Use:   "add NAME URL",
		Short: "Add or replace a Git source",
		Long: `Add a Git repository as a source, or replace all settings of the source with that name.
URL is https://, ssh://, user@host:path, or a directory on the daemon's machine.
A server without TLS needs --plain-http.
The first revision waits for "gitopsctl approve" unless you pass --yes.

For a new token or another single setting, use "gitopsctl source set". A replaced source that loses
its branch, tag, path, checks or signature check waits for approval, unless you pass --yes. Without
--forge and --previews, its previews are deleted with their volumes.

With --forge, each pull request gets a comment with its plan and a commit status.

With --policy, the repository holds the policy for all stacks (policy.yaml, exemptions.yaml and
your own rules) instead of stacks. A cluster has one policy source, and its newest valid revision
takes effect immediately. Do not give the authors of stacks write access to it.

Exit codes: 0 success, 1 --test failed and nothing was added, 2 error.`,
		Example: `  gitopsctl source add apps https://git.example.com/acme/apps.git --token-file token --test
  gitopsctl source add apps git@git.example.com:acme/apps.git --key-file deploy_key --tag v1`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.spec.Name, o.spec.URL = args[0], args[1]
			if err := c.only(); err != nil {
				return err
			}
			if err := o.fill(cmd.Context(), c.in); err != nil {
				return err
			}
			if o.test {
				rep, err := c.testSource(cmd.Context(), o.spec)
				if err != nil {
					return err
				}
				if !rep.OK() {
					if err := c.printReport(rep); err != nil {
						return err
					}
					return exit(exitDifferent)
				}
			}
			return c.operate(cmd.Context(), api.Operation{Kind: api.OpSourceAdd, SourceSpec: &o.spec})
		},
	}
	o.flags(cmd.Flags())
	cmd.Flags().BoolVar(&o.spec.Yes, "yes", false, "approve the first revision, or the loss of settings")
	cmd.Flags().BoolVar(&o.spec.Policy, "policy", false, "use the source for policy instead of stacks")
	cmd.Flags().BoolVar(&o.test, "test", false, "test the source first, and add it only if the test passes")
	return cmd
}

func (c *cli) sourceListCmd() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List Git sources",
		Long:    "List Git sources.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl source ls",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return c.get(cmd.Context(), getOptions{kind: "sources"}) },
	}
}

func (c *cli) sourceTestCmd() *cobra.Command {
	var o sourceOptions
	cmd := &cobra.Command{
		Use:   "test NAME | URL",
		Short: "Test a source and show which step fails",
		Long: `Test a source step by step: URL, credentials, server, ref, commit, signature, path and forge.
The commit is fetched and verified as in a sync, but nothing is deployed.
NAME tests an existing source with its stored credentials. URL tests a new one.

Exit codes: 0 success, 1 a step failed, 2 error.`,
		Example: `  gitopsctl source test apps
  gitopsctl source test https://git.example.com/acme/apps.git --token-file token`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(sourceNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			if err := o.fill(ctx, c.in); err != nil {
				return err
			}
			if strings.ContainsAny(args[0], "/:") {
				o.spec.Name, o.spec.URL = "new", args[0]
			} else {
				o.spec.Name = args[0]
			}
			rep, err := c.testSource(ctx, o.spec)
			if err != nil {
				return err
			}
			if err := c.printReport(rep); err != nil {
				return err
			}
			if !rep.OK() {
				return exit(exitDifferent)
			}
			return nil
		}),
	}
	o.flags(cmd.Flags())
	return cmd
}

func (c *cli) testSource(ctx context.Context, s api.SourceSpec) (api.SourceReport, error) {
	ctx, cancel := c.limit(ctx, writeLimit)
	defer cancel()
	return c.daemon().TestSource(ctx, s)
}

func (c *cli) printReport(rep api.SourceReport) error {
	if c.structured() {
		return c.printData(rep)
	}
	for _, s := range rep.Steps {
		mark := c.paint(report.Good, "ok    ")
		if !s.OK {
			mark = c.paint(report.Bad, "failed")
		}
		fmt.Fprintf(c.out, "%-12s %s  %s\n", report.CleanLine(s.Name), mark, report.CleanLine(s.Detail))
	}
	return nil
}

func (c *cli) sourceRemoveCmd() *cobra.Command {
	yes := false
	cmd := &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove"}, Short: "Remove a source and its stacks",
		Long: `Remove a source. Its stacks are stopped and removed; their volumes are kept.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl source rm apps",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(sourceNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			if !yes {
				if err := c.askSourceRemove(ctx, args[0]); err != nil {
					return err
				}
			}
			return c.operate(ctx, api.Operation{Kind: api.OpSourceRemove, Source: args[0]})
		}),
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return cmd
}

func (c *cli) askSourceRemove(whole context.Context, name string) error {
	ctx, cancel := c.limit(whole, readLimit) // for the daemon: a person may take longer
	defer cancel()
	st, err := c.daemon().Status(ctx, "")
	if err != nil {
		return err
	}
	if len(st.Only) > 0 {
		return fmt.Errorf("removing a source requires a cluster-wide token; this token is limited to %s",
			strings.Join(st.Only, ", "))
	}
	for _, s := range st.Sources {
		switch {
		case s.Name != name:
		case s.Policy:
			question := "policy source " + name + " will be removed, and the default policy applies"
			if info, _ := api.GetPolicy.Call(ctx, c.daemon(), struct{}{}); info.Lifts != "" {
				question += "; that " + info.Lifts
			}
			return c.ask(whole, question, "--yes")
		default:
			return c.ask(whole, fmt.Sprintf("source %s and its %s will be removed", name, plural(s.Stacks, "stack")), "--yes")
		}
	}
	return api.NotFoundf("source", name, sourceNames(st))
}
