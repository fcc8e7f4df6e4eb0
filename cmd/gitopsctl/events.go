package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/output"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

type eventsOptions struct {
	query api.EventQuery
}

func (c *cli) eventsCmd() *cobra.Command {
	var o eventsOptions
	cmd := &cobra.Command{
		Use:   "events [STACK]",
		Short: "What happened, oldest first",
		Long: `What happened: decisions, what caused them, and who asked. With -w it goes on with what comes. -o json prints one object a line.
Where a revision failed, what the task wrote last that did is shown, too, while its node has that.

Exit codes: 0 done, 2 error.`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.query.Stack = strings.Join(args, "")
			return c.events(cmd.Context(), o)
		},
	}
	cmd.Flags().BoolVarP(&o.query.Watch, "watch", "w", false, "go on with what comes")
	cmd.Flags().IntVarP(&o.query.Tail, "tail", "n", 50, "the last so many `events`; -1 = all that are kept")
	return cmd
}

func (c *cli) events(ctx context.Context, o eventsOptions) error {
	if c.output != "" && c.output != "json" {
		return errors.New("events are printed as lines, or with -o json as one object a line")
	}
	if o.query.Watch {
		ctx, cancel := c.limit(ctx, 0)
		defer cancel()
		err := c.patient(ctx, func() error {
			return c.daemon().WatchEvents(ctx, o.query, func(e api.EventInfo) error {
				o.query.After, o.query.Tail = e.Key, -1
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
	if task := e.Reason.Task(e.Stack); task != "" && e.Kind == string(reconcile.ActFinish) && e.Service == "" {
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
	}
	at := e.Time.UTC().Format(time.RFC3339)
	if c.outTTY {
		at = e.Time.Local().Format("Jan _2 15:04:05")
	}
	who := ""
	switch {
	case e.Actor != "" && e.From != "":
		who = " (" + e.Actor + " at " + e.From + ")"
	case e.Actor != "":
		who = " (" + e.Actor + ")"
	}
	line := fmt.Sprintf("%s  %-9s %s", at, e.Kind, what)
	if e.Revision.Commit != "" {
		line += " " + e.Revision.String()
	}
	_, err := fmt.Fprintln(c.out, strings.TrimRight(cleanLine(line+who)+": "+reason(e.Reason), ": "))
	c.writeLastWords(words)
	return err
}

func (c *cli) auditCmd() *cobra.Command {
	o := eventsOptions{query: api.EventQuery{Audit: true}}
	var since time.Duration
	cmd := &cobra.Command{
		Use:   "audit [STACK]",
		Short: "Who changed what, from where, oldest first",
		Long: `What people and programs asked for, oldest first: who, from which node or address, what, and of which commit. What the cluster decided by itself is in events.
-o json prints one object a line.

Exit codes: 0 done, 2 error.`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.query.Stack = strings.Join(args, "")
			if since < 0 {
				return errors.New("--since: a time is above 0")
			}
			if since > 0 {
				o.query.Since = c.now().Add(-since)
			}
			return c.events(cmd.Context(), o)
		},
	}
	cmd.Flags().DurationVar(&since, "since", 0, "only of the last `time`, as 24h")
	cmd.Flags().StringVar(&o.query.Actor, "actor", "", "only of this `person` or program")
	cmd.Flags().BoolVarP(&o.query.Watch, "watch", "w", false, "go on with what comes")
	cmd.Flags().IntVarP(&o.query.Tail, "tail", "n", -1, "the last so many `events`; -1 = all that are kept")
	return cmd
}
