package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2/maybe"
	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cmd/internal/onboard"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type initOptions struct {
	render        renderOptions
	nodes         []string
	dryRun, force bool
}

func (c *cli) initCmd() *cobra.Command {
	o := initOptions{render: renderOptions{path: "."}}
	cmd := &cobra.Command{
		Use:   "init [DIRECTORY]",
		Short: "Prepare an existing Compose repository",
		Long: `Find the Compose files of a repository under any name, and write:

  gitops.yaml                  the stacks; variants and overlays are commented out
  gitops-init/exemptions.yaml  the policy exemptions that they need, for review
  gitops-init/policy.yaml      the Docker API grants that they need, if any
  gitops-init/docker.txt       what replaces programs that write to Docker, if any
  gitops-init/values.txt       the commands that store the values missing from Git

For several machines, gitops.yaml lists the stacks of each node. init finds them in directories such
as hosts/NAME, in files such as compose.NAME.yaml, and in the files of Komodo and doco-cd.

An existing gitops.yaml is used and never changed. No daemon is needed.

Exit codes: 0 success, 1 some stacks have errors, 2 error.`,
		Example: "  gitopsctl init --source home\n  gitopsctl init ~/homelab --dry-run",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				o.render.path = args[0]
			}
			return c.initRepository(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.render.source, "source", "",
		"`name` that the source will have (default: the repository's directory)")
	f.StringSliceVar(&o.nodes, "node", nil, "`name` of a machine that directories or files are named after (repeatable)")
	f.BoolVar(&o.dryRun, "dry-run", false, "print the files instead of writing them")
	f.BoolVar(&o.force, "force", false, "replace the files in gitops-init")
	o.render.flags(f)
	c.addRoutesFlag(cmd, &o)
	return cmd
}

func (c *cli) initRepository(ctx context.Context, o initOptions) error {
	if err := c.only(); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	opts, notices, err := o.render.options(ctx)
	if err != nil {
		return err
	}
	if len(opts.Files) > 0 {
		return fmt.Errorf("%s is a file; pass the repository's directory", o.render.path)
	}
	result, err := onboard.Inspect(ctx, opts, c.now(), o.nodes...)
	if err != nil {
		return err
	}
	result.Problems = append(result.Problems, notices...)
	if err := c.writeInitFiles(o, result.Files); err != nil {
		return err
	}
	if c.structured() {
		err = c.printData(result)
	} else {
		c.writeProblems(result.Problems)
		if len(result.Nodes) > 0 {
			c.note("listed stacks for %s; these must be the names of the nodes", state.ListSome(result.Nodes))
		}
		c.note("%s; %d commented out, %s to review, %s to store",
			foundSummary(result.Problems, "stack", len(result.Stacks)),
			result.Disabled, plural(result.Exemptions, "exemption"), plural(result.Values, "value"))
	}
	if err == nil && manifest.HasErrors(result.Problems) {
		return exit(exitDifferent)
	}
	return err
}

func (c *cli) writeInitFiles(o initOptions, files []onboard.File) error {
	if o.dryRun {
		for _, file := range files {
			if !c.structured() {
				fmt.Fprintf(c.out, "==> %s <==\n%s\n", file.Name, file.Content)
			}
		}
		return nil
	}
	if info, err := os.Lstat(filepath.Join(o.render.path, onboard.Directory)); err == nil && !info.IsDir() {
		return fmt.Errorf("%s is not a directory; remove it", onboard.Directory)
	}
	for _, file := range files {
		old, err := readFile(filepath.Join(o.render.path, file.Name), int64(len(file.Content)))
		if !errors.Is(err, fs.ErrNotExist) && string(old) != file.Content && !o.force {
			return fmt.Errorf("%s exists with other content; nothing was written; use --force to replace it", file.Name)
		}
	}
	for _, file := range files {
		name := filepath.Join(o.render.path, file.Name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			return plainPathError("write", name, err)
		}
		if err := maybe.WriteFile(name, []byte(file.Content), 0o644); err != nil {
			return plainPathError("write", name, err)
		}
		c.note("wrote %s", name)
	}
	return nil
}
