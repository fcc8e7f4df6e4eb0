package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) statusCmd() *cobra.Command {
	return c.watchable(&cobra.Command{
		Use:   "status [STACK]",
		Short: "Show the sync status, health and last outcome of each stack",
		Long: `Show all stacks, or one stack with its services and tasks. Outages come first, as WARNING lines.

SYNC compares the stack with Git. HEALTH describes its tasks. OUTCOME is the result of its last
rollout. After a rollback, REVISION shows the running revision, followed by the failed one.

Exit codes: 0 no problem; 1 no quorum, an unreachable overlay peer or another outage, a stack
that is Degraded, Missing, Blocked, Failed or Stalled, or (without STACK) a source that is
failing or needs approval; 2 error.`,
		Example: "  gitopsctl status\n" +
			"  gitopsctl status shop --watch",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
	}, func(ctx context.Context, args []string) error { return c.status(ctx, strings.Join(args, "")) })
}

func (c *cli) status(ctx context.Context, stack string) error {
	if err := c.only("wide", "name"); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	st, err := c.daemon().Status(ctx, stack)
	if err != nil {
		return err
	}
	stale := c.daemon().Age() > api.StaleAfter // an older daemon reports no conditions
	if c.reportedStale = st.NoQuorum; !c.structured() || st.NoQuorum {
		c.writeWarnings(st.Conditions)
	}
	var words []lastWords
	if stack != "" && c.output != "name" && failed(st.Stacks[0].Outcome) {
		words = c.lastWords(ctx, c.failedTask(ctx, stack, st.Stacks[0].Outcome.Reason))
	}
	switch {
	case !c.isTable():
		err = c.print(stackTable(c, st.Stacks), struct {
			api.Status
			LastWords []lastWords `json:"lastWords,omitempty"`
		}{st, words})
	case stack != "":
		c.writeStack(st.Stacks[0])
		c.writeLastWords(words)
	case len(st.Stacks) == 0 && len(st.Only) > 0:
		c.note("there is no stack %s within the scope of this access token", strings.Join(st.Only, " or "))
	case len(st.Stacks) == 0 && len(st.Sources) == 0:
		c.note("no stacks or sources yet; add a source with `gitopsctl source add NAME URL`")
	default:
		c.writeTable(stackTable(c, st.Stacks))
		c.writeReasons(st)
	}
	if err != nil {
		return err
	}
	if c.isTable() {
		c.writeBackups(ctx, stack)
		for _, notice := range st.Notices {
			fmt.Fprintf(c.out, "\nNote: %s\n", reason(notice))
		}
	}
	outage := stale || len(st.Conditions) > 0
	sourceBlocked := stack == "" && slices.ContainsFunc(st.Sources, blocked)
	if outage || sourceBlocked || slices.ContainsFunc(st.Stacks, troubled) {
		return exit(exitDifferent)
	}
	return nil
}

// maxWarnings limits the lines above a table. A blocked overlay port causes one per pair of nodes.
const maxWarnings = 10

// writeWarnings prints warnings above a table, or to stderr if a program reads stdout.
func (c *cli) writeWarnings(warnings []state.Reason) {
	out, label := c.err, "WARNING:"
	if c.isTable() {
		out, label = c.out, c.paint(bad, label)
	}
	for _, w := range warnings[:min(len(warnings), maxWarnings)] {
		fmt.Fprintln(out, label, reason(w))
	}
	if n := len(warnings) - maxWarnings; n > 0 {
		fmt.Fprintf(out, "%s %d more; -o json lists them all\n", label, n)
	}
	if len(warnings) > 0 && c.isTable() {
		fmt.Fprintln(out)
	}
}

// failed says whether an outcome is one that a task may tell more of.
func failed(o state.Outcome) bool { return o.Kind == state.RolledBack || o.Kind == state.Stalled }

// troubled says whether a person should look at a stack.
func troubled(s reconcile.StackStatus) bool {
	unhealthy := s.Health == reconcile.Degraded || s.Health == reconcile.Missing
	rejected := s.Sync == reconcile.Blocked || s.Sync == reconcile.Failed
	return unhealthy || rejected || s.Outcome.Kind == state.Stalled
}

// blocked says whether a person should look at a source: what it asks for does not get through, as a whole or for a stack that it can't have.
func blocked(s api.SourceStatus) bool {
	return len(s.Waiting) > 0 || s.Trouble != nil || manifest.HasErrors(s.Problems)
}

// runs names the revision of an outcome that runs now.
func runs(o state.Outcome) string {
	if o.Kind == state.RolledBack && o.To.Commit != "" {
		return revision(o.To) + " (not " + revision(o.Revision) + ")"
	}
	return revision(o.Revision)
}

func stackTable(c *cli, stacks []reconcile.StackStatus) *table {
	t := &table{columns: []string{"STACK", "SYNC", "HEALTH", "OUTCOME", "TASKS", "REVISION", "SINCE"}, wide: []string{"SOURCE", "REASON"}}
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
		t.add(s.Name, text(s.Name), word(string(s.Sync)), word(string(s.Health)), word(string(s.Outcome.Kind)),
			text(fmt.Sprintf("%d/%d", ready, desired)), text(runs(s.Outcome)), text(c.when(since)), text(s.Source), text(reason))
	}
	return t
}

// writeReasons says why stacks and sources are not as they should be.
func (c *cli) writeReasons(st api.Status) {
	begun := false
	line := func(name string, r state.Reason) {
		if !begun {
			fmt.Fprintln(c.out)
			begun = true
		}
		fmt.Fprintf(c.out, "%s: %s\n", c.paint(bold, cleanLine(name)), reason(r))
	}
	said := map[string][]state.Reason{} // by source
	for _, s := range st.Sources {
		said[s.Name] = wrong(s)
		for _, r := range said[s.Name] {
			line("source "+s.Name, r)
		}
	}
	for _, s := range st.Stacks {
		for _, r := range distinct(s.Reasons) {
			if !s.Ready && !slices.Contains(said[s.Source], r) { // the source said it for all its stacks
				line(s.Name, r)
			}
		}
	}
}

// wrong lists what is wrong with a source. Its trouble may be one of its problems.
func wrong(s api.SourceStatus) []state.Reason {
	var out []state.Reason
	if s.Trouble != nil {
		out = append(out, *s.Trouble)
	}
	out = append(out, s.Waiting...)
	for _, p := range s.Problems {
		if s.Trouble == nil || s.Trouble.Message != p.String() {
			out = append(out, state.Reason{ID: p.Rule, Message: strings.TrimSuffix(p.String(), " ["+p.Rule+"]")})
		}
	}
	return out
}

// distinct leaves out reasons that only say again what an earlier one said in more words: a stack's outcome and its service may tell of one
// thing.
func distinct(rs []state.Reason) []state.Reason {
	var out []state.Reason
	for _, r := range rs {
		if !slices.ContainsFunc(out, func(o state.Reason) bool { return o.ID == r.ID && strings.Contains(o.Message, r.Message) }) {
			out = append(out, r)
		}
	}
	return out
}

// writeStack tells all of one stack.
func (c *cli) writeStack(s reconcile.StackStatus) {
	field := func(name string, v cell) {
		fmt.Fprintf(c.out, "%-10s %s\n", name, c.paint(v.style, cleanLine(v.text)))
	}
	field("Stack", cell{s.Name, bold})
	field("Source", text(s.Source))
	field("Sync", word(string(s.Sync)))
	health := word(string(s.Health))
	if s.Suspended && s.Health != reconcile.Suspended {
		health.text += " (suspended: new commits are not deployed)"
	}
	field("Health", health)
	out := word(string(s.Outcome.Kind))
	if s.Outcome.Kind == "" && s.Outcome.Revision.Commit != "" {
		out.text = "rolling out"
	}
	field("Outcome", out)
	field("Revision", text(runs(s.Outcome)))
	if s.Revision.Commit != "" && s.Revision != s.Outcome.Revision {
		field("In Git", text(revision(s.Revision)))
	}
	if s.Removing {
		field("Removing", text("yes"))
	}
	for _, r := range distinct(s.Reasons) {
		field("Reason", cell{text: reason(r)})
	}
	for _, svc := range s.Services {
		if a := svc.Autoscale; a != nil && a.Reason.ID != "" {
			field("Autoscale", text(svc.Name+": "+a.Reason.Message))
		}
	}
	if len(s.Services) > 0 {
		fmt.Fprintln(c.out)
		c.writeTable(serviceTable(s.Services, false))
	}
	if t := c.jobTable(jobsOf(s.Services)); len(t.rows) > 0 {
		fmt.Fprintln(c.out)
		c.writeTable(t)
	}
	if t := taskTable(c, s.Services, false); len(t.rows) > 0 {
		fmt.Fprintln(c.out)
		c.writeTable(t)
	}
	if len(s.Problems) > 0 {
		fmt.Fprintln(c.out)
		c.writeProblems(s.Problems)
	}
}
