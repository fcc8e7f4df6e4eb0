package main

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cmd/internal/adopt"
	"github.com/gitopsd/gitopsd/cmd/internal/output"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type adoptOptions struct {
	adopt.Options
	yes, dryRun, undo bool
}

func (c *cli) adoptCmd() *cobra.Command {
	var o adoptOptions
	cmd := &cobra.Command{
		Use:   "adopt PROJECT",
		Short: "Take over a running Docker Compose project",
		Long: `Move a Compose project on this machine into the stack of the same name. Commit the project and add
its source without --yes first.

After a preview, adopt imports the project's images and ignored env files, stops its containers,
copies its volumes and relative data paths, and starts the stack. If that fails or is interrupted,
Docker's containers are started again. Their data is only read.

--timeout limits each wait for the daemon (default 10m), not the copy.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl adopt shop --dry-run\n  gitopsctl adopt shop",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Project = args[0]
			if err := c.adopt(cmd.Context(), o); err != nil {
				return exitCode{exitError, err} // also after an interrupt, because it says what runs now
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.BoolVar(&o.dryRun, "dry-run", false, "print the preview and change nothing")
	f.BoolVarP(&o.yes, "yes", "y", false, "do not prompt for confirmation")
	f.BoolVar(&o.Force, "force", false, "continue although the commit differs from the running project")
	f.BoolVar(&o.undo, "undo", false, "return to Docker after an adoption that was killed")
	f.StringVar(&o.Stack, "stack", "", "`name` of the stack (default: the project's name)")
	f.StringVar(&o.Source, "source", "", "`name` of the source that has the stack, if there are several")
	f.StringVar(&o.DockerHost, "docker-host", "", "`address` of the Docker daemon (default: that of the docker CLI)")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "undo")
	return cmd
}

func (c *cli) adopt(ctx context.Context, o adoptOptions) error {
	if err := c.only(); err != nil {
		return err
	}
	o.Client, o.Actor, o.Timeout = c.daemon(), c.actor(), cmp.Or(c.timeout, waitLimit)
	o.Values, o.Logf = projectValues, c.note
	adoption, err := adopt.New(ctx, o.Options)
	if err != nil {
		return err
	}
	if o.undo {
		if err = adoption.Undo(ctx); err == nil {
			c.note("Docker's project is running again")
		}
		return err
	}
	preview, err := adoption.Preview(ctx)
	if err != nil {
		return err
	}
	if err := cmp.Or(c.printAdoption(preview), c.flush()); err != nil || o.dryRun {
		return err
	}
	if !o.yes {
		if err := c.ask(ctx, "project "+o.Project+" is down while its data is copied", "--yes"); err != nil {
			return err
		}
	}
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // a lost SSH session must not leave the project stopped
	if err = adoption.Run(ctx); err == nil {
		c.note("adopted %s; Docker keeps the stopped containers and their data until you remove them", o.Project)
	}
	return err
}

// projectValues reads the env files of a project that Git ignores, or all of them outside a work tree.
func projectValues(ctx context.Context, dir string, files []string) (_ []manifest.VariableSet, err error) {
	opts := compose.Options{Root: enclosingWorkTree(dir), Source: "adopt"}
	if opts.Root == "" {
		opts.Root = dir
		opts.Ignored, err = fs.Glob(os.DirFS(dir), "*.env*")
	} else {
		opts.Ignored, err = ignoredFiles(ctx, opts.Root)
	}
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		name, _ := filepath.Rel(opts.Root, file)
		if !filepath.IsLocal(name) || slices.Contains(opts.Ignored, name) {
			return nil, fmt.Errorf("the project uses %s, which is ignored or outside %s; commit it", file, opts.Root)
		}
		opts.Files = append(opts.Files, name)
	}
	return compose.LocalValues(ctx, opts)
}

func enclosingWorkTree(dir string) string {
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, ".git")); err == nil {
			return dir
		}
	}
	return ""
}

func (c *cli) printAdoption(p adopt.Preview) error {
	if c.structured() {
		return c.printData(p)
	}
	t := &table{columns: []string{"STEP", "OBJECTS"}}
	step := func(name string, objects ...string) {
		if len(objects) > 0 {
			t.add(name, text(name), text(strings.Join(objects, ", ")))
		}
	}
	step("store sealed", p.Sealed...)
	step("store in clear text", p.Plain...)
	if p.Approve != "" {
		step("approve", fmt.Sprintf("commit %.8s of source %s", p.Approve, p.Source))
	}
	step("keep stopped", p.Hold...)
	step("import or build", p.Images...)
	step("stop", p.Containers...)
	for _, d := range p.Data {
		switch sized := d.Name + " (" + output.Size(d.Bytes) + ")"; d.Kind {
		case "volume":
			step("copy", "volume "+sized)
		case "path":
			step("copy unless in Git", sized)
		default:
			step("use in place unless relative", d.Name)
		}
	}
	step("start", "stack "+p.Stack+" of source "+p.Source)
	return c.print(t, p)
}
