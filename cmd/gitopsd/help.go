package main

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagGroups orders the help of the agent's flags by patterns of their names. A flag is in the first group that
// matches it.
var flagGroups = []struct{ title, patterns string }{
	{"Git source", "source source-* branch tag path yes cluster token-file key-file known-hosts-file verify " +
		"signers-file interval git-* max-*-size webhook*"},
	{"Web UI", "ui ui-url ui-cert-file ui-key-file"},
	{"This node", "name instance data-dir run-dir socket log-level engine-label generic-resource"},
	{"More machines", "join token bind advertise"},
	{"Policy and limits", "policy* default-*"},
	{"Images", "plain-http registry-* image-history pull-*"},
	{"Metrics", "metrics*"},
	{"Single sign-on", "ui-oidc-*"},
	{"Network", "overlay* mtu forwarding pool block-bits"},
	{"Failure detection", "raft-profile failure-timeout restart-grace"},
	{"Runtime and plugins", "containerd snapshotter keeper plugin-dir cdi-spec-dir *-command"},
}

// groupAgentFlags groups the flags in the help of the commands that have those of the agent.
func groupAgentFlags(root *cobra.Command) {
	for _, cmd := range root.Commands() {
		if cmd.Flags().Lookup("source") == nil {
			continue
		}
		cmd.SetUsageFunc(func(cmd *cobra.Command) error {
			_, err := fmt.Fprintf(cmd.OutOrStderr(), "Usage:\n  %s\n\nExamples:\n%s\n%s", cmd.UseLine(), cmd.Example,
				groupedFlags(cmd))
			return err
		})
	}
}

// groupedFlags lists the flags of a command. Those of no group are its own, and come first.
func groupedFlags(cmd *cobra.Command) string {
	var left []*pflag.Flag
	for _, flags := range []*pflag.FlagSet{cmd.LocalFlags(), cmd.InheritedFlags()} {
		flags.VisitAll(func(f *pflag.Flag) { left = append(left, f) })
	}
	take := func(title, patterns string) string {
		set := pflag.NewFlagSet(title, pflag.ContinueOnError)
		set.SortFlags = false
		for pattern := range strings.FieldsSeq(patterns) {
			left = slices.DeleteFunc(left, func(f *pflag.Flag) bool {
				matches, _ := path.Match(pattern, f.Name) // the patterns are valid
				if matches {
					set.AddFlag(f)
				}
				return matches
			})
		}
		return "\n" + title + ":\n" + set.FlagUsagesWrapped(100)
	}
	var groups strings.Builder
	for _, g := range flagGroups {
		groups.WriteString(take(g.title, g.patterns))
	}
	return take("Flags", "*") + groups.String()
}
