package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cmd/internal/reference"
	"github.com/gitopsd/gitopsd/cmd/internal/usage"
)

func command(version string) *cobra.Command {
	o := &options{}
	root := &cobra.Command{
		Use:   "gitopsd",
		Short: "Run Compose stacks from Git on this machine",
		Long: `Run Compose stacks from Git on this machine.

Every flag has an environment variable: --data-dir is GITOPSD_DATA_DIR. Flags take precedence over
the environment, and the environment over /etc/default/gitopsd. That file is not read when a data
directory is given.`,
		Example:       "  sudo gitopsd check\n  sudo gitopsd install",
		Version:       version,
		SilenceUsage:  true,
		SilenceErrors: true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			err := o.loadDefaults(cmd, func() string { return o.service().SettingsFile() })
			o.overlayGiven, o.overlayPortGiven = cmd.Flags().Changed("overlay"), cmd.Flags().Changed("overlay-port")
			return err
		},
	}
	o.addGlobalFlags(root.PersistentFlags())
	root.AddCommand(runCmd(o, version), checkCmd(o), installCmd(o), uninstallCmd(o), importCmd(o),
		stopTasksCmd(o), teardownCmd(o), recoverCmd(o), restoreCmd(o), versionCmd(o), completionCmd(), reference.ManCommand())
	root.CompletionOptions.DisableDefaultCmd = true
	groupAgentFlags(root)
	usage.Tell(root)
	usage.ShortenSwitches(root)
	return root
}

// prepare is the PreRunE of the commands that act on an instance.
func (o *options) prepare(*cobra.Command, []string) error { return o.complete() }

func runCmd(o *options, version string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run the agent in the foreground",
		Long: `Run the agent in the foreground until it receives SIGINT or SIGTERM.

Containers, DNS and published ports keep working after the agent exits.`,
		Example: `  sudo gitopsd run --source https://git.example.org/acme/stacks.git
  sudo gitopsd run --join 192.0.2.10 --token TOKEN`,
		Args:    cobra.NoArgs,
		PreRunE: o.prepare,
		RunE:    func(cmd *cobra.Command, _ []string) error { return run(cmd.Context(), o, version) },
	}
	o.addAgentFlags(cmd.Flags())
	return cmd
}

func importCmd(o *options) *cobra.Command {
	return &cobra.Command{
		Use:   "import FILE...",
		Short: "Import images from OCI or Docker archives",
		Long: `Import images from OCI or Docker archives, for machines without a registry.

Archives may be compressed. Use - to read from standard input.`,
		Example: "  docker save shop:1 | gzip | ssh alpha sudo gitopsd import -",
		Args:    cobra.MinimumNArgs(1),
		PreRunE: o.prepare,
		RunE: func(cmd *cobra.Command, args []string) error {
			return importImages(cmd.Context(), o, args, cmd.InOrStdin(), cmd.OutOrStdout())
		},
	}
}

func stopTasksCmd(o *options) *cobra.Command {
	var onlyAtShutdown bool
	cmd := &cobra.Command{
		Use:   "stop-tasks",
		Short: "Stop all tasks on this machine gracefully",
		Long: `Stop all tasks on this machine, each with its stop signal and grace period, dependents first.

Stop the agent first. Nothing is removed, and the tasks start again with the agent. The installed
service runs this command when the machine shuts down.`,
		Example: "  sudo systemctl stop gitopsd && sudo gitopsd stop-tasks",
		Args:    cobra.NoArgs,
		PreRunE: o.prepare,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if onlyAtShutdown && !o.service().IsShuttingDown(cmd.Context()) {
				fmt.Fprintln(cmd.ErrOrStderr(), "The machine is not shutting down; tasks keep running.")
				return nil
			}
			return stopTasks(cmd.Context(), o)
		},
	}
	cmd.Flags().BoolVar(&onlyAtShutdown, "only-at-shutdown", false, "do nothing unless systemd is shutting down")
	return cmd
}

func teardownCmd(o *options) *cobra.Command {
	return &cobra.Command{
		Use:   "teardown",
		Short: "Remove this agent's containers, images and networks, keeping its data",
		Long: `Stop all tasks gracefully, then remove this agent's containers, images (including imported ones),
networks and firewall rules.

Stop the agent first. Volumes and cluster state stay in the data directory. The command ends with
the steps for leaving or changing the cluster, which keep the volumes.`,
		Example: "  sudo systemctl stop gitopsd && sudo gitopsd teardown",
		Args:    cobra.NoArgs,
		PreRunE: o.prepare,
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := teardown(cmd.Context(), o)
			if err == nil && fileExists(o.dataDir) {
				o.printLeaveSteps(cmd.ErrOrStderr())
			}
			return err
		},
	}
}

func completionCmd() *cobra.Command {
	return &cobra.Command{
		Use:       "completion bash|zsh|fish",
		Short:     "Print a shell completion script",
		Example:   "  source <(gitopsd completion bash)",
		ValidArgs: []string{"bash", "zsh", "fish"},
		Args:      cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			root, out := cmd.Root(), cmd.OutOrStdout()
			switch args[0] {
			case "zsh":
				return root.GenZshCompletion(out)
			case "fish":
				return root.GenFishCompletion(out, true)
			default:
				return root.GenBashCompletionV2(out, true)
			}
		},
	}
}
