package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func (c *cli) volumeAcceptCmd() *cobra.Command {
	var yes, all bool
	cmd := &cobra.Command{
		Use:   "accept VOLUME",
		Short: "Start without the missing data of a volume",
		Long: `Let the tasks of a volume whose data is missing start with whatever is at its path: nothing, or
data that you have put there. Standby passes and backups then resume, and in time replace their
copies of the old data. To get the old data back, use failover or volume restore instead.

With --all, accept every such volume, as after a machine was restored from a backup of its files.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl volume accept shop/cache",
		Args: func(cmd *cobra.Command, args []string) error {
			if all {
				return cobra.NoArgs(cmd, args)
			}
			return cobra.ExactArgs(1)(cmd, args)
		},
		ValidArgsFunction: c.completeFirst(c.volumeNames),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if all {
				if args, err = c.missingVolumes(cmd.Context()); err != nil {
					return err
				}
			}
			return c.acceptVolumes(cmd.Context(), args, yes)
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "accept every volume whose data is reported as missing")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompts")
	return cmd
}

// missingVolumes returns the IDs of the volumes whose data is missing, and prints why.
func (c *cli) missingVolumes(ctx context.Context) (keys []string, err error) {
	status, err := c.statusOf(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, concern := range status.Concerns {
		if concern.Volume != "" {
			c.note("%s", report.CleanLine(concern.Message))
			keys = append(keys, concern.Volume)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("no volume is reported as missing; see `gitopsctl status`")
	}
	return keys, nil
}

func (c *cli) acceptVolumes(ctx context.Context, refs []string, yes bool) (err error) {
	var keys, questions []string
	for _, ref := range refs {
		vol, err := c.findVolume(ctx, ref)
		if err != nil {
			return err
		}
		keys = append(keys, vol.Key)
		questions = append(questions, fmt.Sprintf("volume %s will start empty, or with what is at its path on %s now",
			vol.Name, cmp.Or(vol.NodeName, vol.Node)))
	}
	if !yes {
		if err := c.ask(ctx, strings.Join(questions, "; "), "--yes"); err != nil {
			return err
		}
	}
	for _, key := range keys {
		acceptErr := c.giveUpVolume(ctx, api.AcceptVolume.With(api.Operation{Volume: key}, struct{}{}), yes)
		err = errors.Join(err, acceptErr)
	}
	return err
}

// giveUpVolume is operate, and asks first if the operation would also give up the last reachable copy of the data.
func (c *cli) giveUpVolume(ctx context.Context, op api.Operation, yes bool) error {
	err := c.operate(ctx, op)
	var refusal *api.Error
	if !errors.As(err, &refusal) || refusal.Reason != api.ReasonLastCopy || len(refusal.Names) != 1 {
		return err
	}
	if err := c.confirmDataLoss(ctx, refusal.Message, yes); err != nil {
		return err
	}
	op.DropCopy = refusal.Names[0]
	return c.operate(ctx, op)
}
