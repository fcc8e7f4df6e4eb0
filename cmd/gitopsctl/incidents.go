package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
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
	if f.Crashes > 1 && f.Reason != catalog.JobFailed { // a job has no service to lose
		length += " without service, after " + fmt.Sprint(f.Crashes, " crashes")
	}
	out := c.textReport()
	out.Headline(report.Bold, label, report.Reason(state.Reason{ID: f.Reason, Message: f.Title}))
	if f.Kind == api.ConcernRollback { // the old version may have served all along
		length += " for the whole update"
	}
	if !f.Ended.Equal(f.Began) {
		out.Details(report.Detail{Label: "lasted", Text: length + ", " + c.describeEnd(f.Ended) + report.Margin(manifest.Duration(margin))})
	}
	for i := 0; i < len(f.Outages) && f.Count > 1; i++ {
		out.Details(report.Detail{Label: "outage", Text: c.clockTime(f.Outages[i].Began) + ", " + c.describeEnd(f.Outages[i].Ended)})
	}
	out.Details(report.Details(api.Concern{Title: f.Title, Cause: f.Cause, Commit: f.Commit})...)
	delivery := f.Delivery
	switch {
	case delivery == "too short" && f.Ended.IsZero():
		delivery = "not sent yet"
	case delivery == "too short":
		delivery = "not sent, because it ended within the delay"
	}
	out.Details(report.Detail{Label: "alert", Text: delivery})
	if withLogs {
		c.writeIncidentLogs(ctx, f)
	}
}

func (c *cli) describeEnd(ended time.Time) string {
	if ended.IsZero() {
		return "and not over"
	}
	return "until " + c.clockTime(ended)
}

// writeIncidentLogs prints the last lines that each task of the service wrote during an incident.
func (c *cli) writeIncidentLogs(ctx context.Context, f *api.Incident) {
	_, service, _ := strings.Cut(f.Subject, "/")
	if f.Task+service == "" {
		return
	}
	const lines = 20
	q := api.LogQuery{Stack: f.Stack, Service: service, Tail: lines}
	q.Since = f.Began.Add(-time.Duration(f.MarginSeconds)*time.Second - time.Minute)
	if !f.Ended.IsZero() {
		q.Until = f.Ended.Add(time.Second)
	}
	out, hasLines := c.textReport(), map[string]bool{}
	read := func() {
		err := c.daemon().Logs(ctx, q, func(l api.LogLine) error {
			hasLines[l.Task] = true
			task := strings.TrimPrefix(l.Task, f.Stack+"/")
			_, err := fmt.Fprintf(c.out, "    %s %s | %s\n", c.clockTime(l.Time), task, report.CleanLine(string(l.Text)))
			return err
		})
		if err != nil && api.KindOf(err) != api.NotFound {
			out.Details(report.Detail{Label: "logs", Text: err.Error()})
		}
	}
	if service != "" {
		read()
	}
	if q.Task = f.Task; q.Task != "" && !hasLines[q.Task] { // its service may be another one, or gone
		read()
	}
	if len(hasLines) == 0 || f.Task != "" && !hasLines[f.Task] {
		out.Details(report.Detail{Label: "logs", Text: "those of " + cmp.Or(f.Task, f.Subject) + " are no longer kept, or none were written"})
	}
}
