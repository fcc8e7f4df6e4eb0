package main

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/adopt"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

func (c *cli) ejectCmd() *cobra.Command {
	var o adoptOptions
	cmd := &cobra.Command{
		Use:   "eject STACK...",
		Short: "Hand stacks over to Docker Compose",
		Long: `Leave everything ready for docker compose up -d. Run it as root on the node that has the stacks' data,
in a checkout of the commit that they run. Eject stacks that share a network or a volume together.

While the stacks still run, eject writes their variables and secrets to files that Git ignores, loads
the digests that run into Docker, and has Compose create the containers. Then it stops the stacks,
copies their data and written files, and prints the command that starts each project. If that fails or
is interrupted, the stacks start again.

It starts no container and deletes no data: what is in the way is set aside. The stacks stay stopped,
also after later commits. To return, run adopt.

--timeout limits each wait for the daemon (default 10m), not the copy.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl eject shop --dry-run\n  gitopsctl eject proxy shop",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Projects = args
			if err := c.eject(cmd.Context(), o); err != nil {
				return exitCode{exitError, err} // also after an interrupt, because it says what runs now
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.BoolVar(&o.dryRun, "dry-run", false, "print the steps, and what Compose does not do, and change nothing")
	f.BoolVarP(&o.yes, "yes", "y", false, "do not prompt for confirmation")
	f.BoolVar(&o.Force, "force", false, "accept stacks that are cut off, and differences other than the image")
	f.StringVar(&o.DockerHost, "docker-host", "", "`address` of the Docker daemon (default: that of the docker CLI)")
	return cmd
}

func (c *cli) eject(ctx context.Context, o adoptOptions) error {
	dir, err := os.Getwd()
	root := adopt.EnclosingWorkTree(dir)
	if err != nil || root == "" {
		return errors.New("this directory is not in a Git checkout; run eject in a clone of the stacks' repository")
	}
	adoption, err := c.newAdoption(ctx, o)
	if err != nil {
		return err
	}
	e := &adopt.Ejection{Adoption: adoption, Root: root}
	e.RenderOptions = func(ctx context.Context, d api.Departure) (render.Options, error) {
		return c.optionsOfSource(ctx, filepath.Join(root, d.SourcePath), d.Source)
	}
	steps, err := e.Plan(ctx)
	if err != nil {
		return err
	}
	t := &table{columns: []string{"STACK", "STEP", "OBJECT"}}
	for _, s := range steps {
		t.add(s.Step, text(s.Stack), text(s.Step), text(s.Object))
	}
	if err := cmp.Or(c.print(t, steps), c.flush()); err != nil || o.dryRun {
		return err
	}
	names := strings.Join(e.Projects, ", ")
	if err := c.confirmCutover(ctx, o.yes, "this stops "+names+" until you start Docker's containers"); err != nil {
		return err
	}
	commands, err := e.Run(ctx)
	if err != nil {
		return err
	}
	c.note("ejected %s; gitopsd keeps the originals of copied data. To start under Docker, run:", names)
	for _, command := range commands {
		c.note("  %s", command)
	}
	return nil
}

// optionsOfSource returns the options that render a directory as a source, with placeholders for its sealed variables.
func (c *cli) optionsOfSource(ctx context.Context, dir, source string) (render.Options, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.timeout, waitLimit))
	defer cancel()
	info, err := api.ListValues.Call(ctx, c.daemon(), api.ValuesQuery{Source: source})
	if err != nil {
		return render.Options{}, err
	}
	o := renderOptions{path: dir, source: source, cluster: info.Cluster, values: &manifest.Values{
		Sets:     slices.DeleteFunc(append(info.Sets, info.FromStores...), func(set manifest.VariableSet) bool { return set.Preview }),
		Deployed: func() []manifest.DeployedStack { return info.Deployed },
	}}
	opts, _, err := o.options(ctx)
	return opts, err
}
