package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cmd/internal/output"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

type logsOptions struct {
	target     string
	container  string
	follow     bool
	since      string
	until      string
	tail       int
	previous   bool
	timestamps bool
	noPrefix   bool
	without    []string // tasks that are not asked for, though they are of the target
}

func (c *cli) logsCmd() *cobra.Command {
	var o logsOptions
	cmd := &cobra.Command{
		Use:   "logs STACK[/SERVICE[.SLOT[.GENERATION]]]",
		Short: "Show the logs of a stack, service or task",
		Long: `Show standard output and standard error in time order, unmodified. For a stack or service, each
line starts with the task name. A Kubernetes pod can be named as STACK/POD; if it has several
containers, each line names its container.

The log of a service continues across backups, stops and restarts, and begins anew with an update.
With --since or --until, it also includes the tasks that were replaced.` + bareNameHelp + `

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl logs shop/web --follow\n" +
			"  gitopsctl logs shop/web.1 --previous --tail 50",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(taskNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.target = args[0]
			return c.logs(cmd.Context(), o)
		},
	}
	o.flags(cmd)
	f := cmd.Flags()
	f.BoolVarP(&o.previous, "previous", "p", false, "show the logs of the previous attempt")
	f.StringVarP(&o.container, "container", "c", "", "show only the container with this `name` (default: all of a task)")
	f.BoolVar(&o.noPrefix, "no-prefix", false, "omit the task and container from each line")
	return c.withBareNames(cmd)
}

// flags are those that all logs have.
func (o *logsOptions) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVarP(&o.follow, "follow", "f", false, "keep running and print new entries")
	f.StringVar(&o.since, "since", "", "show lines since this `time`: 10m, 2026-01-02 or 2026-01-02T15:04:05Z")
	f.StringVar(&o.until, "until", "", "show lines until this `time`, in the forms of --since")
	cmd.MarkFlagsMutuallyExclusive("follow", "until")
	f.IntVarP(&o.tail, "tail", "n", -1, "show this `number` of recent lines per replica; -1 shows all")
	f.BoolVarP(&o.timestamps, "timestamps", "t", false, "show timestamps")
}

// logQuery says which lines are asked for; not of what.
func (c *cli) logQuery(o logsOptions) (api.LogQuery, error) {
	if c.output != "" && c.output != "json" {
		return api.LogQuery{}, errors.New("unsupported output format for logs: omit -o, or use -o json")
	}
	since, sinceErr := parseTime("since", o.since, c.now())
	until, untilErr := parseTime("until", o.until, c.now())
	q := api.LogQuery{Follow: o.follow && !o.previous, Since: since, Until: until, Tail: max(-1, o.tail), Previous: o.previous}
	return q, cmp.Or(sinceErr, untilErr)
}

func (c *cli) logs(ctx context.Context, o logsOptions) error {
	q, err := c.logQuery(o)
	if err != nil {
		return err
	}
	limited, cancel := c.limit(ctx, readLimit)
	st, err := c.statusOfTarget(limited, o.target)
	cancel()
	if err != nil {
		return err
	}
	one, err := logTarget(st, o.target, &q)
	if err != nil {
		return err
	}
	if q.Container, err = resolveContainer(st, q.Stack, q.Service, cmp.Or(o.container, q.Container)); err != nil {
		return err
	}
	ctx, cancel = c.limit(ctx, 0)
	defer cancel()
	p := logPrinter{c: c, o: o, one: one, stack: q.Stack}
	if q.Container == "" {
		p.status = st
	}
	if q.Follow || c.timeout > 0 {
		err = c.daemon().Logs(ctx, q, p.line)
	} else {
		err = c.unlessSilent(ctx, q, p.line)
	}
	finishErr := p.finish()
	err = cmp.Or(err, finishErr)
	if err == nil && !p.hasPrinted && !q.Follow && o.since+o.until == "" && q.Tail != 0 {
		c.explainEmptyLog(st, q)
	}
	if o.follow && errors.Is(err, context.DeadlineExceeded) {
		return nil // --timeout says how long to follow
	}
	if errors.Is(err, api.ErrGone) {
		return fmt.Errorf("%w; logs are kept: retry with --since 1m when it is back", api.ErrGone)
	}
	return err
}

// explainEmptyLog prints the concerns that may have kept the tasks from starting.
func (c *cli) explainEmptyLog(st api.Status, q api.LogQuery) {
	for _, concern := range concernsFrom(st.Concerns, api.SeverityWarning) {
		isOfTarget := q.Service == "" || concern.Subject == q.Stack || concern.Subject == q.Stack+"/"+q.Service
		if concern.Stack == q.Stack && isOfTarget && (concern.Kind == api.ConcernService || concern.Kind == api.ConcernDeployment) {
			c.note("no logs: %s", report.Reason(state.Reason{ID: concern.Reason, Message: concern.Message}))
		}
	}
}

// unlessSilent reads logs to their end, and gives up where the daemon sends nothing for too long. What is done with a line, as by a pager, has all the time that it needs.
func (c *cli) unlessSilent(ctx context.Context, q api.LogQuery, line func(api.LogLine) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	late := time.AfterFunc(readLimit, func() { cancel(context.DeadlineExceeded) })
	defer late.Stop()
	err := c.daemon().Logs(ctx, q, func(l api.LogLine) error {
		late.Stop()
		defer late.Reset(readLimit)
		return line(l)
	})
	if errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}

// parseTime reads the value of a flag: how long ago, a day, or a moment.
func parseTime(flag, s string, now time.Time) (time.Time, error) {
	if s == "" {
		return time.Time{}, nil
	}
	if d, err := time.ParseDuration(s); err == nil && d > 0 {
		return now.Add(-d), nil
	}
	if days, err := strconv.ParseUint(strings.TrimSuffix(s, "d"), 10, 16); err == nil && strings.HasSuffix(s, "d") {
		return now.AddDate(0, 0, -int(days)), nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", time.DateTime, time.DateOnly} {
		if t, err := time.ParseInLocation(layout, s, time.Local); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("invalid --%s %s: use a duration (10m), "+
		"a date (2026-01-02) or a time (2026-01-02T15:04:05Z)", flag, s)
}

// logPrinter writes lines as the programs wrote them: a terminal obeys what is in them, as it would if they ran here.
type logPrinter struct {
	c          *cli
	o          logsOptions
	one        bool
	stack      string
	status     api.Status // for the names of containers; empty if lines need none
	hasPrinted bool
	//inplace:ok a private list
	unfinished []api.LogLine // long lines whose last piece has not arrived
}

// containerOf returns the name of a line's container, if its pod has several.
func (p *logPrinter) containerOf(l api.LogLine) string {
	service := generationSuffix.ReplaceAllString(strings.TrimPrefix(l.Task, p.stack+"/"), "")
	return containerLabel(podContainers(p.status, p.stack, service), cmp.Or(l.Container, service))
}

var generationSuffix = regexp.MustCompile(`\.\d+\.\d+$`)

func (p *logPrinter) line(l api.LogLine) error {
	if slices.Contains(p.o.without, l.Task) {
		return nil
	}
	p.hasPrinted = true
	if p.c.output == "json" {
		err := output.JSONLine(p.c.out, struct {
			Task    string    `json:"task"`
			Time    time.Time `json:"time"`
			Stream  string    `json:"stream"`
			Attempt int       `json:"attempt,omitempty"`
			Partial bool      `json:"partial,omitempty"`
			Text    string    `json:"text"`

			Container string `json:"container,omitempty"`
		}{l.Task, l.Time, l.Stream, l.Attempt, l.Partial, string(l.Text), p.containerOf(l)})
		return errors.Join(err, p.c.flush())
	}
	if whole, isReady := p.join(l); isReady {
		return p.print(whole)
	}
	return nil
}

func (p *logPrinter) print(l api.LogLine) error {
	out, ok := p.c.out.(flusher)
	if !ok {
		out = flusher{bufio.NewWriter(p.c.out)}
	}
	prefix := p.containerOf(l)
	if !p.one {
		prefix = strings.TrimSpace(strings.TrimPrefix(l.Task, p.stack+"/") + " " + prefix)
	}
	if prefix != "" && !p.o.noPrefix {
		_, _ = out.WriteString(prefix + " | ")
	}
	if p.o.timestamps {
		_, _ = out.WriteString(l.Time.UTC().Format(time.RFC3339Nano) + " ")
	}
	_, _ = out.Write(l.Text)
	_ = out.WriteByte('\n')
	return out.Flush()
}
