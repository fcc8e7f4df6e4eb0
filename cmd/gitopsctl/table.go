package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cmd/internal/output"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// cell is a field of a table.
type cell struct {
	text  string
	style report.Style
}

// word is a cell with a status word, in its colour.
func word(s string) cell { return cell{dash(s), styleOf(s)} }

var styleOfTone = map[state.Tone]report.Style{
	state.ToneGood: report.Good, state.ToneBusy: report.Warn, state.ToneWarn: report.Warn, state.ToneBad: report.Bad,
}

// display is a cell with a state as the daemon words it.
func display(d state.Display) cell { return cell{dash(d.Text), styleOfTone[d.Tone]} }

// text is a cell as it is.
func text(s string) cell { return cell{text: dash(s)} }

// table has the same columns for all rows. Columns of wide are shown with -o wide only.
type table struct {
	columns []string
	wide    []string
	rows    [][]cell // columns, then wide
	names   []string // of the rows, for -o name
}

// add appends a row; name is what -o name prints of it.
func (t *table) add(name string, cells ...cell) {
	t.rows = append(t.rows, cells)
	t.names = append(t.names, name)
}

// print writes the table as -o says; data is the same for programs.
func (c *cli) print(t *table, data any) error {
	switch c.output {
	case "json", "yaml":
		return c.printData(data)
	case "name":
		for _, n := range t.names {
			fmt.Fprintln(c.out, report.CleanLine(n))
		}
		return nil
	}
	c.writeTable(t)
	return nil
}

// writeTable prints the columns that -o selects.
func (c *cli) writeTable(t *table) {
	head := t.columns
	if c.output == "wide" {
		head = slices.Concat(head, t.wide)
	}
	rows := make([][]output.Cell, len(t.rows)+1)
	for column, title := range head {
		rows[0] = append(rows[0], output.Cell{Text: title, Style: report.Bold})
		for i, row := range t.rows {
			rows[i+1] = append(rows[i+1], output.Cell{Text: row[column].text, Style: row[column].style})
		}
	}
	output.Table(c.out, rows, c.useColor())
}

// watchable makes a command that shows something, and with --watch again and again.
func (c *cli) watchable(cmd *cobra.Command, show func(ctx context.Context, args []string) error) *cobra.Command {
	watch := false
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if watch {
			return c.watch(cmd.Context(), func(ctx context.Context) error { return show(ctx, args) })
		}
		return show(cmd.Context(), args)
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "refresh the output on every change")
	return cmd
}

// watch shows something again whenever the facts move. A terminal is cleared first; elsewhere an empty line comes between.
func (c *cli) watch(ctx context.Context, show func(context.Context) error) error {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	first := true
	err := c.patient(ctx, func() error {
		return c.daemon().WatchChanges(ctx, func(api.Change) error {
			switch {
			case c.outTTY:
				fmt.Fprint(c.out, "\x1b[H\x1b[2J")
			case !first && !c.structured():
				fmt.Fprintln(c.out)
			}
			first = false
			var quiet exitCode
			if err := show(ctx); err != nil && (!errors.As(err, &quiet) || quiet.err != nil) {
				return err
			}
			return c.flush()
		})
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return nil // --timeout says how long to watch
	}
	return err
}
