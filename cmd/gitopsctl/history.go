package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) historyCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "history STACK",
		Short: "Show the revision history of a stack",
		Long: `Show the outcome of each revision of a stack, newest first. You can pass any of them to
rollback, or the RELEASE of -o wide where several share a commit. If the newest revision of the
source is not being deployed, it comes first, with the reason. A new secret, variable or image has a
row of its own. If the newest one failed, the log tail of the failed task follows; -o json also has
those of earlier failures.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl history shop",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: c.reading(func(ctx context.Context, args []string) error {
			h, err := c.daemon().History(ctx, args[0])
			if err != nil {
				return err
			}
			t := c.historyTable(h)
			if c.isTable() {
				c.addSubjects(ctx, t, h.Stack)
			}
			var tasks []string
			for _, o := range h.Outcomes {
				if task := o.Reason.Task(h.Stack); failed(o) && task != "" && c.output != "name" && len(tasks) < state.KeepFailures {
					tasks = append(tasks, task)
				}
			}
			words := c.lastWords(ctx, tasks...)
			err = c.print(t, struct {
				api.StackHistory
				LastWords []lastWords `json:"lastWords,omitempty"`
			}{h, words})
			if err != nil {
				return err
			}
			if h.Pinned != nil && h.Pinned.ID != catalog.RolloutRolledback && (h.Held == nil || h.Held.Reason != *h.Pinned) && !c.structured() && c.output != "name" {
				fmt.Fprintf(c.out, "\nPinned: %s\n", report.Reason(*h.Pinned))
			}
			if len(h.Outcomes) > 0 && failed(h.Outcomes[0]) && !c.structured() {
				task := h.Outcomes[0].Reason.Task(h.Stack) // an older log would seem to explain this failure
				c.writeLastWords(slices.DeleteFunc(words, func(w lastWords) bool { return w.Task != task }))
			}
			return nil
		}, "wide", "name"),
	}
}

func (c *cli) historyTable(h api.StackHistory) *table {
	t := &table{columns: []string{"REVISION", "OUTCOME", "STARTED", "TOOK", "REASON"}, wide: []string{"RELEASE", "TO"}}
	var refs []string
	if p := h.Held; p != nil && c.output != "name" { // the names are for rollback
		t.add(p.Revision.Commit, text(revision(p.Revision)), word(string(p.End)), text(""), text(""), text(report.Reason(p.Reason)), text(""), text(""))
		refs = append(refs, p.Revision.Ref)
	}
	for i, o := range h.Outcomes {
		took := ""
		if !o.Ended.IsZero() {
			took = o.Ended.Sub(o.Started).Round(time.Second / 10).String()
		}
		kind := word(string(o.Kind))
		if i < len(h.Labels) && h.Labels[i] != "" {
			kind = word(h.Labels[i])
		} else if o.Kind == "" {
			kind.text = activity(o)
		}
		t.add(o.Revision.Commit, text(revision(o.Revision)), kind, text(c.when(o.Started)), text(took), text(outcomeReason(o)),
			text(o.Release[:min(12, len(o.Release))]), text(revision(o.To)))
		refs = append(refs, o.Revision.Ref)
	}
	isOtherBranch := func(ref string) bool { // the first column has a version
		return ref != refs[0] && manifest.Revision{Ref: ref}.Version() == ""
	}
	if slices.ContainsFunc(refs, isOtherBranch) {
		at := slices.Index(t.columns, "REASON")
		t.columns = slices.Insert(t.columns, at, "REF")
		for i, ref := range refs {
			t.rows[i] = slices.Insert(slices.Clip(t.rows[i]), at, text(ref))
		}
	}
	return t
}

// addSubjects adds a column after the first, if the daemon knows the commits that name the rows.
func (c *cli) addSubjects(ctx context.Context, t *table, stack string) {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	subjects := c.subjectsOf(ctx, stack)
	if len(subjects) == 0 {
		return
	}
	t.columns = slices.Insert(slices.Clip(t.columns), 1, "SUBJECT")
	for i, id := range t.names {
		t.rows[i] = slices.Insert(slices.Clip(t.rows[i]), 1, text(fmt.Sprintf("%.50s", subjects[id])))
	}
}

// subjectsOf returns the subjects of the commits in a stack's history, as far as the daemon knows them.
func (c *cli) subjectsOf(ctx context.Context, stack string) map[string]string {
	commits, _ := api.ListCommits.Call(ctx, c.daemon(), api.StackQuery{Stack: stack}) // the output is useful without
	subjects := map[string]string{}
	for _, commit := range commits {
		subjects[commit.Commit] = commit.Subject
	}
	return subjects
}

func outcomeReason(o state.Outcome) string {
	if o.Reason.ID == "" && o.Reason.Message == "" {
		return describeTrigger(o.Trigger)
	}
	if o.Trigger.Kind != "" && o.Kind != "" {
		return describeTrigger(o.Trigger) + ": " + report.Reason(o.Reason)
	}
	return report.Reason(o.Reason)
}

// describeTrigger names a change with its whole digests, which can be written into image:.
func describeTrigger(t state.Trigger) string {
	switch {
	case t.Kind != state.TriggerImage:
		return t.String()
	case t.Digests == "":
		return t.String() + " (digest not recorded)"
	}
	return "the new image " + t.Digests
}

// isNote reports whether a reason only adds information to a Deployed outcome.
func isNote(why state.Reason) bool {
	return why.ID == catalog.CheckpointSkipped || why.ID == catalog.ImageEarlierDigest
}
