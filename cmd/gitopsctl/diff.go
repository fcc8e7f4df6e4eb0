package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) diffCmd() *cobra.Command {
	var onlyReachable bool
	cmd := &cobra.Command{
		Use:   "diff [STACK]",
		Short: "Compare Git with what runs",
		Long: `Compare Git with what runs, field by field and file by file. This shows a version that was rolled
back, is being rolled out or is held, a stopped service, what prune: false keeps, a network that
keeps its old subnet, and drift: changes that were made on a node. To preview a revision before
pushing it, use plan. What a container writes outside its mounts is not compared.

The tasks of a node that is lost, or silent for five seconds, are unchecked. So is a stack whose
source cannot be fetched, every stack on a node without a leader, and the mounted files of a stopped
service. In JSON, their drift has the kind "unchecked".

Exit codes: 0 no difference, 1 differences found, 2 none found but something is unchecked, or error.`,
		Example:           "  gitopsctl diff shop",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.diff(ctx, strings.Join(args, ""), onlyReachable)
		}, "name"),
	}
	cmd.Flags().BoolVar(&onlyReachable, "reachable", false, "leave out what is unchecked because a node is absent")
	return cmd
}

func (c *cli) diff(ctx context.Context, stack string, onlyReachable bool) error {
	ctx, cancel := c.limit(ctx, writeLimit) // a held revision is fetched and rendered
	defer cancel()
	drifts, err := c.daemon().Drift(ctx, stack)
	if err != nil {
		return err
	}
	same := "no drift: what runs matches Git"
	all, err := api.ListDifferences.Call(ctx, c.daemon(), api.StackQuery{Stack: stack})
	if api.KindOf(err) == api.NotFound {
		same, err = "no drift from the applied revisions; upgrade the daemon to compare with Git", nil
	} else if err != nil {
		return err
	}
	versions := slices.DeleteFunc(slices.Clone(all), isUnchecked)
	for _, d := range drifts {
		all = append(all, api.Difference{TaskDrift: d})
	}
	if onlyReachable && slices.ContainsFunc(all, isOfAbsentNode) {
		all = slices.DeleteFunc(all, isOfAbsentNode)
		same = "no drift on the reachable nodes"
	}
	found := slices.DeleteFunc(slices.Clone(all), isUnchecked)
	refused := c.noteRefusedStacks(ctx, stack)
	switch {
	case c.structured():
		err = c.printData(list(all))
	case c.output == "name":
		for _, d := range found {
			fmt.Fprintln(c.out, report.CleanLine(d.Task))
		}
	case len(all) == 0 && !refused:
		c.noteWrapped(same)
	default:
		c.writeDifferences(versions)
		for _, d := range found[len(versions):] {
			c.writeDrift(d.TaskDrift)
		}
	}
	c.noteUnchecked(all)
	switch {
	case err != nil:
		return err
	case len(found) > 0 || refused:
		return exit(exitDifferent)
	case len(all) > 0:
		return errors.New("no difference found, but not everything could be checked")
	}
	return nil
}

func isUnchecked(d api.Difference) bool {
	return len(d.Drift) > 0 && d.Drift[0].Kind == api.DriftUnchecked
}

func isOfAbsentNode(d api.Difference) bool {
	return isUnchecked(d) && d.Drift[0].Want == api.WantReachable
}

// noteUnchecked prints what could not be compared, in one line for each node and cause.
func (c *cli) noteUnchecked(all []api.Difference) {
	names := map[string][]string{}
	for _, d := range all {
		if isUnchecked(d) {
			cause := describeNode(d.TaskDrift) + ": " + d.Drift[0].Have
			names[cause] = append(names[cause], d.Task)
		}
	}
	for _, cause := range state.Keys(names) {
		c.noteWrapped("could not check " + state.ListSome(names[cause]) + cause)
	}
}

// describeNode returns " on NODE", or nothing for an entry without a node.
func describeNode(d api.TaskDrift) string {
	if node := cmp.Or(d.NodeName, d.Node); node != "" {
		return " on " + report.CleanLine(node)
	}
	return ""
}

// noteRefusedStacks prints why stacks that are in Git do not exist, and reports whether there are any. It does nothing
// if one stack was asked for.
func (c *cli) noteRefusedStacks(ctx context.Context, stack string) (found bool) {
	if stack != "" {
		return false
	}
	st, _ := c.daemon().Status(ctx, "") // the differences have been read
	for _, s := range st.Sources {
		for _, p := range s.Problems {
			if p.Stack != "" && p.Severity == manifest.Error {
				c.noteWrapped(p.Stack + " is in source " + s.Name + ", but is not deployed: " + p.Message)
				found = true
			}
		}
	}
	return found
}

func (c *cli) writeDifferences(all []api.Difference) {
	for i, d := range all {
		if i == 0 || all[i-1].Stack != d.Stack || all[i-1].Reason != d.Reason {
			cause, next := api.SplitReason(d.Reason)
			c.textReport().Headline(report.Bold, report.CleanLine(d.Stack),
				report.Reason(state.Reason{ID: d.Reason.ID, Message: "differs from " + cmp.Or(report.Commit(d.Git), "Git")}))
			c.textReport().Details(report.Detail{Label: "cause", Text: cause}, report.Detail{Label: "next", Text: next})
		}
		if d.Service != "" {
			what := ""
			if d.Running.Commit != "" {
				what = " runs " + revision(d.Running)
			}
			if len(d.Tasks) > 0 {
				what += " in " + state.Count(len(d.Tasks), "task")
			}
			fmt.Fprintln(c.out, c.paint(report.Bold, report.CleanLine(d.Task))+report.CleanLine(what))
		}
		c.writeSides(d.TaskDrift)
	}
}

func (c *cli) writeDrift(d api.TaskDrift) {
	what := "not corrected: the stack sets drift: report"
	switch {
	case d.Healed:
		what = "will be corrected"
	case d.Service == "":
		what = "not corrected: not managed by gitopsd"
	case len(d.Drift) > 0 && d.Drift[0].Kind == api.DriftFile && d.Drift[0].Want == api.WantWritten:
		what = "written on the node; kept until a commit changes the same file"
	case len(d.Drift) > 0 && d.Drift[0].Kind == api.DriftFile && d.Drift[0].Want == api.WantSeed:
		what = "a seed, which commits do not change; remove `seed` to have its committed files follow Git"
	case len(d.Drift) > 0 && d.Drift[0].Kind == api.DriftFile:
		what = "edited on the node; `gitopsctl restart " + report.CleanLine(d.Stack+"/"+d.Service) + "` restores the files"
	}
	fmt.Fprintf(c.out, "%s%s (%s)\n", c.paint(report.Bold, report.CleanLine(d.Task)), describeNode(d), what)
	c.writeSides(d)
}

// writeSides writes what runs as removed and Git as added, in the direction of a plan.
func (c *cli) writeSides(d api.TaskDrift) {
	for _, f := range d.Drift {
		if container, limit, ok := strings.Cut(f.Path, ".resources"); ok && d.Compose && f.Kind == "limits" {
			f.Path = "containers[" + container + "].resources" + limit // nodes report CONTAINER.resources.LIMIT
		}
		if d.Compose && d.Service != "" && (f.Kind == api.DriftField || strings.HasPrefix(f.Path, "containers[")) {
			f.Have, f.Want = report.ComposeValue(f.Path, f.Have), report.ComposeValue(f.Path, f.Want)
		}
		if f.Kind == api.DriftField || strings.HasPrefix(f.Path, "containers[") {
			written := api.AsWritten(manifest.Change{Path: f.Path, Old: f.Have, New: f.Want}, d.Service, d.Compose)
			f.Path, f.Have, f.Want = written.Path, written.Old, written.New
		}
		if isWhole := f.Path == "" && f.Have+f.Want == "defined"; isWhole {
			text := "in Git, but not deployed"
			if f.Want == "" {
				text = "deployed, but no longer in Git"
			}
			fmt.Fprintln(c.out, "  "+c.paint(report.Warn, text))
			continue
		}
		label := f.Kind
		if f.Kind == "stranger" {
			label = "unmanaged interface"
		}
		title := strings.TrimSpace(c.paint(report.Warn, report.CleanLine(label)) + " " + report.CleanLine(f.Path))
		switch f.Kind {
		case api.DriftFile:
			fmt.Fprintf(c.out, "  mounted files (%s, %s)\n", c.paint(report.Bad, "- running"), c.paint(report.Good, "+ Git"))
			c.textReport().Diff(f.Have, "    ")
			continue
		case api.DriftField:
			title = report.CleanLine(f.Path)
		}
		fmt.Fprintln(c.out, "  "+title)
		if f.Want != "" || f.Have != "" {
			fmt.Fprintln(c.out, c.paint(report.Bad, "    - running: "+cmp.Or(report.CleanLine(f.Have), "none")))
			fmt.Fprintln(c.out, c.paint(report.Good, "    + Git:     "+cmp.Or(report.CleanLine(f.Want), "none")))
		}
	}
}
