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
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) statusCmd() *cobra.Command {
	strict, all := false, false
	node := ""
	cmd := c.watchable(&cobra.Command{
		Use:   "status [STACK[/SERVICE]]",
		Short: "Show the sync status, health and last outcome of each stack",
		Long: `Show all stacks, or one stack with its services and tasks. Concerns come first, one for each cause:
CRITICAL, ERROR, then WARNING. Notes follow the tables. Messages wrap at 100 columns, or at COLUMNS.

SYNC compares the stack with Git. HEALTH says how it runs, and whether it is stopped, suspended or
pinned. OUTCOME is the result of its last rollout. After a rollback, REVISION shows the running
revision, followed by the failed one. After a partial one, it shows that of each changed service.

Exit codes: 0 no problem, or only lesser warnings such as a failed backup; 1 something is down or
unknown (the quorum, a node, a service or a route), a stack is Blocked, Failed or Stalled, (without
STACK) a source is failing or needs approval, or (with --strict) there is any warning; 2 error.`,
		Example: "  gitopsctl status\n" +
			"  gitopsctl status shop --watch",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
	}, func(ctx context.Context, args []string) error {
		if all {
			return c.statusOfAllContexts(ctx, strings.Join(args, ""), strict)
		}
		return c.status(ctx, strings.Join(args, ""), node, strict)
	})
	cmd.Flags().BoolVar(&strict, "strict", false, "exit with 1 on any warning")
	cmd.Flags().BoolVar(&all, "all-contexts", false, "list the stacks of all contexts; one that fails to answer gives exit code 2")
	cmd.Flags().StringVar(&node, "node", "", "leave out the stacks and concerns of all but the node with this `name`")
	cmd.MarkFlagsMutuallyExclusive("all-contexts", "watch")
	cmd.MarkFlagsMutuallyExclusive("all-contexts", "node")
	return cmd
}

// statusOf returns the status of all stacks, of STACK or of STACK/SERVICE, with its concerns.
func (c *cli) statusOf(ctx context.Context, target string) (api.Status, error) {
	stack, service, isService := strings.Cut(target, "/")
	if isService && stack == "" {
		return api.Status{}, api.Invalidf("%q is neither STACK nor STACK/SERVICE", target)
	}
	st, err := c.daemon().Status(ctx, stack)
	if err != nil {
		return st, err
	}
	if !isService {
		return st, nil
	}
	target, _ = resolveJoined(st.Stacks, target)
	_, service, _ = strings.Cut(target, "/")
	s := &st.Stacks[0]
	i := slices.IndexFunc(s.Services, func(svc status.ServiceStatus) bool { return svc.Name == service })
	if i < 0 {
		return st, api.NotFoundf("service", target, serviceNames(st))
	}
	s.Services, s.Reasons = s.Services[i:i+1], nil
	st.Concerns = slices.DeleteFunc(st.Concerns, func(concern api.Concern) bool {
		return strings.HasPrefix(concern.Subject, stack+"/") && concern.Subject != target
	})
	return st, nil
}

func (c *cli) status(ctx context.Context, target, node string, strict bool) error {
	if target != "" && node != "" {
		return errors.New("status takes a STACK or --node, not both")
	}
	if err := c.only("wide", "name"); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	st, err := c.statusOf(ctx, target)
	if err != nil {
		return err
	}
	if node != "" {
		needsNode := func(s status.StackStatus) bool { return s.Node == node || s.AbsentNode == node }
		if err := c.checkNodeName(ctx, node, slices.ContainsFunc(st.Stacks, needsNode)); err != nil {
			return err
		}
		st = st.OnNode(node)
	}
	stack, _, _ := strings.Cut(target, "/")
	warnings := concernsFrom(st.Concerns, api.SeverityWarning)
	c.reportedStale = st.NoQuorum
	if shown := warnings; !c.structured() || st.NoQuorum {
		if stack != "" {
			shown = api.WithoutAwaitedNodes(warnings)
		}
		c.writeConcerns(c.withSubjects(ctx, shown))
	}
	if err := c.writeStatus(ctx, st, stack); err != nil {
		return err
	}
	if c.isTable() {
		c.writeBackups(ctx, stack)
		c.writeStandbys(ctx, stack)
		c.writeNotes(st.Concerns[len(warnings):])
	}
	return exit(statusCode(warnings, st.NoQuorum, strict))
}

// writeStatus prints all stacks, or one with the last lines of its failed task.
func (c *cli) writeStatus(ctx context.Context, st api.Status, stack string) error {
	var words []lastWords
	if stack != "" && c.output != "name" {
		if at := slices.IndexFunc(st.Concerns, func(o api.Concern) bool { return o.Update != "" && o.Task != "" }); at >= 0 {
			words = c.lastWords(ctx, st.Concerns[at].Task)
		} else if failed(st.Stacks[0].Outcome) {
			words = c.lastWords(ctx, st.Stacks[0].Outcome.Reason.Task(stack))
		}
	}
	switch {
	case !c.isTable():
		return c.print(stackTable(c, st.Stacks), struct {
			api.Status
			LastWords []lastWords `json:"lastWords,omitempty"`
		}{st, words})
	case stack != "":
		c.writeStack(st.Stacks[0], st.Concerns)
		c.writeLastWords(words)
	case len(st.Stacks) == 0 && len(st.Only) > 0:
		c.note("there is no stack %s within the scope of this access token", strings.Join(st.Only, " or "))
	case len(st.Stacks) == 0 && len(st.Sources) == 0:
		c.note("no stacks or sources yet; add a source with `gitopsctl source add NAME URL`")
	default:
		isInNote := func(s status.StackStatus) bool { return s.AwaitsAdoption && c.output != "wide" }
		c.writeTable(stackTable(c, slices.DeleteFunc(slices.Clone(st.Stacks), isInNote)))
	}
	return nil
}

// withSubjects adds the subject to the commit of each failed update.
func (c *cli) withSubjects(ctx context.Context, concerns []api.Concern) []api.Concern {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	concerns = slices.Clone(concerns)
	for i := range concerns[:min(len(concerns), maxWarnings)] {
		if o := &concerns[i]; o.Commit != "" {
			o.Commit += fmt.Sprintf(" %.80s", c.subjectsOf(ctx, o.Stack)[o.Commit])
		}
	}
	return concerns
}

// checkNodeName fails for a name that neither gitops.yaml nor the cluster has, which would select nothing.
func (c *cli) checkNodeName(ctx context.Context, name string, isListed bool) error {
	if isListed {
		return nil
	}
	nodes, err := c.daemon().Nodes(ctx)
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	if err == nil && !slices.Contains(names, name) {
		return api.NotFoundf("node", name, names)
	}
	return err
}

func statusCode(warnings []api.Concern, stale, strict bool) int {
	if stale || len(concernsFrom(warnings, api.SeverityError)) > 0 || strict && len(warnings) > 0 {
		return exitDifferent
	}
	return exitOK
}

// concernsFrom returns the concerns of at least the given severity. The list must be sorted as the daemon sends it.
func concernsFrom(all []api.Concern, least api.Severity) []api.Concern {
	if i := slices.IndexFunc(all, func(c api.Concern) bool { return !c.Severity.AtLeast(least) }); i >= 0 {
		return all[:i]
	}
	return all
}

func (c *cli) writeNotes(notes []api.Concern) {
	notes = slices.DeleteFunc(slices.Clone(notes), func(note api.Concern) bool { return note.CausedBy != "" })
	if len(notes) > 0 {
		fmt.Fprintln(c.out)
	}
	for _, note := range notes {
		c.textReport().Concern(note)
	}
}

// maxWarnings limits the concerns above a table. A blocked overlay port causes one per pair of nodes.
const maxWarnings = 25

// writeConcerns prints the causes of warnings above a table, or to stderr if a program reads stdout.
func (c *cli) writeConcerns(warnings []api.Concern) {
	out, causes := c.errReport(), api.Causes(warnings)
	if c.isTable() {
		out = c.textReport()
	}
	for _, cause := range causes[:min(len(causes), maxWarnings)] {
		out.Concern(cause)
	}
	if n := len(causes) - maxWarnings; n > 0 {
		fmt.Fprintf(out.Out, "And %d more; `gitopsctl status -o json` lists them all\n", n)
	}
	if len(causes) > 0 && c.isTable() {
		fmt.Fprintln(out.Out)
	}
}

// noteConcerns prints the causes of concerns to stderr.
func (c *cli) noteConcerns(concerns ...api.Concern) {
	for _, cause := range api.Causes(concerns) {
		c.errReport().Concern(cause)
	}
}

// failed says whether an outcome is one that a task may tell more of.
func failed(o state.Outcome) bool { return o.Kind == state.RolledBack || o.Kind == state.Stalled }

// activity describes an outcome that has not ended.
func activity(o state.Outcome) string {
	if o.To.Commit != "" {
		return "rolling back"
	}
	return "rolling out"
}

func outcomeCell(s *status.StackStatus) cell {
	return word(cmp.Or(api.LabelOf(s), string(s.Outcome.Kind)))
}

// runs names the revisions that a stack runs now.
func runs(s *status.StackStatus) string {
	if versions := api.VersionsOf(s); versions != "" {
		return versions
	}
	o := &s.Outcome
	if o.To.Commit != "" && o.Trigger.Kind != "" { // no commit has failed
		return revision(o.To)
	}
	if o.To.Commit != "" {
		return revision(o.To) + " (not " + revision(o.Revision) + ")"
	}
	return revision(o.Revision)
}

func stackTable(c *cli, stacks []status.StackStatus) *table {
	return stackTableWith(c, stacks, slices.ContainsFunc(stacks, isListed))
}

func isListed(s status.StackStatus) bool { return s.Node != "" }

// stackTableWith has the column NODE only if hasNodes is set.
func stackTableWith(c *cli, stacks []status.StackStatus, hasNodes bool) *table {
	t := &table{columns: []string{"STACK", "SYNC", "HEALTH", "OUTCOME", "TASKS", "REVISION", "SINCE"}, wide: []string{"SOURCE", "REASON"}}
	if hasNodes {
		t.columns = slices.Insert(t.columns, 1, "NODE")
	}
	for _, s := range stacks {
		ready, desired := 0, 0
		for _, svc := range s.Services {
			ready, desired = ready+svc.Ready, desired+svc.Desired
		}
		since := s.Outcome.Ended
		if since.IsZero() {
			since = s.Outcome.Started
		}
		reason := ""
		if len(s.Reasons) > 0 {
			reason = s.Reasons[0].ID
		}
		cells := []cell{
			text(s.Name), word(string(s.Sync)), display(s.Display), outcomeCell(&s),
			text(fmt.Sprintf("%d/%d", ready, desired)), text(runs(&s)), text(c.when(since)), text(s.Source), text(reason),
		}
		if hasNodes {
			cells = slices.Insert(cells, 1, text(s.Node))
		}
		t.add(s.Name, cells...)
	}
	return t
}

// writeStack prints one stack, without what its concerns already say.
func (c *cli) writeStack(s status.StackStatus, concerns []api.Concern) {
	field := func(name string, v cell) {
		fmt.Fprintf(c.out, "%-10s %s\n", name, c.paint(v.style, report.CleanLine(v.text)))
	}
	field("Stack", cell{s.Name, report.Bold})
	field("Source", text(s.Source))
	if s.Node != "" {
		field("Node", text(s.Node))
	}
	field("Sync", word(string(s.Sync)))
	field("Health", display(s.Display))
	out := outcomeCell(&s)
	if s.Outcome.Kind == "" && s.Outcome.Revision.Commit != "" {
		out.text = cmp.Or(api.LabelOf(&s), activity(s.Outcome))
	}
	field("Outcome", out)
	if isNote(s.Outcome.Reason) {
		field("Note", text(s.Outcome.Reason.Message))
	}
	field("Revision", text(runs(&s)))
	if s.Revision.Commit != "" && s.Revision != s.Outcome.Revision {
		field("In Git", text(revision(s.Revision)))
	}
	if s.Removing {
		field("Removing", text("yes"))
	}
	for _, r := range s.Reasons {
		if s.Ready && !slices.ContainsFunc(concerns, func(c api.Concern) bool { return c.Reason == r.ID }) {
			field("Reason", cell{text: report.Reason(r)})
		}
	}
	for _, svc := range s.Services {
		if a := svc.Autoscale; a != nil && a.Reason.ID != "" {
			field("Autoscale", text(svc.Name+": "+a.Reason.Message))
		}
	}
	tables := []*table{serviceTable(s.Services, false), c.jobTable(jobsOf(s.Services)), taskTable(c, s.Services, false), c.siteTable(s.Sites)}
	for _, t := range tables {
		if len(t.rows) > 0 {
			fmt.Fprintln(c.out)
			c.writeTable(t)
		}
	}
	c.noteUnwatched(s.Sites)
	c.writeProblemsOf(s, concerns)
}

// writeProblemsOf prints the problems of a stack's files, without those that its concerns state.
func (c *cli) writeProblemsOf(s status.StackStatus, concerns []api.Concern) {
	problems := slices.DeleteFunc(slices.Clone(s.Problems), func(p manifest.Problem) bool {
		isRejection := p.Severity == manifest.Error && slices.ContainsFunc(s.Reasons, func(r state.Reason) bool {
			return r.Message == p.String()
		})
		return isRejection && slices.ContainsFunc(concerns, func(c api.Concern) bool { return c.Kind == api.ConcernDeployment })
	})
	if len(problems) > 0 {
		fmt.Fprintln(c.out)
	}
	for _, p := range problems {
		fmt.Fprintln(c.out, report.Hang("", report.CleanLine(p.String()), "    ", c.width()))
	}
}
