package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) volumeChooseCmd() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "choose VOLUME NODE",
		Short: "Choose which copy of a volume to use",
		Long: `Resolve a volume that has separate copies on several nodes. Services that run on another copy
restart on this one, and backups use only this one. Nothing is merged or deleted: the other copies
stay on disk until you run volume rm, and you can choose again.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume choose shop/pg n1",
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: c.completeFirst(c.volumeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			vol, err := c.findVolumeOn(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			if !yes {
				question := fmt.Sprintf("services that run on another copy of %s will restart with the data on %s",
					vol.Name, cmp.Or(vol.NodeName, vol.Node))
				if err := c.ask(cmd.Context(), question, "--yes"); err != nil {
					return err
				}
			}
			return c.operate(cmd.Context(), api.ChooseVolume.With(api.Operation{Volume: vol.Key}, struct{}{}))
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return cmd
}

// copyOn finds a node's copy of a volume.
func copyOn(all []api.VolumeInfo, ref, node string) (api.VolumeInfo, error) {
	elsewhere := func(v api.VolumeInfo) bool { return v.NodeName != node && v.Node != node }
	vol, err := api.FindVolume(slices.DeleteFunc(slices.Clone(all), elsewhere), ref)
	if _, anywhere := api.FindVolume(all, ref); err != nil && api.KindOf(anywhere) != api.NotFound {
		return vol, fmt.Errorf("node %q has no copy of volume %q; see `gitopsctl volume ls`", node, ref)
	}
	return vol, err
}
