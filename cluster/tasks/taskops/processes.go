package taskops

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/runtime"
)

func (h handlers) listProcesses(ctx context.Context, r api.Reader, q api.TaskQuery) ([]api.Process, error) {
	if err := r.CheckTask(q.Task); err != nil {
		return nil, err
	}
	return peer.Call(ctx, h.Peers.NodeOf(ctx, h.View(), q.Task), api.ListProcesses.Call, q, h.localProcesses)
}

func (h handlers) localProcesses(ctx context.Context, q api.TaskQuery) ([]api.Process, error) {
	v := h.View()
	task, _ := v.Tasks.Get(q.Task)
	spec, _ := v.Specs.Get(task.Value.Spec)
	out := []api.Process{}
	for _, container := range spec.Value.Service.StartOrder() {
		c, err := h.Worker.Container(ctx, q.Task, container.Name)
		if errors.Is(err, runtime.ErrNotFound) {
			continue
		} else if err != nil {
			return nil, err
		}
		for _, p := range processesIn(h.Worker.Cgroup(c.ID)) {
			p.Task, p.Container = q.Task, container.Name
			out = append(out, p)
		}
	}
	return out, nil
}

// processesIn lists the processes in or below a cgroup, skipping those that exit meanwhile.
func processesIn(cgroup string) (found []api.Process) {
	dirs, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range dirs {
		groups, _ := os.ReadFile(filepath.Join(dir, "cgroup"))
		if !strings.Contains(strings.ReplaceAll(string(groups), "\n", "/"), cgroup+"/") {
			continue
		}
		if status, err := os.ReadFile(filepath.Join(dir, "status")); err == nil {
			found = append(found, parseStatus(string(status)))
		}
	}
	slices.SortFunc(found, func(a, b api.Process) int { return a.PID - b.PID })
	return found
}

// parseStatus reads the format of proc_pid_status(5).
func parseStatus(status string) api.Process {
	fields := map[string]string{}
	for line := range strings.Lines(status) {
		key, value, _ := strings.Cut(line, ":")
		fields[key] = strings.TrimSpace(value)
	}
	firstWord := func(key string) string { return append(strings.Fields(fields[key]), "")[0] }
	number := func(key string) int { n, _ := strconv.Atoi(firstWord(key)); return n }
	return api.Process{
		PID: number("Pid"), Parent: number("PPid"), UID: number("Uid"), Threads: number("Threads"),
		Memory: int64(number("VmRSS")) << 10, State: firstWord("State"), Name: fields["Name"],
	}
}
