package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) volumeMoveCmd() *cobra.Command {
	var options api.VolumeMove
	cmd := &cobra.Command{
		Use:   "move VOLUME NODE",
		Short: "Move a volume and its services to another node",
		Long: `Copy a volume while its services run, stop them, copy and verify the difference, and start them
on the new node. Volumes that the same tasks use move together. If a step fails, the services
continue on the old node. The old data is kept for seven days; see volume copies.

After Git has sent a stack to another node, this moves all its volumes and its own writable host
paths. Their originals stay, and no service starts on them.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume move shop_data n2",
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: c.completeFirst(c.volumeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			vol, err := c.findVolume(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return c.runVolumeOperation(cmd.Context(), api.MoveVolume.With(api.Operation{Volume: vol.Key,
				Node: args[1]}, options))
		},
	}
	cmd.Flags().BoolVar(&options.Cold, "cold", false, "stop the services first and copy once")
	return cmd
}

// moveVolumesOff moves a node's volumes one group at a time, and names those that can never move. A group with a
// standby switches over instead. It returns the node as it was before.
func (c *cli) moveVolumesOff(ctx context.Context, name string) (api.NodeInfo, error) {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	request := c.request
	c.request = "" // it identifies the drain
	defer func() { c.request = request }()
	node, err := c.daemon().Node(ctx, name)
	if err != nil {
		return node, err
	}
	if err := c.switchOverFrom(ctx, node.Name); err != nil {
		return node, fmt.Errorf("%s was not drained: %w", node.Name, err)
	}
	c.scanWorkCopies(ctx, "")
	for tried := map[string]bool{}; ; {
		all, err := c.daemon().Volumes(ctx)
		at := slices.IndexFunc(all, func(v api.VolumeInfo) bool {
			return v.Node == node.ID && !v.Orphan && !tried[v.Key]
		})
		if err != nil || at < 0 {
			return node, err
		}
		tried[all[at].Key] = true
		done, err := c.awaitVolumeOperation(ctx,
			api.MoveVolume.With(api.Operation{Volume: all[at].Key}, api.VolumeMove{}))
		switch {
		case api.KindOf(err) == api.Invalid:
			c.note("WARNING: %v", err)
		case err != nil:
			return node, fmt.Errorf("%s was not drained: %w", node.Name, err)
		default:
			c.note("%s", describeVolumeResult(done[0]))
		}
	}
}
