package main

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cmd/internal/output"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// structured says whether the output is for a program.
func (c *cli) structured() bool { return c.output == "json" || c.output == "yaml" }

// isTable reports whether the output is a table for a user to read.
func (c *cli) isTable() bool { return c.output == "" || c.output == "wide" }

// only refuses output forms that a command does not have.
func (c *cli) only(forms ...string) error {
	for _, f := range append(forms, "", "json", "yaml") {
		if c.output == f {
			return nil
		}
	}
	return fmt.Errorf("-o %s is not supported by this command: use -o %s",
		c.output, strings.Join(append(forms, "json", "yaml"), ", "))
}

// running returns the RunE of a command. It accepts the output forms as only does.
func (c *cli) running(run func(context.Context, []string) error, forms ...string) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if err := c.only(forms...); err != nil {
			return err
		}
		return run(cmd.Context(), args)
	}
}

// reading is running for a command that only reads. It applies the time limit of reads.
func (c *cli) reading(run func(context.Context, []string) error, forms ...string) func(*cobra.Command, []string) error {
	return c.running(func(ctx context.Context, args []string) error {
		ctx, cancel := c.limit(ctx, readLimit)
		defer cancel()
		return run(ctx, args)
	}, forms...)
}

// printData writes a value as JSON or YAML.
func (c *cli) printData(v any) error {
	if c.output == "yaml" {
		return output.YAML(c.out, v)
	}
	return output.JSON(c.out, v)
}

func (c *cli) useColor() bool { return c.outTTY && !c.noColor }

func (c *cli) textReport() report.Text {
	return report.Text{Out: c.out, Color: c.useColor(), Wide: c.output == "wide", Width: c.width()}
}

// errReport is like textReport, for stderr.
func (c *cli) errReport() report.Text {
	return report.Text{Out: c.err, Color: c.errTTY && !c.noColor, Width: c.width()}
}

// width returns the column at which messages wrap: COLUMNS, or that of a narrow terminal.
func (c *cli) width() int {
	if columns, err := strconv.Atoi(c.getenv("COLUMNS")); err == nil && columns > 0 {
		return columns
	}
	return min(cmp.Or(c.columns, report.Width), report.Width)
}

func (c *cli) writeProblems(problems []manifest.Problem) { c.textReport().Problems(problems) }

// plural is short for a formatter that most commands use.
var plural = state.Count

// paint colors text on a terminal.
func (c *cli) paint(s report.Style, text string) string { return s.Paint(text, c.useColor()) }

// styleOf is the colour of a status word.
func styleOf(word string) report.Style {
	switch word {
	case string(status.Synced), string(status.Healthy), string(state.Deployed), api.SourceFollowing, string(state.HealthHealthy),
		string(state.PhaseComplete), api.NodeAlive:
		return report.Good
	case string(status.Blocked), string(status.Failed), string(status.Degraded), string(state.Stalled), api.SourceFailing,
		string(state.PhaseFailed), string(state.HealthUnhealthy), string(status.Missing), string(manifest.Error), api.NodeGone,
		api.LabelCanaryFailing:
		return report.Bad
	case string(status.OutOfSync), string(status.Progressing), string(status.Suspended), string(state.RolledBack),
		string(state.Aborted), api.SourceWaiting, string(manifest.Warn), string(state.HealthStarting), string(state.HealthUnready), api.NodeHeld, api.NodeSilent,
		api.LabelPartlyRolledBack, api.LabelAwaitingPromotion:
		return report.Warn
	}
	return report.Plain
}

// when writes a time: how long ago on a terminal, in full elsewhere.
func (c *cli) when(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	if !c.outTTY {
		return t.UTC().Format(time.RFC3339)
	}
	return output.Span(c.now().Sub(t))
}

// ahead writes a time that is to come: how long until then on a terminal, in full elsewhere.
func (c *cli) ahead(t time.Time) string {
	if t.IsZero() || !c.outTTY {
		return c.when(t)
	}
	if s := output.Span(t.Sub(c.now())); s != "now" {
		return "in " + s
	}
	return "now"
}

// dash stands for nothing.
func dash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// revision writes the short ID of a commit, or a dash.
func revision(r manifest.Revision) string { return dash(report.Commit(r)) }

// listCmd is an ls: it asks the daemon for all, and add makes a line of each in a copy of the table.
func listCmd[T any](c *cli, short, long string, head table, ask func(*api.Client, context.Context) ([]T, error), add func(*table, T)) *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: short, Long: long + "\n\nExit codes: 0 success, 2 error.",
		Args: cobra.NoArgs,
		RunE: c.reading(func(ctx context.Context, _ []string) error {
			all, err := ask(c.daemon(), ctx)
			if err != nil {
				return err
			}
			t := head
			for _, one := range all {
				add(&t, one)
			}
			return c.print(&t, list(all))
		}, "wide", "name"),
	}
}
