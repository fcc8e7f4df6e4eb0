package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) volumeCmd() *cobra.Command {
	return parent("volume", "Manage volumes and other local data",
		`Manage the local data of tasks: volumes, data directories and writable host paths. A task with
local data stays on its node until the data is moved. The data is kept when its stack is removed,
unless gitops.yaml sets prune: {volumes: true}.`,
		c.volumeListCmd(), c.volumeForgetCmd(), c.volumeRemoveCmd(), c.volumeChooseCmd(), c.repositoryCmd(),
		c.volumeBackupCmd(), c.volumeSnapshotsCmd(), c.volumeVerifyCmd(), c.volumeRestoreCmd(), c.volumeMoveCmd(),
		c.volumeOperationsCmd(), c.volumeCancelCmd(), c.volumeDiscardCmd(), c.volumeAcceptCmd(), c.volumeResetCmd(),
		c.volumeStatusCmd(), c.volumeCopiesCmd(), c.volumeRecoverCmd())
}

func (c *cli) volumeListCmd() *cobra.Command {
	return &cobra.Command{
		Use: "ls [STACK]", Aliases: []string{"list"}, Short: "List volumes",
		Long: `List the local data of all stacks or one. The kind per-task marks the volumes of a stateful
service, and checkout a repository mount that is written or backed up.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume ls shop -o wide",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			o := getOptions{kind: "volumes"}
			if len(args) > 0 {
				o.stack = args[0]
			}
			return c.get(cmd.Context(), o)
		},
	}
}

func (c *cli) volumeForgetCmd() *cobra.Command {
	var yes, force bool
	cmd := &cobra.Command{
		Use:   "forget VOLUME",
		Short: "Stop tracking a volume and keep its data",
		Long: `Stop tracking a volume, so that it no longer ties tasks to its node. The data stays on disk,
where a stack that uses the volume on that node finds it again. VOLUME is a name from volume ls,
STACK/NAME, or an ID from volume ls -o name.

A volume in use requires --force, because the next task may start with an empty volume on
another node. Use this when a node is lost for good. If a standby has the last reachable copy,
the command names it and asks, because that copy is deleted. A volume is recorded again if a task
keeps running on it.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume forget shop/db --force",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.volumeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			vol, err := c.findVolume(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			op := api.Operation{Kind: api.OpVolumeForget, Volume: vol.Key, Force: force}
			return c.giveUpVolume(cmd.Context(), op, yes)
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "give up the last reachable standby copy without a prompt")
	cmd.Flags().BoolVar(&force, "force", false,
		"forget the volume even if it is in use; new tasks may start empty on another node")
	return cmd
}

func (c *cli) volumeRemoveCmd() *cobra.Command {
	var yes, force bool
	cmd := &cobra.Command{
		Use: "rm VOLUME", Aliases: []string{"remove"}, Short: "Delete a volume and its data",
		Long: `Delete a volume and its data, and wait for its node to confirm. VOLUME is a name from volume ls,
STACK/NAME, or an ID from volume ls -o name. External volumes, host paths and volumes that a task
has mounted are never deleted. A volume that a service in Git mounts requires --force, even while
that service is stopped.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume rm shop/cache",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.volumeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			vol, err := c.findVolume(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if !yes {
				question := fmt.Sprintf("volume %s of stack %s on %s will be removed with all its data", vol.Name, vol.Stack, cmp.Or(vol.NodeName, vol.Node))
				if err := c.ask(cmd.Context(), question, "--yes"); err != nil {
					return err
				}
			}
			op := api.Operation{Kind: api.OpVolumeRemove, Volume: vol.Key, Force: force}
			if err := c.giveUpVolume(cmd.Context(), op, yes); err != nil {
				return err
			}
			return c.untilRemoved(cmd.Context(), vol)
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	cmd.Flags().BoolVar(&force, "force", false, "delete the volume of a stopped service, which then starts empty")
	return cmd
}

// findVolume finds the volume that an operation is about. Operations print no objects.
func (c *cli) findVolume(ctx context.Context, ref string) (api.VolumeInfo, error) {
	return c.findVolumeOn(ctx, ref, "")
}

// findVolumeOn is findVolume for the copy on a node, or on any node if it is empty.
func (c *cli) findVolumeOn(ctx context.Context, ref, node string) (api.VolumeInfo, error) {
	if err := c.only(); err != nil {
		return api.VolumeInfo{}, err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	all, err := c.daemon().Volumes(ctx)
	if err != nil {
		return api.VolumeInfo{}, err
	}
	if node != "" {
		return copyOn(all, ref, node)
	}
	return api.FindVolume(all, ref)
}

// volumeNames are the names that a person may complete; without a daemon there are none.
func (c *cli) volumeNames(ctx context.Context) (out []string) {
	all, _ := c.daemon().Volumes(ctx)
	for _, v := range all {
		out = append(out, v.Name)
	}
	return out
}

// untilRemoved waits until a volume's node has removed it.
func (c *cli) untilRemoved(ctx context.Context, vol api.VolumeInfo) error {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	err := c.waitFor(ctx, 0, func() (bool, error) {
		all, err := c.daemon().Volumes(ctx)
		at := slices.IndexFunc(all, func(v api.VolumeInfo) bool { return v.Key == vol.Key })
		if at >= 0 && all[at].Stuck != nil {
			return false, api.Conflictf("%s", all[at].Stuck.Message)
		}
		return at < 0, err
	})
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("node %s has not confirmed the removal yet: see `gitopsctl events`",
			cmp.Or(vol.NodeName, vol.Node))
	}
	return err
}
