// Package reference generates documentation from a command tree: a Markdown page, man pages, and
// the list of commands and flags that compatibility tests pin. The output is reproducible.
package reference

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// commands returns cmd and its descendants, except for cobra's help command.
func commands(cmd *cobra.Command, includeHidden bool) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		if sub.Name() != "help" && (includeHidden || !sub.Hidden) {
			all = append(all, commands(sub, includeHidden)...)
		}
	}
	return all
}

// Surface lists every command, alias, flag and shorthand, including hidden ones, in sorted order.
func Surface(root *cobra.Command) []string {
	var lines []string
	for _, cmd := range commands(root, true) {
		path := cmd.CommandPath()
		lines = append(lines, path)
		for _, alias := range cmd.Aliases {
			lines = append(lines, path+" alias "+alias)
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Name == "help" {
				return
			}
			lines = append(lines, fmt.Sprintf("%s --%s %s", path, f.Name, f.Value.Type()))
			if f.Shorthand != "" {
				lines = append(lines, fmt.Sprintf("%s -%s --%s", path, f.Shorthand, f.Name))
			}
		})
	}
	slices.Sort(lines)
	return lines
}

type option struct{ syntax, description string }

func visibleOptions(flags *pflag.FlagSet) []option {
	var out []option
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		value, description := pflag.UnquoteUsage(f)
		syntax := strings.TrimSpace("--" + f.Name + " " + value)
		if f.Shorthand != "" {
			syntax = "-" + f.Shorthand + ", " + syntax
		}
		if !slices.Contains([]string{"", "false", "0", "0s", "[]"}, f.DefValue) {
			description += " (default " + f.DefValue + ")"
		}
		out = append(out, option{syntax, description})
	})
	return out
}

func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// Markdown returns the reference page of a program.
func Markdown(root *cobra.Command) string {
	var b strings.Builder
	cell := strings.NewReplacer("|", `\|`, "<", "&lt;", "\n", " ").Replace
	fmt.Fprintf(&b, "# %s reference\n\n<!-- Generated from the help by `go test ./cmd/%[1]s -update`. -->\n\n",
		root.Name())
	b.WriteString("| Command | Purpose |\n|---|---|\n")
	all := commands(root, false)
	for _, cmd := range all {
		fmt.Fprintf(&b, "| [%s](#%s) | %s |\n", cmd.CommandPath(), pageName(cmd), cell(cmd.Short))
	}
	for _, cmd := range all {
		fmt.Fprintf(&b, "\n## %s\n\n```text\n%s\n```\n\n", cmd.CommandPath(), cmd.UseLine())
		// Help indents preformatted lines by two spaces, and Markdown by four.
		fmt.Fprintln(&b, strings.ReplaceAll(cmp.Or(cmd.Long, cmd.Short), "\n  ", "\n    "))
		if len(cmd.Aliases) > 0 {
			fmt.Fprintf(&b, "\nAliases: `%s`\n", strings.Join(cmd.Aliases, "`, `"))
		}
		if options := visibleOptions(cmd.LocalFlags()); len(options) > 0 {
			b.WriteString("\n| Flag | Description |\n|---|---|\n")
			for _, o := range options {
				fmt.Fprintf(&b, "| `%s` | %s |\n", cell(o.syntax), cell(o.description))
			}
		}
		if cmd.Example != "" {
			fmt.Fprintf(&b, "\n```text%s\n```\n", strings.ReplaceAll("\n"+cmd.Example, "\n  ", "\n"))
		}
	}
	return b.String()
}

// ManCommand returns a hidden command that writes the man pages of the program it is added to.
func ManCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIRECTORY",
		Short:  "Write the man pages to a directory",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(self *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			for _, cmd := range commands(self.Root(), false) {
				if err := os.WriteFile(filepath.Join(args[0], pageName(cmd)+".1"), manPage(cmd), 0o644); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// roff escapes text so that no part of it is read as a request or an escape sequence.
func roff(text string) string {
	escaper := strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "…", "...", "\n.", "\n\\&.")
	return escaper.Replace("\n" + text)[1:]
}

func manPage(cmd *cobra.Command) []byte {
	var b bytes.Buffer
	name := pageName(cmd)
	fmt.Fprintf(&b, ".TH %s 1 \"\" gitopsd \"gitopsd manual\"\n", roff(strings.ToUpper(name)))
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n", roff(name), roff(cmd.Short))
	fmt.Fprintf(&b, ".SH SYNOPSIS\n%s\n", roff(cmd.UseLine()))
	fmt.Fprintf(&b, ".SH DESCRIPTION\n%s\n", strings.ReplaceAll(roff(cmp.Or(cmd.Long, cmd.Short)), "\n\n", "\n.PP\n"))
	if options := append(visibleOptions(cmd.LocalFlags()), visibleOptions(cmd.InheritedFlags())...); len(options) > 0 {
		b.WriteString(".SH OPTIONS\n")
		for _, o := range options {
			fmt.Fprintf(&b, ".TP\n\\fB%s\\fR\n%s\n", roff(o.syntax), roff(o.description))
		}
	}
	if cmd.Example != "" {
		fmt.Fprintf(&b, ".SH EXAMPLES\n.nf\n%s\n.fi\n", roff(cmd.Example))
	}
	b.WriteString(".SH SEE ALSO\n")
	for _, other := range commands(cmd.Root(), false) {
		if other == cmd.Parent() || other.Parent() == cmd {
			fmt.Fprintf(&b, ".BR %s (1)\n", roff(pageName(other)))
		}
	}
	return b.Bytes()
}
