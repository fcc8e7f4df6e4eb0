package main

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) completionCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "completion bash|zsh|fish|powershell",
		Short: "Generate a shell completion script",
		Long: `Generate a script that completes commands, flags and the names of stacks, services and tasks.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl completion bash > /etc/bash_completion.d/gitopsctl\n" +
			"  gitopsctl completion zsh > \"${fpath[1]}/_gitopsctl\"\n" +
			"  gitopsctl completion fish > ~/.config/fish/completions/gitopsctl.fish",
		Args:      cobra.ExactArgs(1),
		ValidArgs: []string{"bash", "zsh", "fish", "powershell"},
		RunE: func(cmd *cobra.Command, args []string) error {
			root := cmd.Root()
			switch args[0] {
			case "bash":
				return root.GenBashCompletionV2(c.out, true)
			case "zsh":
				return root.GenZshCompletion(c.out)
			case "fish":
				return root.GenFishCompletion(c.out, true)
			case "powershell":
				return root.GenPowerShellCompletionWithDesc(c.out)
			}
			return api.NotFoundf("shell", args[0], []string{"bash", "zsh", "fish", "powershell"})
		},
	}
	return cmd
}

// completeLimit is how long a person's Tab waits for the daemon.
const completeLimit = time.Second

// complete offers names out of the daemon's status; none when it does not answer.
func (c *cli) complete(names func(args []string, st api.Status) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmp.Or(cmd.Context(), context.Background()), completeLimit)
		defer cancel()
		st, err := c.daemon().Status(ctx, "")
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return names(args, st), cobra.ShellCompDirectiveNoFileComp
	}
}

// completeFirst offers names for the first argument only, as the daemon has them.
func (c *cli) completeFirst(names func(ctx context.Context) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(cmp.Or(cmd.Context(), context.Background()), completeLimit)
		defer cancel()
		return slices.Compact(slices.Clone(names(ctx))), cobra.ShellCompDirectiveNoFileComp
	}
}

// oneOf offers names for the first argument only.
func oneOf(names func(api.Status) []string) func([]string, api.Status) []string {
	return func(args []string, st api.Status) []string {
		if len(args) > 0 {
			return nil
		}
		return names(st)
	}
}

func stackNames(st api.Status) []string {
	var out []string
	for _, s := range st.Stacks {
		out = append(out, s.Name)
	}
	return out
}

func sourceNames(st api.Status) []string {
	var out []string
	for _, s := range st.Sources {
		out = append(out, s.Name)
	}
	return out
}

// serviceNames are the stacks, and each service of theirs.
func serviceNames(st api.Status) []string {
	var out []string
	for _, s := range st.Stacks {
		out = append(out, s.Name)
		for _, svc := range s.Services {
			for _, name := range append([]string{svc.Name}, svc.Joined...) {
				out = append(out, s.Name+"/"+name)
			}
		}
	}
	return out
}

// taskNames are the services, and each task of theirs.
func taskNames(st api.Status) []string {
	out := serviceNames(st)
	for _, t := range allTasks(st) {
		out = append(out, t.ID)
	}
	return out
}
