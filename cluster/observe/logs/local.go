package logs

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

type logDir struct {
	task, path string
	attempts   tasklog.Attempts
	tail       int       // if positive, it replaces that of the query
	begins     time.Time // of its first selected line; zero if unknown
}

// logDirs returns the local logs that match a query.
func (rd *Reader) logDirs(v *state.View, q api.LogQuery) []logDir {
	if q.Failure && q.Container == "" {
		q.Container, _ = failedJoined(v, q.Task)
	}
	return selectContainer(rd.allLogDirs(v, q), q.Container)
}

func selectContainer(dirs []logDir, name string) []logDir {
	return slices.DeleteFunc(slices.Clone(dirs), func(d logDir) bool { return name != "" && filepath.Base(d.path) != name })
}

func (rd *Reader) allLogDirs(v *state.View, q api.LogQuery) []logDir {
	if q.Task != "" {
		attempts := tasklog.AllAttempts
		if q.Previous {
			attempts = tasklog.Previous
		}
		return rd.taskLogs(q.Task, attempts)
	}
	tasks := v.Tasks.Below(q.Stack + "/")
	if q.Service != "" {
		tasks = v.TasksOf(state.ServiceKey(q.Stack, q.Service))
	}
	var dirs []logDir
	var gone []string
	if q.Previous {
		gone = rd.cfg.Local.Logged(q.Stack)
	}
	for id, t := range tasks {
		if t.Value.Node != rd.cfg.ID || (q.Previous && t.Value.Desired == state.DesiredStop) {
			continue
		}
		if !q.Previous {
			dirs = append(dirs, rd.taskLogs(id, tasklog.AllAttempts)...)
			continue
		}
		if r, _ := v.Reports.Get(id); r.Value.Attempt > 1 {
			dirs = append(dirs, rd.taskLogs(id, tasklog.Previous)...)
		} else if before := previousTask(gone, t.Value); before != "" {
			dirs = append(dirs, rd.taskLogs(before, tasklog.Last)...)
		}
	}
	return dirs
}

// previousTask returns the latest logged predecessor of a task in its slot, or "".
func previousTask(logged []string, t state.Task) string {
	last := 0
	for _, id := range logged {
		number, ok := strings.CutPrefix(id, fmt.Sprintf("%s/%s.%d.", t.Stack, t.Service, t.Slot))
		if gen, err := strconv.Atoi(number); ok && err == nil && gen < t.Gen {
			last = max(last, gen)
		}
	}
	if last == 0 {
		return ""
	}
	return state.TaskID(t.Stack, t.Service, t.Slot, last)
}

func (rd *Reader) taskLogs(task string, attempts tasklog.Attempts) []logDir {
	if !filepath.IsLocal(task) { // untrusted input
		return nil
	}
	base := rd.cfg.Local.LogDir(task, "")
	entries, err := os.ReadDir(base)
	if err != nil {
		return nil
	}
	var dirs []logDir
	for _, e := range entries {
		dirs = append(dirs, logDir{task: task, path: filepath.Join(base, e.Name()), attempts: attempts})
	}
	return dirs
}

func logLine(d logDir, e tasklog.Entry) api.LogLine {
	container := filepath.Base(d.path)
	if _, name, _ := strings.Cut(d.task, "/"); strings.HasPrefix(name, container+".") { // named after the service
		container = ""
	}
	return api.LogLine{
		Container: container,
		Task:      d.task,
		Time:      e.Time,
		Stream:    string(e.Stream),
		Attempt:   e.Attempt,
		Partial:   e.Partial,
		Text:      slices.Clone(e.Text),
	}
}
