package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

func (c *cli) volumeRestoreCmd() *cobra.Command {
	var choice snapshotChoice
	var op api.Operation
	var yes, all, keep, replace, partial bool
	var only string
	cmd := &cobra.Command{
		Use:   "restore TARGET [SNAPSHOT]",
		Short: "Restore volumes from a snapshot",
		Long: `Download a snapshot, by default the newest one that is not suspect. Then stop the services that use
the volumes, put the data in place, and start the services. In a host path, only the files that differ
change. The old data is kept for seven days; see volume copies. Afterward, the command requests the
stack's sites, and says if one fails. It fails if a job does that has to run again on the restored data.

With --path, or a path inside a host path as TARGET, bring back only that file or directory. If it
still exists, it is written beside the live one as NAME.restored-TIME. No service stops.

With --node-lost, an admin restores the volumes of a lost node on another node. The services start
only after their data is in place. --all instead of TARGET does so for every stack. A host path that
has files there keeps them. If they look stale or incomplete, choose --keep or --replace.` + backupTargetHelp,
		Example: "  gitopsctl volume restore shop/db 4f9a01c2\n" +
			"  gitopsctl volume restore wiki --path /data/pages/home.md\n" +
			"  gitopsctl volume restore shop --node-lost\n" +
			"  gitopsctl volume restore staging/db --from shop",
		Args: func(cmd *cobra.Command, args []string) error {
			if !all {
				return cobra.RangeArgs(1, 2)(cmd, args)
			}
			if len(args) > 0 || !choice.nodeLost || choice.from != "" {
				return errors.New("--all needs --node-lost, and takes neither a target nor --from")
			}
			return nil
		},
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !choice.nodeLost && op.Node != "" {
				return errors.New("--to needs --node-lost")
			}
			choice.needsAll = !partial && !(choice.nodeLost && op.Force)
			if (keep || replace) && (!choice.nodeLost || keep == replace) {
				return errors.New("--keep and --replace need --node-lost, and exclude each other")
			}
			if keep {
				choice.selection.Existing = api.KeepExisting
			} else if replace {
				choice.selection.Existing = api.ReplaceExisting
			}
			if only != "" && (choice.nodeLost || choice.from != "" || choice.repository != "") {
				return errors.New("--path takes none of --node-lost, --from and --repository")
			}
			if all {
				return c.recoverAll(cmd.Context(), op, choice, yes)
			}
			if around := c.findHostPathAround(cmd.Context(), args[0]); around != "" && only == "" && !choice.nodeLost {
				only = args[0]
				args[0] = around
			}
			choice.isForPath = only != ""
			if err := c.chooseSnapshots(cmd.Context(), args, &choice); err != nil {
				return err
			}
			op.Stack = choice.stack
			if only != "" {
				selection := api.PathSelection{SnapshotSelection: choice.selection, Path: only}
				return c.runVolumeOperation(cmd.Context(), api.RestorePath.With(op, selection))
			}
			choice.inPlace = choice.inPlace || op.Force && choice.hasDump
			if err := c.confirmDataLoss(cmd.Context(), choice.describeLoss(), yes); err != nil {
				return err
			}
			action := api.RestoreVolumes
			if choice.nodeLost {
				action = api.RecoverVolumes
			} else if choice.selection.Repository != "" {
				action = api.ImportVolumes
			}
			return c.restoreOrAsk(cmd.Context(), action.With(op, choice.selection))
		},
	}
	cmd.Flags().StringVar(&choice.from, "from", "", "use the snapshots of this `stack`, from any source (admin only)")
	cmd.Flags().StringVar(&choice.repository, "repository", "", "use the repository of this `name` (admin only)")
	cmd.Flags().BoolVar(&choice.nodeLost, "node-lost", false,
		"restore the volumes of a lost node on another node (admin only)")
	cmd.Flags().BoolVar(&all, "all", false, "with --node-lost, restore every stack")
	cmd.Flags().StringVar(&op.Node, "to", "", "with --node-lost, use this `node` (default: one that fits)")
	cmd.Flags().BoolVar(&op.Force, "force", false,
		"load a dump without a copy of its host path; with --node-lost, let volumes without a snapshot start empty")
	cmd.Flags().BoolVar(&partial, "partial", false, "restore although the backup lacks some of the data")
	cmd.Flags().BoolVar(&keep, "keep", false, "with --node-lost, use the files of a host path even if they look stale")
	cmd.Flags().BoolVar(&replace, "replace", false, "with --node-lost, restore a host path even if it has files")
	cmd.Flags().StringVar(&only, "path", "", "restore only this `path`, on the host or in the container, beside the live data")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return cmd
}

// restoreOrAsk offers to load a dump without a way back if its host path cannot be copied.
func (c *cli) restoreOrAsk(ctx context.Context, request api.Operation) error {
	err := c.runCheckedOperation(ctx, request, c.checkRestoredSites)
	if err == nil || !strings.HasSuffix(err.Error(), api.NoRoomForCopyHint) || c.request != "" {
		return err
	}
	if c.ask(ctx, "there is no room for a copy of the current data, so this restore cannot be undone", "--force") != nil {
		return err
	}
	request.Force = true
	return c.runCheckedOperation(ctx, request, c.checkRestoredSites)
}

// findHostPathAround returns the name of the innermost backed-up host path that contains a target, or "". That is also
// the result for such a host path itself.
func (c *cli) findHostPathAround(ctx context.Context, target string) (around string) {
	if !path.IsAbs(target) {
		return ""
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	all, _ := api.ListVolumeBackups.Call(ctx, c.daemon(), api.StackQuery{}) // the next request reports an error
	target = path.Clean(target)
	for _, b := range all {
		for _, vol := range b.Volumes {
			if strings.HasPrefix(target+"/", vol.Name+"/") && len(vol.Name) > len(around) {
				around = vol.Name
			}
		}
	}
	if around == target {
		return ""
	}
	return around
}

// confirmDataLoss states the loss even if it is already confirmed.
func (c *cli) confirmDataLoss(ctx context.Context, loss string, yes bool) error {
	if !yes {
		return c.ask(ctx, loss, "--yes")
	}
	c.note("%s", loss)
	return nil
}

func (c *cli) rollBackWithData(ctx context.Context, op api.Operation, yes, partial, wait bool) error {
	limited, cancel := c.limit(ctx, readLimit)
	defer cancel()
	plan, err := api.PlanDataRollback.Call(limited, c.daemon(),
		api.DataRollbackQuery{Stack: op.Stack, Revision: op.Revision})
	if err != nil {
		return err
	}
	if volumes.NeedsPartial(plan.Lacks) && !partial {
		return api.PartialRestoreError(plan.Lacks)
	}
	loss := fmt.Sprintf("rolling back to %s sets aside all writes to %s since %s",
		plan.Revision, strings.Join(plan.Volumes, ", "), plan.Time.UTC().Format(time.RFC3339))
	if len(plan.Untouched) > 0 {
		loss += ", and does not restore " + strings.Join(plan.Untouched, ", ")
	}
	loss = strings.Join(append([]string{loss}, plan.Warnings...), "; ")
	if plan.Alternative != "" {
		c.noteWrapped(plan.Alternative)
	}
	if err := c.confirmDataLoss(ctx, loss, yes); err != nil {
		return err
	}
	op.Revision = cmp.Or(plan.Name, plan.Revision.Commit)
	patience := outcomeLimit
	if wait {
		patience = waitLimit
	}
	var problem error
	request := api.RollBackWithData.With(op, api.VolumeOperationRef{ID: plan.Backup, Partial: partial})
	err = c.runCheckedOperation(ctx, request, func(ctx context.Context, stack string) error {
		problem = c.checkRolledBackStack(ctx, stack, patience)
		return problem
	})
	if err != nil {
		return err
	}
	c.note("%s stays pinned until you run `gitopsctl unpin %[1]s`", op.Stack)
	if plan.From.Commit != "" {
		flags := "--with-data"
		if len(plan.Lacks) > 0 { // the way back lacks the same data
			flags += " --partial"
		}
		c.note("to undo this rollback, run `gitopsctl rollback %s %.8s %s`", op.Stack, cmp.Or(plan.FromName, plan.From.Commit), flags)
	}
	if !wait || ctx.Err() != nil {
		return ctx.Err()
	}
	if errors.Is(problem, errNoOutcome) {
		return exit(exitTimeout)
	}
	if err := c.waitForDeployment(ctx, op.Stack, api.Result{}); problem == nil {
		return err
	}
	return exit(exitStuck) // also if the newer version was started again, because it runs on the restored data
}
