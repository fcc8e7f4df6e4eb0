package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/plain"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// topInterval is the time between the two samples that give a CPU rate.
const topInterval = 500 * time.Millisecond

func (c *cli) topCmd() *cobra.Command {
	var processes bool
	cmd := &cobra.Command{
		Use:   "top [STACK[/SERVICE]|TASK]",
		Short: "Show the resource usage or processes of running tasks",
		Long: `Show the current CPU and memory usage of each container. 100% is one core. Network and disk
figures are totals since the container started.

With --processes, list the processes instead. Their arguments are omitted, because they may hold
secrets.

Exit codes: 0 success, 2 error or a node did not respond.`,
		Example:           "  gitopsctl top\n  gitopsctl top shop/db --processes",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(serviceNames)),
		RunE: c.reading(func(ctx context.Context, args []string) error {
			q, tasks, err := c.selectRunningTasks(ctx, strings.Join(args, ""))
			switch {
			case err != nil:
				return err
			case processes:
				return c.topProcesses(ctx, q.Container, tasks)
			}
			return c.topUsage(ctx, q.Stack, q.Container, tasks)
		}, "wide"),
	}
	cmd.Flags().BoolVarP(&processes, "processes", "p", false, "list processes, like docker compose top")
	return cmd
}

func (c *cli) selectRunningTasks(ctx context.Context, target string) (api.LogQuery, []status.TaskStatus, error) {
	st, err := c.statusOfTarget(ctx, target)
	var q api.LogQuery
	if err == nil && target != "" {
		_, err = logTarget(st, target, &q)
	}
	matches := func(want, have string) bool { return want == "" || want == have }
	return q, slices.DeleteFunc(allTasks(st), func(t status.TaskStatus) bool {
		isSelected := matches(q.Stack, t.Stack) && matches(q.Service, t.Service) && matches(q.Task, t.ID)
		return !isSelected || !t.Report.Running()
	}), err
}

func (c *cli) topProcesses(ctx context.Context, container string, tasks []status.TaskStatus) error {
	t := &table{
		columns: []string{"TASK", "CONTAINER", "PID", "PPID", "UID", "STATE", "MEMORY", "COMMAND"},
		wide:    []string{"THREADS", "NODE"},
	}
	all, code := []api.Process{}, exitOK
	number := func(n int) cell { return text(strconv.Itoa(n)) }
	for _, task := range tasks {
		found, err := api.ListProcesses.Call(ctx, c.daemon(), api.TaskQuery{Task: task.ID})
		if err != nil {
			c.note("task %s: %v", task.ID, err)
			code = exitError
		}
		found = slices.DeleteFunc(found, func(p api.Process) bool { return container != "" && p.Container != container })
		for _, p := range found {
			t.add(p.Task, text(p.Task), text(p.Container), number(p.PID), number(p.Parent), number(p.UID),
				text(p.State), text(plain.Size(p.Memory)), text(p.Name), number(p.Threads), text(task.NodeName))
		}
		all = append(all, found...)
	}
	return cmp.Or(c.print(t, all), exit(code))
}

// topRow is a sample with the CPU rate since the previous one.
type topRow struct {
	api.ContainerStats
	CPUPercent float64 `json:"cpuPercent"`
}

func (c *cli) topUsage(ctx context.Context, stack, container string, tasks []status.TaskStatus) error {
	first, err := api.GetStats.Call(ctx, c.daemon(), api.StatsQuery{Stack: stack})
	if err != nil {
		return err
	}
	ctxtime.Sleep(ctx, topInterval)
	second, err := api.GetStats.Call(ctx, c.daemon(), api.StatsQuery{Stack: stack})
	if err != nil {
		return err
	}
	nodes := map[string]string{}
	for _, task := range tasks {
		nodes[task.ID] = task.NodeName
	}
	rows := slices.DeleteFunc(topRows(first, second), func(r topRow) bool {
		return nodes[r.Task] == "" || container != "" && r.Container != container
	})
	t := &table{
		columns: []string{"TASK", "CONTAINER", "NODE", "CPU", "MEMORY", "LIMIT", "PIDS"},
		wide:    []string{"NET IN/OUT", "DISK READ/WRITE"},
	}
	for _, r := range rows {
		t.add(r.Task, r.cells(nodes[r.Task])...)
	}
	code := exitOK
	for _, node := range state.Keys(second.Errors) {
		c.note("node %s: %s", node, second.Errors[node])
		code = exitError
	}
	return cmp.Or(c.print(t, rows), exit(code))
}

func topRows(first, second api.Stats) []topRow {
	earlier := map[[2]string]api.ContainerStats{}
	for _, s := range first.Containers {
		earlier[[2]string{s.Task, s.Container}] = s
	}
	rows := make([]topRow, len(second.Containers))
	for i, s := range second.Containers {
		before, ok := earlier[[2]string{s.Task, s.Container}]
		if !ok || before.Attempt != s.Attempt {
			before = api.ContainerStats{Time: s.Started}
		}
		rows[i].ContainerStats = s
		if elapsed := s.Time.Sub(before.Time).Seconds(); elapsed > 0 {
			rows[i].CPUPercent = 100 * (s.CPUSeconds - before.CPUSeconds) / elapsed
		}
	}
	return rows
}

func (r topRow) cells(node string) []cell {
	var received, sent, read, written int64
	for _, i := range r.Interfaces {
		received, sent = received+i.RxBytes, sent+i.TxBytes
	}
	for _, d := range r.Disks {
		read, written = read+d.ReadBytes, written+d.WriteBytes
	}
	limit := ""
	if r.MemoryLimit > 0 {
		limit = plain.Size(r.MemoryLimit)
	}
	return []cell{
		text(r.Task), text(r.Container), text(node), text(fmt.Sprintf("%.1f%%", r.CPUPercent)),
		text(plain.Size(r.MemoryWorkingSet)), text(limit), text(strconv.FormatInt(r.Pids, 10)),
		text(plain.Size(received) + " / " + plain.Size(sent)), text(plain.Size(read) + " / " + plain.Size(written)),
	}
}
