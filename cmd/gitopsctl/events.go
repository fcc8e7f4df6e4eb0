package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cmd/internal/output"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

type eventsOptions struct {
	query api.EventQuery
	since string
}

func (c *cli) eventsCmd() *cobra.Command {
	var o eventsOptions
	cmd := &cobra.Command{
		Use:   "events [STACK]",
		Short: "List cluster events",
		Long: `List decisions, their causes and user actions, in Raft commit order. A failed revision includes
the log tail of the failed task while its node still has it.

With -o json, each event is one line. To resume on any node, pass the last event's index and key
as --after INDEX:KEY. An event of kind gap means that events may have been deleted since then.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl events shop --watch\n" +
			"  gitopsctl events --after 1520 -o json",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.query.Stack = strings.Join(args, "")
			if o.query.After+o.since != "" && !cmd.Flags().Changed("tail") {
				o.query.Tail = -1
			}
			return c.events(cmd.Context(), o)
		},
	}
	cmd.Flags().StringVar(&o.query.After, "after", "", "resume after this `cursor`: INDEX:KEY or INDEX from -o json")
	cmd.Flags().StringVar(&o.since, "since", "", "show all events since this `time`: 12h, 2026-01-02 or 2026-01-02T15:04:05Z")
	cmd.Flags().BoolVarP(&o.query.Watch, "watch", "w", false, "keep running and print new entries")
	cmd.Flags().IntVarP(&o.query.Tail, "tail", "n", 50, "show this `number` of recent events; -1 shows all")
	return cmd
}

func (c *cli) events(ctx context.Context, o eventsOptions) error {
	if c.output != "" && c.output != "json" {
		return errors.New("unsupported output format for events: omit -o, or use -o json")
	}
	since, err := parseTime("since", o.since, c.now())
	if err != nil {
		return err
	}
	o.query.Since = cmp.Or(since, o.query.Since)
	if o.query.Watch {
		ctx, cancel := c.limit(ctx, 0)
		defer cancel()
		err := c.patient(ctx, func() error {
			return c.daemon().WatchEvents(ctx, o.query, func(e api.EventInfo) error {
				o.query.After, o.query.Tail = cmp.Or(e.Cursor(), o.query.After), -1
				return errors.Join(c.writeEvent(e, c.lastWords(ctx, failedIn(e)...)), c.flush())
			})
		})
		if errors.Is(err, context.DeadlineExceeded) {
			return nil // --timeout says how long to watch
		}
		return err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	list, err := c.daemon().Events(ctx, o.query)
	if err != nil {
		return err
	}
	words, asked := map[string][]lastWords{}, map[string]int{} // by event, and by stack: of older failures no node has the logs
	for _, e := range slices.Backward(list) {
		if task := failedIn(e); task != nil && asked[e.Stack] < state.KeepFailures {
			asked[e.Stack]++
			words[e.Key] = c.lastWords(ctx, task...)
		}
	}
	for _, e := range list {
		if err := c.writeEvent(e, words[e.Key]); err != nil {
			return err
		}
	}
	return nil
}

// failedIn is the task that an event names by which a revision failed in its stack; nil = it tells of none.
func failedIn(e api.EventInfo) []string {
	if task := e.Reason.Task(e.Stack); task != "" && e.Kind == string(plan.ActFinish) && e.Service == "" {
		return []string{task}
	}
	return nil
}

func (c *cli) writeEvent(e api.EventInfo, words []lastWords) error {
	if c.output == "json" {
		return output.JSONLine(c.out, struct {
			api.EventInfo
			LastWords []lastWords `json:"lastWords,omitempty"`
		}{e, words})
	}
	what := e.Task
	switch {
	case what != "":
	case e.Service != "":
		what = e.Stack + "/" + e.Service
	case e.Stack != "":
		what = e.Stack
	case e.Source != "":
		what = "source " + e.Source
	default:
		what = "cluster"
	}
	who := ""
	switch {
	case e.Actor != "" && e.From != "":
		who = " (" + e.Actor + " at " + e.From + ")"
	case e.Actor != "":
		who = " (" + e.Actor + ")"
	}
	line := fmt.Sprintf("%s  %-9s %s", c.clockTime(e.Time), e.Kind, what)
	if e.Revision.Commit != "" {
		line += " " + revision(e.Revision)
	}
	_, err := fmt.Fprintln(c.out, strings.TrimRight(report.CleanLine(line+who)+": "+report.Reason(e.Reason), ": "))
	c.writeLastWords(words)
	return err
}

// clockTime writes a time: in the local zone on a terminal, in full elsewhere.
func (c *cli) clockTime(t time.Time) string {
	if c.outTTY {
		return t.Local().Format("Jan _2 15:04:05")
	}
	return t.UTC().Format(time.RFC3339)
}

func (c *cli) auditCmd() *cobra.Command {
	o := eventsOptions{query: api.EventQuery{Audit: true}}
	var since time.Duration
	cmd := &cobra.Command{
		Use:   "audit [STACK]",
		Short: "List the actions of users and API clients",
		Long: `List the actions of users and API clients, oldest first, with the origin and commit of each.
With -o json, each event is one line. For automatic decisions, use events.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl audit --since 24h\n" +
			"  gitopsctl audit shop --actor ci",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.query.Stack = strings.Join(args, "")
			if since < 0 {
				return errors.New("--since must be positive")
			}
			if since > 0 {
				o.query.Since = c.now().Add(-since)
			}
			return c.events(cmd.Context(), o)
		},
	}
	cmd.Flags().StringVar(&o.query.After, "after", "", "resume after this `cursor`: INDEX:KEY or INDEX from -o json")
	cmd.Flags().DurationVar(&since, "since", 0, "show only events within this `duration`, such as 24h")
	cmd.Flags().StringVar(&o.query.Actor, "actor", "", "show only the actions of this `user` or token")
	cmd.Flags().BoolVarP(&o.query.Watch, "watch", "w", false, "keep running and print new entries")
	cmd.Flags().IntVarP(&o.query.Tail, "tail", "n", -1, "show this `number` of recent events; -1 shows all")
	return cmd
}
