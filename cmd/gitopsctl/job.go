package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/release/jobs"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) jobCmd() *cobra.Command {
	return parent("job", "Manage one-time and scheduled jobs",
		`Manage jobs: services whose tasks run to completion. A job either has a schedule (x-gitops:
schedule), or has deploy.mode replicated-job or global-job and runs once whenever its definition
changes.`,
		c.jobListCmd(), c.jobRunCmd(), c.jobLogsCmd())
}

// job is a service whose tasks are meant to end, as a program reads it.
type job struct {
	Service  string              `json:"service"`            // stack/service
	Schedule *manifest.Schedule  `json:"schedule,omitempty"` // without one it runs once for each change of its own
	Next     time.Time           `json:"next,omitzero"`      // tick of the schedule
	Began    time.Time           `json:"began,omitzero"`     // the last run that is over, with all of its tasks
	Ended    time.Time           `json:"ended,omitzero"`     // it, too
	Last     *status.TaskStatus  `json:"last,omitempty"`     // task of that run; of several one that failed, or else the one that ended last
	Running  []string            `json:"running"`            // tasks
	Waiting  []string            `json:"waiting,omitempty"`  // tasks that do not run yet, or not again yet
	runs     []status.TaskStatus // those that are kept, oldest first
	state    cell
}

// jobsOf are the jobs among services.
func jobsOf(services []status.ServiceStatus) []job {
	out := []job{}
	for _, s := range services {
		if s.Schedule == nil && s.Mode != manifest.ReplicatedJob && s.Mode != manifest.GlobalJob {
			continue
		}
		j := job{Service: s.Stack + "/" + s.Name, Schedule: s.Schedule, Next: s.Next, Running: []string{}}
		j.state = display(s.Display)
		for _, t := range s.Tasks {
			if t.Desired != state.DesiredStop {
				j.runs = append(j.runs, t)
			}
		}
		slices.SortFunc(j.runs, func(a, b status.TaskStatus) int { return cmp.Compare(a.Gen, b.Gen) })
		for _, t := range j.runs {
			switch {
			case t.Over():
			case t.Report.Phase == state.PhaseRunning, t.Report.Phase == state.PhaseStopping, t.Report.Phase == state.PhaseUnknown:
				j.Running = append(j.Running, t.ID)
			default:
				j.Waiting = append(j.Waiting, t.ID)
			}
		}
		if s.Schedule != nil {
			if last := status.LastRun(j.runs); last != nil {
				j.Last, j.Began, j.Ended = last, last.Made, endOf(*last)
			}
		} else {
			j.last(s.Desired)
		}
		out = append(out, j)
	}
	return out
}

// last finds the last run of a job without a schedule, whose tasks are one run. That is over when all of them are, and there were as many as there should be or one of them failed.
func (j *job) last(tasks int) {
	if len(j.runs) == 0 || len(j.Running)+len(j.Waiting) > 0 {
		return
	}
	newest := j.runs[len(j.runs)-1]
	for i, t := range j.runs {
		if t.Earlier || t.Spec != newest.Spec || t.Request != newest.Request { // of a run before
			continue
		}
		tasks--
		if j.Began.IsZero() || t.Made.Before(j.Began) {
			j.Began = t.Made
		}
		end, failed := endOf(t), t.Report.Phase == state.PhaseFailed
		if j.Last == nil || failed && j.Last.Report.Phase != state.PhaseFailed || failed == (j.Last.Report.Phase == state.PhaseFailed) && !end.Before(endOf(*j.Last)) {
			j.Last = &j.runs[i]
		}
		if end.After(j.Ended) {
			j.Ended = end
		}
	}
	if tasks > 0 && j.Last.Report.Phase != state.PhaseFailed { // more of them are to come
		j.Last, j.Began, j.Ended = nil, time.Time{}, time.Time{}
	}
}

func (c *cli) jobTable(jobs []job) *table {
	t := &table{columns: []string{"JOB", "SCHEDULE", "LAST RUN", "TOOK", "OUTCOME", "NEXT RUN", "RUNNING", "STATE"}, wide: []string{"RUN", "REASON"}}
	for _, j := range jobs {
		when := "once"
		if s := j.Schedule; s != nil {
			when = strings.TrimSpace(s.Cron + " " + s.TimeZone)
		}
		began, took, outcome, run, why := "", "", text(""), "", ""
		if j.Last != nil {
			began, took, outcome = c.when(j.Began), between(j.Began, j.Ended), outcomeOf(*j.Last)
			run, why = strconv.Itoa(j.Last.Gen), runReason(*j.Last)
		}
		var running []string
		if n := len(j.Running); n > 0 {
			running = append(running, strconv.Itoa(n))
		}
		if n := len(j.Waiting); n > 0 {
			running = append(running, fmt.Sprintf("%d waiting", n))
		}
		t.add(j.Service, text(j.Service), text(when), text(began), text(took), outcome, text(c.ahead(j.Next)),
			text(strings.Join(running, ", ")), j.state, text(run), text(why))
	}
	return t
}

// runTable lists runs, newest first. A run goes by the generation of its task, which no other one of the service has.
func (c *cli) runTable(runs []status.TaskStatus) *table {
	t := &table{columns: []string{"RUN", "NODE", "STARTED", "TOOK", "OUTCOME", "REASON"},
		wide: []string{"TASK", "REVISION", "WHY"}}
	for _, r := range slices.Backward(runs) {
		t.add(r.ID, text(strconv.Itoa(r.Gen)), text(cmp.Or(r.NodeName, r.Node)), text(c.when(r.Made)), text(tookOf(r)), outcomeOf(r), text(runReason(r)),
			text(r.ID), text(revision(r.Revision)), text(report.CleanLine(r.Why.Message)))
	}
	return t
}

func tookOf(t status.TaskStatus) string {
	if !t.Over() {
		return ""
	}
	return between(t.Made, endOf(t))
}

// endOf is when a task that is over ended.
func endOf(t status.TaskStatus) time.Time {
	if t.Ended.IsZero() {
		return t.Since
	}
	return t.Ended
}

func between(began, ended time.Time) string {
	return max(0, ended.Sub(began)).Round(time.Second / 10).String()
}

// outcomeOf says how a run ended, or how far it is.
func outcomeOf(t status.TaskStatus) cell {
	if t.End.ID == jobs.ReasonReplacedRun && t.Over() {
		return cell{"replaced", report.Warn}
	}
	return word(cmp.Or(string(t.Report.Phase), "pending"))
}

// runReason says why a run did not end well.
func runReason(t status.TaskStatus) string {
	why := t.End
	if why.ID == "" {
		why = t.Report.Reason
	}
	if why.ID == "" {
		return ""
	}
	return report.Reason(why)
}

func (c *cli) jobListCmd() *cobra.Command {
	return c.watchable(&cobra.Command{
		Use: "ls [STACK[/SERVICE]]", Aliases: []string{"list"}, Short: "List jobs, or the runs of one job",
		Long: `List jobs with their last run, its duration and outcome, and their next run. For one service,
list the retained runs: three by default, or the schedule's history setting.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl job ls\n" +
			"  gitopsctl job ls shop/backup",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(jobNames)),
	}, func(ctx context.Context, args []string) error {
		if err := c.only("wide", "name"); err != nil {
			return err
		}
		ctx, cancel := c.limit(ctx, readLimit)
		defer cancel()
		stack, service, one := strings.Cut(strings.Join(args, ""), "/")
		st, err := c.daemon().Status(ctx, stack)
		if err != nil {
			return err
		}
		if one {
			j, err := findJob(st, stack+"/"+service)
			if err != nil {
				return err
			}
			return c.print(c.runTable(j.runs), list(j.runs))
		}
		jobs := allJobs(st)
		return c.print(c.jobTable(jobs), jobs)
	})
}

func allJobs(st api.Status) []job {
	out := []job{}
	for _, s := range st.Stacks {
		out = append(out, jobsOf(s.Services)...)
	}
	return out
}

// jobNames are the jobs, and the stacks that have some.
func jobNames(st api.Status) []string {
	var out []string
	for _, j := range allJobs(st) {
		stack, _, _ := strings.Cut(j.Service, "/")
		if !slices.Contains(out, stack) {
			out = append(out, stack)
		}
		out = append(out, j.Service)
	}
	return out
}

func onlyJobs(st api.Status) []string {
	return slices.DeleteFunc(jobNames(st), func(n string) bool { return !strings.Contains(n, "/") })
}

func findJob(st api.Status, name string) (job, error) {
	jobs := allJobs(st)
	if i := slices.IndexFunc(jobs, func(j job) bool { return j.Service == name }); i >= 0 {
		return jobs[i], nil
	}
	if slices.Contains(serviceNames(st), name) {
		return job{}, api.Invalidf("%s is a long-running service, not a job", name)
	}
	return job{}, api.NotFoundf("job", name, onlyJobs(st))
}

type jobRunOptions struct {
	api.Operation
	wait bool
}

func (c *cli) jobRunCmd() *cobra.Command {
	o := jobRunOptions{Operation: api.Operation{Kind: api.OpJobRun}}
	cmd := &cobra.Command{
		Use: "run STACK/SERVICE", Short: "Run a job now",
		Long: `Run a job now, even if its schedule is suspended. The schedule is not affected. A job without a
schedule runs again as defined in Git. With --wait, there is no time limit unless you
set --timeout.

Exit codes without --wait: 0 run requested, 2 error.

Exit codes with --wait: 0 succeeded, 1 failed, 2 error, 5 timeout (the run continues).`,
		Example:           "  gitopsctl job run shop/backup --wait",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(onlyJobs)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			o.Stack, o.Service, _ = strings.Cut(args[0], "/")
			return c.jobRun(ctx, o)
		}),
	}
	cmd.Flags().BoolVar(&o.wait, "wait", false, "wait until the run finishes")
	cmd.Flags().StringVar(&o.Reason, "reason", "", "record this `text` in the audit trail")
	return cmd
}

func (c *cli) jobRun(ctx context.Context, o jobRunOptions) error {
	limited, cancel := c.limit(ctx, 0)
	defer cancel()
	o.ID = cmp.Or(c.request, api.NewRequestID()) // its runs are found by it
	res, err := c.write(limited, o.Operation)
	if err != nil {
		return err
	}
	if !o.wait {
		return c.printResult(res)
	}
	c.note("%s", res.Message)
	runs, err := c.awaitRun(limited, o.Operation)
	switch {
	case limited.Err() != nil && ctx.Err() == nil:
		return exitCode{exitTimeout, fmt.Errorf("timed out; the run continues: see `gitopsctl job ls %s/%s`",
			o.Stack, o.Service)}
	case err != nil:
		return err
	}
	if err := c.print(c.runTable(runs), runs); err != nil {
		return err
	}
	failed := slices.IndexFunc(runs, func(t status.TaskStatus) bool { return t.Report.Phase == state.PhaseFailed })
	if failed < 0 {
		return nil
	}
	c.writeLastWords(c.lastWords(ctx, runs[failed].ID))
	return exit(exitDifferent)
}

// awaitRun waits until the tasks are over that a request made.
func (c *cli) awaitRun(ctx context.Context, op api.Operation) ([]status.TaskStatus, error) {
	var runs []status.TaskStatus
	told := ""
	err := c.until(ctx, op.Stack, 0, func(st api.Status) (bool, error) {
		i := slices.IndexFunc(st.Stacks[0].Services, func(s status.ServiceStatus) bool { return s.Name == op.Service })
		if i < 0 {
			return false, fmt.Errorf("job %s/%s was removed during the wait", op.Stack, op.Service)
		}
		svc, begun := st.Stacks[0].Services[i], len(runs) > 0
		runs = slices.DeleteFunc(slices.Clone(svc.Tasks), func(t status.TaskStatus) bool {
			return t.Request != op.ID || t.Desired == state.DesiredStop
		})
		switch {
		case len(runs) == 0 && begun:
			return false, fmt.Errorf("the run was replaced or removed: see `gitopsctl events %s`", op.Stack)
		case len(runs) == 0:
			if why := svc.Reason; why.ID != "" && why.Message != told {
				told = why.Message
				c.note("waiting: %s", report.Reason(why))
			}
			return false, nil
		case slices.ContainsFunc(runs, func(t status.TaskStatus) bool { return !t.Over() }):
			return false, nil
		}
		return svc.Schedule != nil || len(runs) >= svc.Desired || svc.Step == state.StepPaused, nil
	})
	return runs, err
}

func (c *cli) jobLogsCmd() *cobra.Command {
	var o logsOptions
	cmd := &cobra.Command{
		Use: "logs STACK/SERVICE [RUN]", Short: "Show the logs of a job run",
		Long: `Show the logs of the last run of a job, or of the RUN number listed by job ls STACK/SERVICE.
With --follow, wait for the run to start and stream until it finishes.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl job logs shop/backup\n" +
			"  gitopsctl job logs shop/backup 12",
		Args: cobra.RangeArgs(1, 2),
		ValidArgsFunction: c.complete(func(args []string, st api.Status) []string {
			if len(args) == 0 {
				return onlyJobs(st)
			}
			var out []string
			if j, err := findJob(st, args[0]); err == nil && len(args) == 1 {
				for _, r := range slices.Backward(j.runs) {
					out = append(out, strconv.Itoa(r.Gen))
				}
			}
			return out
		}),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.jobLogs(cmd.Context(), args[0], strings.Join(args[1:], ""), o)
		},
	}
	o.flags(cmd)
	return cmd
}

func (c *cli) jobLogs(ctx context.Context, name, run string, o logsOptions) error {
	limited, cancel := c.limit(ctx, readLimit)
	defer cancel()
	stack, _, _ := strings.Cut(name, "/")
	st, err := c.daemon().Status(limited, stack)
	if err != nil {
		return err
	}
	j, err := findJob(st, name)
	if err != nil {
		return err
	}
	i, last := len(j.runs)-1, slices.DeleteFunc(slices.Clone(j.runs), func(t status.TaskStatus) bool {
		return t.Earlier
	})
	switch {
	case run != "":
		if i = slices.IndexFunc(j.runs, func(t status.TaskStatus) bool { return strconv.Itoa(t.Gen) == run || t.ID == run }); i < 0 {
			return fmt.Errorf("%s has no run %s: `gitopsctl job ls %s` lists the retained runs", name, run, name)
		}
	case i < 0:
		return fmt.Errorf("%s has not run yet: start it with `gitopsctl job run %s`", name, name)
	case j.Schedule == nil && len(last) > 1: // its tasks are one run
		o.target = name
		for _, t := range allTasks(st) {
			if t.Stack+"/"+t.Service == name && !slices.ContainsFunc(last, func(l status.TaskStatus) bool { return l.ID == t.ID }) {
				o.without = append(o.without, t.ID)
			}
		}
		return c.logs(ctx, o)
	}
	o.target = j.runs[i].ID
	if o.follow {
		return c.followRun(ctx, o)
	}
	return c.logs(ctx, o)
}

// followRun prints what a task writes until it is over.
func (c *cli) followRun(ctx context.Context, o logsOptions) error {
	q, err := c.logQuery(o)
	if err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	stack, _, _ := strings.Cut(o.target, "/")
	q.Stack, q.Task = stack, o.target
	reached := func(far func(status.TaskStatus) bool) func(api.Status) (bool, error) {
		return func(st api.Status) (bool, error) {
			tasks := allTasks(st)
			i := slices.IndexFunc(tasks, func(t status.TaskStatus) bool { return t.ID == o.target })
			return i < 0 || far(tasks[i]), nil
		}
	}
	if err := c.until(ctx, stack, 0, reached(func(t status.TaskStatus) bool { return t.Report.Attempt > 0 && t.Report.Phase != state.PhasePulling })); err != nil {
		return err
	}
	following, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() {
		ended <- c.until(following, stack, 0, reached(status.TaskStatus.Over))
		stop()
	}()
	p, same := logPrinter{c: c, o: o, one: true, stack: stack}, 0
	err = c.daemon().Logs(following, q, func(l api.LogLine) error {
		if !l.Time.Equal(q.Since) {
			q.Since, same = l.Time, 0
		}
		same++
		return p.line(l)
	})
	stop()
	if over := <-ended; over != nil || err != nil && !errors.Is(err, context.Canceled) {
		return cmp.Or(err, over)
	}
	q.Follow = false // the rest was written, but not read yet
	if same > 0 {
		q.Tail = -1
	}
	err = c.daemon().Logs(ctx, q, func(l api.LogLine) error {
		if l.Time.Equal(q.Since) && same > 0 {
			same--
			return nil
		}
		return p.line(l)
	})
	finishErr := p.finish()
	return cmp.Or(err, finishErr)
}
