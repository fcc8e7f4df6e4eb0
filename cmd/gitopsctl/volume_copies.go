package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain"
)

func (c *cli) volumeCopiesCmd() *cobra.Command {
	var filesOf string
	cmd := c.watchable(&cobra.Command{
		Use:   "copies [STACK]",
		Short: "List checkpoints and data that was set aside",
		Long: `List the copies that nodes keep for seven days: checkpoints from before a new image started, and
data that gitopsd has deleted or replaced. Bring one back with volume recover, or delete it with
volume discard. With -o wide, also show where its files are.

With --files, list the new and changed host files that an undo or a restore has set aside, by their
paths in the copy. For the checkpoint of a large directory, list the changed files that it could not
restore. File names stay on the node, so run that there, as root.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume copies shop",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
	}, func(ctx context.Context, args []string) error {
		if filesOf != "" {
			return c.listHostFiles(ctx, filesOf)
		}
		if err := c.only("wide", "name"); err != nil {
			return err
		}
		all, err := c.dataCopies(ctx, strings.Join(args, ""))
		if err != nil {
			return err
		}
		t := table{columns: []string{"ID", "KIND", "DATA", "NODE", "TAKEN", "SIZE", "WRITTEN BY"}, wide: []string{"PATH"}}
		for _, d := range all {
			size := plain.Size(d.Bytes)
			if d.Skipped != "" {
				size = "none: it " + d.Skipped
			}
			t.add(d.ID, text(d.ID), text(string(d.Kind)), text(d.Data), text(d.Node), text(c.when(d.Taken)), text(size),
				text(state.ListSome(d.Images)), text(d.Path))
		}
		return c.print(&t, list(all))
	})
	cmd.Flags().StringVar(&filesOf, "files", "", "list the host files that were set aside as this `copy`")
	return cmd
}

func (c *cli) listHostFiles(ctx context.Context, id string) error {
	found, err := c.findCopies(ctx, api.CopyRef{ID: id})
	if err = cmp.Or(c.only(), err); err != nil {
		return err
	}
	if found = slices.DeleteFunc(found, func(d api.DataCopy) bool { return d.FileList == "" }); len(found) == 0 {
		return fmt.Errorf("there is no copy %q of replaced data: see `gitopsctl volume copies`", id)
	}
	var paths []string
	var unread error
	for _, d := range found {
		names, err := os.ReadFile(d.FileList)
		if errors.Is(err, fs.ErrNotExist) { // it has no such files, or is on another node
			_, err = os.Lstat(d.Path)
		}
		if err != nil {
			unread = fmt.Errorf("cannot list the files of %s: %w; run this on %s, as root", d.Data, err, d.Node)
		}
		base := d.Path
		if d.Kind == state.CopyCheckpoint { // it has no such files
			base = d.Data
		}
		for name := range strings.FieldsFuncSeq(string(names), func(r rune) bool { return r == 0 }) {
			paths = append(paths, filepath.Join(base, name))
		}
	}
	if c.structured() {
		return cmp.Or(c.printData(list(paths)), unread)
	}
	for _, path := range paths {
		fmt.Fprintln(c.out, report.CleanLine(path))
	}
	return unread
}

func (c *cli) dataCopies(ctx context.Context, stack string) ([]api.DataCopy, error) {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	return api.ListCopies.Call(ctx, c.daemon(), api.StackQuery{Stack: stack})
}

// findCopies returns the copies with data that a reference selects.
func (c *cli) findCopies(ctx context.Context, ref api.CopyRef) ([]api.DataCopy, error) {
	all, err := c.dataCopies(ctx, "")
	return slices.DeleteFunc(all, func(d api.DataCopy) bool {
		return d.ID != ref.ID || d.Path == "" || ref.Data != "" && d.Data != ref.Data
	}), err
}

func namesOfCopies(all []api.DataCopy) string {
	var names []string
	for _, d := range all {
		names = append(names, d.Data)
	}
	return strings.Join(names, ", ")
}

func (c *cli) volumeRecoverCmd() *cobra.Command {
	var yes, partial bool
	cmd := &cobra.Command{
		Use:   "recover COPY [DATA]",
		Short: "Bring back a checkpoint or data that was set aside",
		Long: `Put a copy from volume copies in place, or only one piece of its data. Its services stop meanwhile,
and what it replaces is set aside in turn. The files of a container are added to its current ones.
The code stays as it is: to undo an update, use rollback --with-data.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl volume recover 7c01d2e94b3a",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.recoverCopy(cmd.Context(), api.CopyRef{ID: args[0], Data: strings.Join(args[1:], ""), Partial: partial}, yes)
		},
	}
	cmd.Flags().BoolVar(&partial, "partial", false, "go ahead without a database or a deleted part of the checkpoint")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return cmd
}

func (c *cli) recoverCopy(ctx context.Context, ref api.CopyRef, yes bool) error {
	found, err := c.findCopies(ctx, ref)
	if err = cmp.Or(c.only(), err); err != nil {
		return err
	}
	if len(found) == 0 {
		return fmt.Errorf("there is no copy %q: see `gitopsctl volume copies`", strings.TrimSpace(ref.ID+" "+ref.Data))
	}
	first := found[0]
	loss := fmt.Sprintf("this returns %s to the state of %s, and sets aside what it replaces",
		namesOfCopies(found), first.Taken.UTC().Format(time.RFC3339))
	if len(first.Images) > 0 {
		loss += "; the copy was written by " + state.ListSome(first.Images) + ", and the code stays as it is"
	}
	for _, d := range found {
		loss = strings.Join(append([]string{loss}, d.Warnings...), "; ")
	}
	if err := c.confirmDataLoss(ctx, loss, yes); err != nil {
		return err
	}
	request := api.RecoverCopy.With(api.Operation{}, ref)
	if first.Kind != state.CopyContainer {
		return c.runCheckedOperation(ctx, request, c.checkRestoredSites)
	}
	return c.changeCopy(ctx, request, ref, "returned the files of "+first.Data, func(now []api.DataCopy) (bool, error) {
		switch {
		case len(now) == 0:
			return false, errors.New("the copy was deleted meanwhile")
		case !now[0].Returning && now[0].Problem != "":
			return false, fmt.Errorf("not all files were returned: %s; they are in %s", report.CleanLine(now[0].Problem), first.Path)
		}
		return !now[0].Returning, nil
	})
}

func (c *cli) discardCopy(ctx context.Context, found []api.DataCopy, yes bool) error {
	ref := api.CopyRef{ID: found[0].ID}
	what := "copy " + ref.ID + " of " + namesOfCopies(found)
	if !yes {
		if err := c.ask(ctx, what+" will be deleted", "--yes"); err != nil {
			return err
		}
	}
	isGone := func(now []api.DataCopy) (bool, error) { return len(now) == 0, nil }
	return c.changeCopy(ctx, api.DiscardCopy.With(api.Operation{}, ref), ref, "deleted "+what, isGone)
}

// copyLimit is how long a command waits for the node of a copy.
const copyLimit = 5 * time.Minute

// changeCopy sends a request, and prints a result once the copy's node has carried it out.
func (c *cli) changeCopy(
	ctx context.Context, request api.Operation, ref api.CopyRef, result string, isDone func([]api.DataCopy) (bool, error),
) error {
	ctx, cancel := c.limit(ctx, copyLimit)
	defer cancel()
	res, err := c.write(ctx, request)
	if err != nil {
		return err
	}
	err = c.waitFor(ctx, res.Index, func() (bool, error) {
		now, err := c.findCopies(ctx, ref)
		if err != nil {
			return false, err
		}
		return isDone(now)
	})
	res.Message = result
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("the node of copy %s has not done that yet: see `gitopsctl status`", ref.ID)
	case err != nil:
		return err
	case c.structured():
		return c.printData(res)
	}
	_, err = fmt.Fprintln(c.out, report.CleanLine(result))
	return err
}
