package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/sync/plain"
)

func (c *cli) volumeOperationsCmd() *cobra.Command {
	return c.watchable(&cobra.Command{
		Use:   "operations [STACK]",
		Short: "List running and recent backups, restores and moves",
		Long: `List volume operations with their progress. One that keeps old data is listed until that is
discarded.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume operations shop --watch",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
	}, func(ctx context.Context, args []string) error {
		if err := c.only("wide", "name"); err != nil {
			return err
		}
		all, err := c.volumeOperations(ctx, strings.Join(args, ""), "")
		if err != nil {
			return err
		}
		t := table{columns: []string{"ID", "STARTED", "TRIGGER", "OPERATION", "PHASE", "OLD DATA", "PROBLEM"}}
		for _, op := range all {
			kept := ""
			if op.OldData {
				kept = "kept"
			}
			t.add(op.ID, text(op.ID), text(c.when(op.Started)), text(op.Trigger), text(op.Summary),
				text(describeVolumeProgress(op)), text(kept), text(cmp.Or(op.Error, op.Waiting, op.Warning)))
		}
		return c.print(&t, list(all))
	})
}

func (c *cli) volumeOperations(ctx context.Context, stack, prefix string) ([]api.VolumeOperation, error) {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	all, err := api.ListVolumeOperations.Call(ctx, c.daemon(), api.StackQuery{Stack: stack})
	return slices.DeleteFunc(all, func(op api.VolumeOperation) bool { return !strings.HasPrefix(op.ID, prefix) }), err
}

func (c *cli) findVolumeOperation(ctx context.Context, id string) (op api.VolumeOperation, err error) {
	if err := c.only(); err != nil {
		return op, err
	}
	found, err := c.volumeOperations(ctx, "", id)
	if err != nil {
		return op, err
	}
	if len(found) != 1 || id == "" {
		return op, fmt.Errorf("%q does not identify one operation: see `gitopsctl volume operations`", id)
	}
	return found[0], nil
}

func (c *cli) volumeCancelCmd() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "cancel OPERATION",
		Short: "Cancel a backup, restore or move",
		Long: `Cancel a volume operation. Stopped services start again with the data that they had. For a backup
that is already deleting old snapshots, only that is canceled.

If a failed restore cannot put the previous data back, --force starts the services on the files as
they are. Those may be half restored; volume copies lists the previous data.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl volume cancel 7c01d2e94b3a",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			op, err := c.findVolumeOperation(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			request := api.CancelVolumeOperation.With(api.Operation{Stack: op.Stack, Force: force}, api.VolumeOperationRef{ID: op.ID})
			return c.operate(cmd.Context(), request)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "give up putting back the data from before a failed restore")
	return cmd
}

func (c *cli) volumeDiscardCmd() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "discard COPY|OPERATION",
		Short: "Delete a checkpoint or old data at once",
		Long: `Delete a copy from volume copies, or the old data that an operation has kept.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl volume discard 7c01d2e94b3a",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if found, _ := c.findCopies(cmd.Context(), api.CopyRef{ID: args[0]}); len(found) > 0 {
				return c.discardCopy(cmd.Context(), found, yes)
			}
			op, err := c.findVolumeOperation(cmd.Context(), args[0])
			if err == nil && !yes {
				err = c.ask(cmd.Context(), "the data from before the "+op.Summary+" will be deleted", "--yes")
			}
			if err != nil {
				return err
			}
			return c.operate(cmd.Context(), api.DiscardOldData.With(api.Operation{}, api.VolumeOperationRef{ID: op.ID}))
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return cmd
}

// runVolumeOperation sends a request, waits for the operations that it starts, and prints their results.
func (c *cli) runVolumeOperation(ctx context.Context, request api.Operation) error {
	return c.runCheckedOperation(ctx, request, func(context.Context, string) error { return nil })
}

// runCheckedOperation is runVolumeOperation, but reports no success if check then finds a problem with the stack.
func (c *cli) runCheckedOperation(
	ctx context.Context, request api.Operation, check func(ctx context.Context, stack string) error,
) error {
	if err := c.only(); err != nil {
		return err
	}
	done, err := c.awaitVolumeOperation(ctx, request)
	result := "succeeded"
	if err == nil {
		if problem := check(ctx, done[0].Stack); problem != nil {
			result = fmt.Sprintf("has put the data in place, but %v; see `gitopsctl status %s`", problem, done[0].Stack)
			done[0].Warning = strings.TrimPrefix(done[0].Warning+"; "+problem.Error(), "; ")
		}
	}
	if c.structured() && len(done) > 0 {
		printErr := c.printData(done)
		return errors.Join(err, printErr)
	}
	for _, op := range done {
		if op.IsPostponed {
			continue
		}
		if op.Error == "" {
			fmt.Fprintln(c.out, report.CleanLine(describeVolumeEnd(op, result)))
		} else if op.OldData {
			fmt.Fprintln(c.out, report.CleanLine(describeVolumeEnd(op, "has put the data in place")))
		}
	}
	return err
}

// awaitVolumeOperation shows progress on standard error. It returns the errors of the operations too.
func (c *cli) awaitVolumeOperation(ctx context.Context, request api.Operation) (all []api.VolumeOperation, err error) {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	request.ID = cmp.Or(c.request, api.NewRequestID())
	res, err := c.write(ctx, request)
	if err != nil {
		return nil, err
	}
	id, shown := api.VolumeOperationID(request.ID), map[string]string{}
	err = c.waitFor(ctx, res.Index, func() (_ bool, err error) {
		if all, err = c.volumeOperations(ctx, request.Stack, id); err != nil {
			return false, err
		}
		for _, op := range all {
			line := describeVolumeProgress(op)
			if op.Waiting != "" {
				line += " (" + report.CleanLine(op.Waiting) + ")"
			}
			if !op.Finished && line != shown[op.ID] {
				shown[op.ID] = line
				c.note("%s: %s", op.Summary, line)
			}
		}
		return !slices.ContainsFunc(all, func(op api.VolumeOperation) bool { return !op.Finished }), nil
	})
	if err != nil {
		c.note("operation %s continues; see `gitopsctl volume operations`", id)
		return nil, err
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("the result of operation %s is no longer stored: see `gitopsctl events`", id)
	}
	var failures []error
	for _, op := range all {
		if op.Warning != "" {
			c.note("WARNING: %s", op.Warning)
		}
		if op.Error != "" {
			failures = append(failures, fmt.Errorf("%s failed: %s", op.Summary, report.CleanLine(op.Error)))
		}
	}
	return all, errors.Join(failures...)
}

func describeVolumeProgress(op api.VolumeOperation) string {
	switch {
	case op.Finished && op.Error != "":
		return "failed"
	case op.Total > 0:
		return fmt.Sprintf("%s, %s of %s", op.Phase, plain.Size(min(op.Bytes, op.Total)), plain.Size(op.Total))
	case op.Bytes > 0:
		return op.Phase + ", " + plain.Size(op.Bytes)
	}
	return op.Phase
}

func describeVolumeResult(op api.VolumeOperation) string { return describeVolumeEnd(op, "succeeded") }

func describeVolumeEnd(op api.VolumeOperation, result string) string {
	parts := []string{op.Summary + " " + result}
	for _, id := range op.Snapshots {
		parts = append(parts, fmt.Sprintf("snapshot %.8s", id))
	}
	if op.Downtime > 0 {
		parts = append(parts, "stopped for "+op.Downtime.Std().Round(10*time.Millisecond).String())
	}
	if op.RestoredTo != "" {
		parts = append(parts, "it is in "+op.RestoredTo)
	}
	if op.Kept != "" {
		parts = append(parts, "kept the files that "+op.Kept+" already had")
	}
	if op.OldPaths != "" {
		parts = append(parts, "the replaced files are in "+op.OldPaths)
	}
	switch {
	case op.SetAside:
		parts = append(parts, "the old data is set aside for 7 days, or until `gitopsctl volume discard "+op.ID+"`",
			"`gitopsctl volume recover "+op.ID+"` brings it back")
		if op.HostFiles > 0 {
			parts = append(parts, "`gitopsctl volume copies --files "+op.ID+"` on its node lists its "+
				plural(op.HostFiles, "new or changed host file"))
		}
	case op.OldData && op.Warning != "":
		parts = append(parts, "the old data is kept; check the service before you discard it")
	case op.OldData:
		parts = append(parts, "delete the old data with `gitopsctl volume discard "+op.ID+"`")
	}
	return strings.Join(parts, "; ")
}
