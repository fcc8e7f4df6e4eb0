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
	"github.com/gitopsd/gitopsd/cmd/internal/formats"
	"github.com/gitopsd/gitopsd/cmd/internal/ignored"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/plain"
)

type adoptOptions struct {
	adopt.Options
	yes, dryRun, undo bool
}

func (c *cli) adoptCmd() *cobra.Command {
	var o adoptOptions
	cmd := &cobra.Command{
		Use:   "adopt [PROJECT...]",
		Short: "Take over running Docker Compose projects",
		Long: `Move Compose projects on this machine into the stacks of the same names. Commit the projects and add
their source without --yes first. Adopt projects that share a network in one command. With nodes: in
gitops.yaml, a project gets the stack of this node that has its directory.

After a preview, adopt imports the images and ignored env files, and compares each container with
the commit. Then it stops all containers, copies their volumes, and starts the stacks. Relative data
paths stay in the checkout. If that fails or is interrupted, all projects run in Docker again, with
the data that the stacks have written meanwhile.

--undo returns projects to Docker, together with those that were adopted in the same command, and
copies the newer data back. It starts the old containers, so after an update use eject instead.

--timeout limits each wait for the daemon (default 10m), not the copy.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl adopt --all --dry-run\n  gitopsctl adopt proxy shop\n  gitopsctl adopt shop --undo",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Projects = args
			if err := c.adopt(cmd.Context(), o); err != nil {
				return exitCode{exitError, err} // also after an interrupt, because it says what runs now
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.BoolVar(&o.All, "all", false, "adopt every running project that a source has a stack for")
	f.BoolVar(&o.Copy, "copy", false, "copy relative data paths out of the checkout, instead of using them in place")
	f.BoolVar(&o.dryRun, "dry-run", false, "print the preview and change nothing")
	f.BoolVarP(&o.yes, "yes", "y", false, "do not prompt for confirmation")
	f.BoolVar(&o.Force, "force", false, "accept differences from the commit, lost files or firewall rules, and unhealthy or cut-off containers")
	f.BoolVar(&o.undo, "undo", false, "return to Docker after an adoption that succeeded or was killed")
	f.StringVar(&o.Stack, "stack", "", "`name` of the stack (default: the project's name)")
	f.StringVar(&o.Source, "source", "", "`name` of the source that has the stack, if there are several")
	f.StringVar(&o.DockerHost, "docker-host", "", "`address` of the Docker daemon (default: that of the docker CLI)")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "undo")
	return cmd
}

func (c *cli) newAdoption(ctx context.Context, o adoptOptions) (*adopt.Adoption, error) {
	if err := c.only(); err != nil {
		return nil, err
	}
	o.Client, o.Actor, o.Timeout = c.daemon(), c.actor(), cmp.Or(c.timeout, waitLimit)
	o.Survey, o.Logf = surveys{}.project, c.note
	return adopt.New(ctx, o.Options)
}

func (c *cli) confirmCutover(ctx context.Context, yes bool, question string) (err error) {
	if !yes {
		err = c.ask(ctx, question, "--yes")
	}
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // a lost SSH session must not leave a project stopped
	return err
}

func (c *cli) adopt(ctx context.Context, o adoptOptions) error {
	adoption, err := c.newAdoption(ctx, o)
	if err != nil {
		return err
	}
	confirm := func(question string) error { return c.confirmCutover(ctx, o.yes, question) }
	if o.undo {
		if err = adoption.Undo(ctx, confirm); err == nil {
			c.note("Docker's containers are running again")
		}
		return err
	}
	previews, skipped, err := adoption.Preview(ctx)
	if err != nil {
		return err
	}
	if err := cmp.Or(c.printAdoption(previews, len(o.Projects) == 1), c.flush()); err != nil {
		return err
	}
	names := c.warnAboutAdoption(previews, skipped)
	for _, p := range previews {
		for i := 0; i < len(p.Risks) && (o.dryRun || !o.yes); i++ { // otherwise Run reports them next
			c.note("warning: needs --force: %s", p.Risks[i])
		}
		if len(p.Denied) > 0 && o.dryRun {
			c.note("warning: needs `gitopsctl policy exempt %s --reason TEXT`: %s", p.Stack, p.Denied[0])
		}
	}
	if o.dryRun {
		return nil
	}
	if err := confirm("this stops " + names + " until the data is copied" + copiedPaths(previews)); err != nil {
		return err
	}
	if err = adoption.Run(ctx); err == nil {
		c.note("adopted %s; Docker keeps the stopped containers and the originals of copied data until you remove "+
			"them. To return to Docker, run `gitopsctl adopt %s --undo`", names, previews[0].Project)
	}
	return err
}

// copiedPaths names the relative paths whose originals become stale.
func copiedPaths(previews []adopt.Preview) string {
	var names []string
	for _, p := range previews {
		for _, d := range p.Data {
			if d.Reason != "" {
				names = append(names, d.Name)
			}
		}
	}
	if len(names) == 0 {
		return ""
	}
	return ", and leaves a stale original of " + state.ListSome(names)
}

// warnAboutAdoption prints the warnings of a preview, and returns the names of its projects.
func (c *cli) warnAboutAdoption(previews []adopt.Preview, skipped []string) string {
	var names, rules, risks []string
	var isInCheckout, isCopied bool
	for _, p := range previews {
		names = append(names, p.Project)
		rules = append(rules, p.StaleRules...)
		risks = append(risks, p.Risks...)
		for _, d := range p.Data {
			isInCheckout = isInCheckout || d.Action == adopt.InPlace && d.Kind == "path"
			isCopied = isCopied || d.Action == adopt.Copy || len(d.Ignored) > 0
		}
	}
	if isInCheckout {
		c.note("the checkout holds live data: do not delete it, and do not run `git clean -x` in it")
	}
	if isCopied {
		c.note("the originals of copied data are no longer updated; point backup jobs and scripts at the copies")
	}
	if len(skipped) > 0 {
		c.note("staying in Docker, because no source has a stack of that name for this machine: %s", strings.Join(skipped, ", "))
	}
	for _, rule := range slices.Compact(slices.Sorted(slices.Values(rules))) {
		if slices.ContainsFunc(risks, func(risk string) bool { return strings.HasSuffix(risk, rule) }) {
			continue
		}
		c.note("warning: this firewall rule names a Docker bridge or address and will not apply to the stacks' "+
			"ports; match the outer interface and the published port instead: %s", rule)
	}
	return strings.Join(names, ", ")
}

// surveys caches the stacks of each gitops.yaml, by its directory.
type surveys map[string][]compose.StackSurvey

// project renders a project with the env files that Git ignores, or with all of them outside a work tree.
func (cache surveys) project(
	ctx context.Context, stack, dir string, files []string,
) (_ compose.StackSurvey, err error) {
	opts := compose.Options{Readers: formats.Readers, Root: adopt.EnclosingWorkTree(dir), Source: "adopt", AllStacks: true}
	if opts.Root == "" {
		opts.Root = dir
		opts.Ignored, err = fs.Glob(os.DirFS(dir), "*.env*")
	} else {
		opts.Ignored, err = ignored.List(ctx, opts.Root)
	}
	if err != nil {
		return compose.StackSurvey{}, err
	}
	names := make([]string, len(files))
	for i, file := range files {
		if names[i], _ = filepath.Rel(opts.Root, file); !filepath.IsLocal(names[i]) || slices.Contains(opts.Ignored, names[i]) {
			return compose.StackSurvey{}, fmt.Errorf("the project uses %s, which is ignored or outside %s; commit it",
				file, opts.Root)
		}
	}
	stacks, err := cache.listedIn(ctx, opts, filepath.Dir(names[0]))
	hasFiles := func(s compose.StackSurvey) bool { return slices.Equal(s.Files, names) }
	i := slices.IndexFunc(stacks, func(s compose.StackSurvey) bool { return s.Name == stack && hasFiles(s) })
	if i < 0 {
		i = slices.IndexFunc(stacks, hasFiles)
	}
	if i < 0 && err == nil {
		opts.Files, i = names, 0
		stacks, _, err = compose.Survey(ctx, opts)
	}
	if err != nil || len(stacks) == 0 {
		return compose.StackSurvey{}, err
	}
	return stacks[i], nil
}

// listedIn returns the stacks of the nearest gitops.yaml at or above a directory of the work tree.
func (cache surveys) listedIn(ctx context.Context, opts compose.Options, dir string) (_ []compose.StackSurvey, err error) {
	for opts.Path = dir; ; opts.Path = filepath.Dir(opts.Path) {
		key := filepath.Join(opts.Root, opts.Path)
		if _, statErr := os.Stat(filepath.Join(key, "gitops.yaml")); statErr == nil {
			if cache[key] == nil {
				cache[key], _, err = compose.Survey(ctx, opts)
			}
			return cache[key], err
		}
		if opts.Path == "." {
			return nil, nil
		}
	}
}

func (c *cli) printAdoption(previews []adopt.Preview, isSingle bool) error {
	var data any = map[string][]adopt.Preview{"projects": previews}
	if isSingle {
		data = previews[0]
	}
	if c.structured() {
		return c.printData(data)
	}
	t := &table{columns: []string{"PROJECT", "STEP", "OBJECTS"}}
	for _, p := range previews {
		listAdoptionSteps(p, func(name string, objects ...string) {
			if len(objects) > 0 {
				t.add(name, text(p.Project), text(name), text(strings.Join(objects, ", ")))
			}
		})
	}
	return c.print(t, data)
}

func listAdoptionSteps(p adopt.Preview, step func(name string, objects ...string)) {
	step("store encrypted", p.Sealed...)
	step("store in clear text", p.Plain...)
	if p.Approve != "" {
		step("approve", fmt.Sprintf("commit %.8s of source %s", p.Approve, p.Source))
	}
	step("keep stopped", p.Hold...)
	step("import or build", p.Images...)
	step("stop", p.Containers...)
	step("cut off from", p.CutOff...)
	step("take over network", p.Release...)
	for _, d := range p.Data {
		name := d.Name
		if d.Kind == "volume" {
			name = "volume " + name
		}
		switch d.Action {
		case adopt.Copy:
			step("copy", strings.TrimSuffix(name+" ("+plain.Size(d.Bytes)+") to "+d.Destination+", because "+d.Reason, ", because "))
		case adopt.InPlace:
			step("use in place", name)
		case adopt.FromGit:
			step("take from Git", name)
			if len(d.Ignored) > 0 {
				step("copy ignored files", state.ListSome(d.Ignored)+" of "+name)
			}
		default:
			step("keep", name)
		}
	}
	for _, l := range p.Leftovers {
		step("leave behind", l.Container+": "+l.String())
	}
	step("publish", p.Ports...)
	step("start", "stack "+p.Stack+" of source "+p.Source)
}
