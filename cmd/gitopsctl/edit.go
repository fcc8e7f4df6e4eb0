package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/google/renameio/v2/maybe"
	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// serviceEdit sets one value of a service.
type serviceEdit func(e *compose.Editor, stack, service, value string) error

func (c *cli) scaleCmd() *cobra.Command {
	return c.editCmd(&cobra.Command{
		Use:     "scale [STACK/]SERVICE=REPLICAS...",
		Short:   "Set replica counts in the local Compose files",
		Example: "  gitopsctl scale shop/web=5",
	}, func(e *compose.Editor, stack, service, value string) error {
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
		}, (*compose.Editor).SetImage))
}

func (c *cli) editCmd(cmd *cobra.Command, edit serviceEdit) *cobra.Command {
	var o renderOptions
	cmd.Long = cmd.Short + `. Comments and formatting are kept.
Nothing is deployed until you commit and push the change.

Exit codes: 0 success, 2 error.`
	cmd.Args = cobra.MinimumNArgs(1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := c.only(); err != nil {
			return err
		}
		files, err := editCheckout(cmd.Context(), &o, args, edit)
		if err != nil {
			return err
		}
		if c.structured() {
			return c.printData(list(files))
		}
		for _, file := range files {
			fmt.Fprintln(c.out, "edited", cleanLine(file))
		}
		if len(files) == 0 {
			c.note("nothing to change")
		}
		return nil
	}
	o.flags(cmd.Flags())
	cmd.Flags().StringVar(&o.path, "path", ".", "`directory` that contains the stacks, or a Compose file")
	return cmd
}

// editCheckout applies all assignments, or none if one is invalid, and returns the changed files.
func editCheckout(ctx context.Context, o *renderOptions, assignments []string, edit serviceEdit) ([]string, error) {
	root, _, _, err := o.tree()
	if err != nil {
		return nil, err
	}
	b, err := o.load(ctx)
	if err != nil {
		return nil, err
	}
	editor := &compose.Editor{Tree: os.DirFS(root), Bundle: b}
	for _, assignment := range assignments {
		target, value, _ := strings.Cut(assignment, "=")
		stack, service, hasStack := strings.Cut(target, "/")
		if !hasStack && len(b.Found) == 1 {
			stack, service = b.Found[0].Name, target
		}
		if service == "" || value == "" {
			return nil, fmt.Errorf("invalid argument %q; use STACK/SERVICE=VALUE", assignment)
		}
		for _, p := range b.Problems {
			if p.Severity == manifest.Error && (p.Stack == stack || p.Stack == "") {
				return nil, fmt.Errorf("stack %s does not render: %s", stack, p)
			}
		}
		if err := edit(editor, stack, service, value); err != nil {
			return nil, err
		}
	}
	files := slices.Sorted(maps.Keys(editor.Changed))
	for _, file := range files {
		path, err := filepath.EvalSymlinks(filepath.Join(root, filepath.FromSlash(file)))
		if err == nil {
			err = maybe.WriteFile(path, editor.Changed[file], 0o644) // an existing file keeps its mode
		}
		if err != nil {
			return nil, plainPathError("write", file, err)
		}
	}
	return files, nil
}
