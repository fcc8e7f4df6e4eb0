package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) incidentsCmd() *cobra.Command {
	since, withLogs := "", false
	cmd := &cobra.Command{
		Use:   "incidents [STACK]",
		Short: "List the outages, crashes and rollbacks of the last 30 days",
		Long: `List what was wrong, oldest first: its times, cause and commit, and whether it was sent.
Most sites are requested every five minutes, so a shorter outage can be missing.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl incidents shop --since 12h --logs",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: c.reading(func(ctx context.Context, args []string) error {
			from, err := parseTime("since", since, c.now())
			if err != nil {
				return err
			}
			q := api.IncidentQuery{Stack: strings.Join(args, ""), Since: from.UTC().Format(time.RFC3339)}
			list, err := api.ListIncidents.Call(ctx, c.daemon(), q)
			switch {
			case err != nil:
				return err
			case c.structured():
				return c.printData(list)
			case len(list.Incidents) == 0:
				c.note("No incidents were recorded. A site outage of under five minutes can be missed.")
			}
			for _, in := range list.Incidents {
				c.writeIncident(ctx, c.clockTime(in.Began), &in, withLogs)
				for _, effect := range in.Effects {
					c.writeIncident(ctx, "  effect:  "+c.clockTime(effect.Began), &effect, withLogs)
				}
			}
			return nil
		}),
	}
	cmd.Flags().StringVar(&since, "since", "", "omit what had ended by this `time`: 12h, 7d, 2026-01-02 or 2026-01-02T15:04:05Z")
	cmd.Flags().BoolVar(&withLogs, "logs", false, "add the last log lines of each incident to the text")
	return cmd
}

func (c *cli) writeIncident(ctx context.Context, label string, f *api.Incident, withLogs bool) {
	length := (time.Duration(f.Seconds) * time.Second).String()
	margin := time.Duration(f.MarginSeconds) * time.Second
	if f.Count > 1 {
		length = fmt.Sprintf("%d times, %s in all", f.Count, length)
	}
	end := "and not over"
	if !f.Ended.IsZero() {
		end = "until " + c.clockTime(f.Ended)
	}
	out := c.textReport()
	out.Headline(report.Bold, label, report.Reason(state.Reason{ID: f.Reason, Message: f.Title}))
	if !f.Ended.Equal(f.Began) {
		out.Details(report.Detail{Label: "lasted", Text: length + ", " + end + report.Margin(manifest.Duration(margin))})
	}
	out.Details(report.Details(api.Concern{Title: f.Title, Cause: f.Cause, Commit: f.Commit})...)
	delivery := f.Delivery
	if isPending := delivery == "too short" && f.Ended.IsZero(); isPending {
		delivery += " so far"
	}
	out.Details(report.Detail{Label: "alert", Text: delivery})
	_, service, _ := strings.Cut(f.Subject, "/")
	if !withLogs || f.Task+service == "" {
		return
	}
	const lines = 20
	q := api.LogQuery{Stack: f.Stack, Service: service, Task: f.Task, Since: f.Began.Add(-margin - time.Minute), Tail: lines}
	if !f.Ended.IsZero() {
		q.Until = f.Ended.Add(time.Second)
	}
	problem := "no longer kept, or none were written"
	err := c.daemon().Logs(ctx, q, func(l api.LogLine) error {
		problem = ""
		_, err := fmt.Fprintf(c.out, "    %s | %s\n", c.clockTime(l.Time), report.CleanLine(string(l.Text)))
		return err
	})
	if err != nil && api.KindOf(err) != api.NotFound {
		problem = err.Error()
	}
	out.Details(report.Detail{Label: "logs", Text: problem})
}
