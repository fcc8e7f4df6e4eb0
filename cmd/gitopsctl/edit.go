package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/google/renameio/v2/maybe"
	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// serviceEdit sets one value of a service.
type serviceEdit func(e *compose.Editor, stack, service, value string) error

func (c *cli) scaleCmd() *cobra.Command {
	return c.editCmd(&cobra.Command{
		Use:     "scale [STACK/]SERVICE=REPLICAS...",
		Short:   "Set replica counts in the local Compose files",
		Example: "  gitopsctl scale shop/web=5 --commit",
	}, "Scale", func(e *compose.Editor, stack, service, value string) error {
		replicas, err := strconv.ParseUint(value, 10, 16)
		if err != nil {
			return fmt.Errorf("invalid replica count %q; use a number such as 3", value)
		}
		return e.SetReplicas(stack, service, int(replicas))
	})
}

func (c *cli) setCmd() *cobra.Command {
	return parent("set", "Edit the local Compose files", "Change values in the Compose files of a checkout.",
		c.editCmd(&cobra.Command{
			Use:     "image [STACK/]SERVICE=IMAGE...",
			Short:   "Set images in the local Compose files",
			Example: "  gitopsctl set image shop/web=nginx:1.29",
		}, "Set image", (*compose.Editor).SetImage))
}

func (c *cli) editCmd(cmd *cobra.Command, verb string, edit serviceEdit) *cobra.Command {
	var o renderOptions
	var commit bool
	cmd.Long = cmd.Short + `. Comments and formatting are kept.
Nothing is deployed until you commit and push the change.

--commit commits only this edit, and does not push. It refuses a file that has
other uncommitted changes. If the commit fails, the edit is undone.

Exit codes: 0 success, 2 error.`
	cmd.Args = cobra.MinimumNArgs(1)
	cmd.RunE = c.running(func(ctx context.Context, args []string) error {
		subject := ""
		if commit {
			subject = verb + " " + strings.Join(args, ", ")
		}
		files, id, err := editCheckout(ctx, &o, args, edit, subject)
		if err != nil {
			return err
		}
		if c.structured() {
			return c.printData(list(files))
		}
		for _, file := range files {
			fmt.Fprintln(c.out, "edited", report.CleanLine(file))
		}
		if len(files) == 0 {
			c.note("nothing to change")
		} else if commit {
			fmt.Fprintf(c.out, "committed %s: %s\n", id, report.CleanLine(subject))
		}
		return nil
	})
	o.flags(cmd.Flags())
	cmd.Flags().StringVar(&o.path, "path", ".", "`directory` that contains the stacks, or a Compose file")
	cmd.Flags().BoolVar(&commit, "commit", false, "commit the edit, and nothing else, with Git")
	return cmd
}

// editCheckout applies all assignments, or none if one is invalid, and returns the changed files.
// With a subject, it commits them and also returns the commit.
func editCheckout(
	ctx context.Context, o *renderOptions, assignments []string, edit serviceEdit, subject string,
) (files []string, commit string, err error) {
	root, _, _, err := o.tree()
	if err != nil {
		return nil, "", err
	}
	b, err := o.load(ctx)
	if err != nil {
		return nil, "", err
	}
	editor := &compose.Editor{Tree: os.DirFS(root), Bundle: b}
	var inputs []string // of the selected stacks
	for _, assignment := range assignments {
		target, value, _ := strings.Cut(assignment, "=")
		stack, service, hasStack := strings.Cut(target, "/")
		if !hasStack && len(b.Found) == 1 {
			stack, service = b.Found[0].Name, target
		}
		if service == "" || value == "" {
			return nil, "", fmt.Errorf("invalid argument %q; use STACK/SERVICE=VALUE", assignment)
		}
		for _, p := range b.Problems {
			if p.Severity == manifest.Error && (p.Stack == stack || p.Stack == "") {
				return nil, "", fmt.Errorf("stack %s does not render: %s", stack, p)
			}
		}
		if !slices.ContainsFunc(b.Found, func(f manifest.FoundStack) bool { return f.Name == stack }) {
			return nil, "", fmt.Errorf("%s has no stack %.80q; pass the directory of its source with --path", o.path, stack)
		}
		if i := slices.IndexFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == stack }); i >= 0 {
			inputs = append(append(inputs, b.Stacks[i].Files...), path.Join(b.Stacks[i].Dir, ".env"))
		}
		if err := edit(editor, stack, service, value); err != nil {
			return nil, "", err
		}
	}
	files = slices.Sorted(maps.Keys(editor.Changed))
	if len(files) == 0 && subject != "" { // the value may be in the work tree, but in no commit
		for _, file := range inputs {
			if err := checkUnmodified(ctx, root, file); err != nil {
				return nil, "", err
			}
		}
		return nil, "", nil
	}
	commit, err = writeEdits(ctx, root, editor.Changed, subject)
	return files, commit, err
}

// writeEdits writes the files and, with a subject, commits them. After a failure they have their old contents.
func writeEdits(ctx context.Context, root string, edits map[string][]byte, subject string) (commit string, err error) {
	var targets []string // relative to root, without symbolic links
	before, after := map[string][]byte{}, map[string][]byte{}
	for _, file := range slices.Sorted(maps.Keys(edits)) {
		resolved, err := filepath.EvalSymlinks(filepath.Join(root, filepath.FromSlash(file)))
		if err != nil {
			return "", plainPathError("write", file, err)
		}
		target, err := filepath.Rel(root, resolved)
		if err == nil {
			before[target], err = os.ReadFile(resolved)
		}
		if err != nil {
			return "", plainPathError("read", file, err)
		}
		if subject != "" {
			if err := checkCommittable(ctx, root, target); err != nil {
				return "", err
			}
		}
		targets, after[target] = append(targets, target), edits[file]
	}
	write := func(targets []string, contents map[string][]byte) (written int, err error) {
		for i, target := range targets {
			// An existing file keeps its mode.
			if err := maybe.WriteFile(filepath.Join(root, target), contents[target], 0o644); err != nil {
				return i, plainPathError("write", target, err)
			}
		}
		return len(targets), nil
	}
	written, err := write(targets, after)
	if err == nil && subject != "" {
		if err = commitFiles(ctx, root, subject, targets); err == nil {
			return runGit(ctx, root, "rev-parse", "--short", "HEAD")
		}
	}
	if err != nil {
		if _, undoErr := write(targets[:written], before); undoErr != nil {
			return "", errors.Join(err, undoErr)
		}
		return "", fmt.Errorf("no file was changed: %w", err)
	}
	return "", nil
}
