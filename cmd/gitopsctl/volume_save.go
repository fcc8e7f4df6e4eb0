package main

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func (c *cli) volumeBackupCmd() *cobra.Command {
	var yes, isIncomplete bool
	cmd := &cobra.Command{
		Use:   "backup TARGET",
		Short: "Back up volumes now",
		Long: `Take a snapshot with the consistency of the backup policy, and apply its retention. The first upload
of a directory over 10 GiB needs a confirmation until its announced time. Without one, the rest is saved.` +
			strings.TrimSuffix(backupTargetHelp, ".") + ", 4 a large directory is not saved.",
		Example:           "  gitopsctl volume backup shop/db",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.backUp(cmd.Context(), args[0], yes); err != nil {
				return err
			}
			isComplete, err := c.completeBackup(cmd.Context(), args[0])
			isIncomplete = isIncomplete || !isComplete
			return err
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "upload large directories for the first time without asking")
	cmd = c.withAll(cmd, func(err error) bool { return errors.Is(err, errNoBackup) })
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := run(cmd, args); err != nil || !isIncomplete {
			return err
		}
		return exit(exitStuck)
	}
	return cmd
}

func (c *cli) backUp(ctx context.Context, target string, yes bool) error {
	c.scanWorkCopies(ctx, target)
	selection := api.VolumeSelection{Confirm: yes}
	backups, err := c.findBackups(ctx, target)
	if errors.Is(err, errNoBackup) {
		return c.backUpUnlisted(ctx, target, selection, err)
	} else if err != nil {
		return err
	}
	for _, b := range backups {
		selection.Volumes = append(selection.Volumes, volumeKeys(b.Volumes)...)
	}
	switch target { // also what is not listed yet, or was too large the last time
	case backups[0].Stack:
		selection.Volumes = nil
	case state.ServiceKey(backups[0].Stack, backups[0].Service):
		selection.Volumes = append(selection.Volumes, target)
	}
	return c.runVolumeOperation(ctx, api.BackUpVolumes.With(api.Operation{Stack: backups[0].Stack}, selection))
}

// completeBackup offers the first upload of each large directory of a target, and names those that stay unsaved.
func (c *cli) completeBackup(ctx context.Context, target string) (isComplete bool, err error) {
	backups, err := c.findBackups(ctx, target)
	for _, b := range backups {
		question, _, _ := strings.Cut(b.Incomplete, "; ")
		canAsk := b.AwaitsConfirmation && c.request == "" && !c.structured()
		if !canAsk || c.ask(ctx, question+"; this uploads it now", "--yes") != nil {
			continue
		}
		selection := api.VolumeSelection{Volumes: volumeKeys(b.Volumes), Confirm: true}
		if err := c.runVolumeOperation(ctx, api.BackUpVolumes.With(api.Operation{Stack: b.Stack}, selection)); err != nil {
			return false, err
		}
	}
	if slices.ContainsFunc(backups, func(b api.VolumeBackup) bool { return b.AwaitsConfirmation }) {
		backups, err = c.findBackups(ctx, target)
	}
	if errors.Is(err, errNoBackup) { // all of it has turned out to be left out
		err = nil
	}
	isComplete = true
	for _, b := range backups {
		if b.IsPending {
			isComplete = false
			c.note("WARNING: the backup of %s is incomplete: %s", b.Stack, report.CleanLine(b.Incomplete))
		}
	}
	return isComplete, err
}

// backUpUnlisted backs up the host paths of a stack or service that was deployed seconds ago. If it has none, it
// returns unlisted.
func (c *cli) backUpUnlisted(ctx context.Context, target string, selection api.VolumeSelection, unlisted error) error {
	stack, _, isService := strings.Cut(target, "/")
	if isService {
		selection.Volumes = []string{target}
	}
	if stack == "" { // a host path
		return unlisted
	}
	err := c.runVolumeOperation(ctx, api.BackUpVolumes.With(api.Operation{Stack: stack}, selection))
	if slices.Contains([]api.Kind{api.Conflict, api.NotFound, api.Invalid}, api.KindOf(err)) {
		return unlisted
	}
	return err
}
