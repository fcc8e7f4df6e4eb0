package worker

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/cluster/status/journal"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// LogDir returns the log directory of a task's container, or of the whole task if container is empty.
func (w *Worker) LogDir(task, container string) string { return w.host.LogDir(task, container) }

// Logged returns the sorted tasks of a stack that have logs on this node, including removed tasks whose logs are
// retained.
func (w *Worker) Logged(stack string) []string {
	if !filepath.IsLocal(stack) { // the name is user input
		return nil
	}
	entries, err := os.ReadDir(filepath.Join(w.cfg.LogDir, stack))
	if err != nil {
		return nil
	}
	var out []string
	for _, e := range entries {
		out = append(out, stack+"/"+e.Name())
	}
	return out
}

// At least keepLogs removed tasks of a slot keep their logs, in addition to those of [state.KeepFailures]. Up to maxLogs
// do so while they need no more space than keepLogs full ones. The logs of a removed stack, service or slot stay for
// keepRemoved after their last line.
const (
	keepLogs    = 2
	maxLogs     = 200
	keepRemoved = 7 * 24 * time.Hour
)

// failedTasks returns the tasks that the newest failures in a stack's history name.
func failedTasks(s state.Stack) []string {
	var out []string
	for _, o := range append([]state.Outcome{s.Outcome}, s.History...) {
		if id := o.Reason.Task(s.Name); id != "" && len(out) < state.KeepFailures {
			out = append(out, id)
		}
	}
	return out
}

// incidentTasks returns the tasks that the newest incidents of a stack name.
func incidentTasks(view *state.View, stack string) (tasks []string) {
	for _, e := range journal.Read(view, stack+"/") {
		if e.Task != "" && len(tasks) < state.KeepFailures {
			tasks = append(tasks, e.Task)
		}
	}
	return tasks
}

// measureLog returns the size of a directory's files, and when anything in it last changed. That is the current time if
// it is unknown.
func measureLog(dir string) (size int64, last time.Time) {
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		size += info.Size()
		if info.ModTime().After(last) {
			last = info.ModTime()
		}
		return nil
	})
	if err != nil {
		return size, time.Now()
	}
	return size, last
}

func isLogExpired(dir string) bool {
	_, last := measureLog(dir)
	return time.Since(last) > keepRemoved
}

// logBudget returns the space for the logs of a slot's removed tasks. Jobs get none, because each run has its own log.
func logBudget(view *state.View, stack, slot string) (bytes int64) {
	svc, _ := view.Services.Get(state.ServiceKey(stack, strings.TrimSuffix(slot, filepath.Ext(slot))))
	spec := view.ServiceSpec(svc.Value.Target)
	if spec.Job() {
		return 0
	}
	for i := range spec.Containers {
		limits := &spec.Containers[i].Logging
		bytes += int64(cmp.Or(limits.MaxSize, tasklog.DefaultMaxSize)) * int64(cmp.Or(limits.MaxFile, tasklog.DefaultMaxFiles))
	}
	return keepLogs * bytes
}

// isSlotRemoved reports whether a slot, such as web.3, has no task and its service was removed or scaled below it.
func isSlotRemoved(view *state.View, stack, slot string) bool {
	for range view.TasksIn(stack + "/" + slot) {
		return false
	}
	dot := max(0, strings.LastIndexByte(slot, '.'))
	number, _ := strconv.Atoi(strings.TrimPrefix(slot[dot:], "."))
	svc, exists := view.Services.Get(state.ServiceKey(stack, slot[:dot]))
	spec, _ := view.Specs.Get(svc.Value.Target)
	return !exists || number > max(1, svc.Value.Replicas(&spec.Value.Service))
}

// removeOldLogs removes the logs of removed tasks that are no longer retained.
func (w *Worker) removeOldLogs(view *state.View) {
	stacks, err := os.ReadDir(w.cfg.LogDir)
	if err != nil {
		return
	}
	sizes := map[string]int64{}
	for _, stack := range stacks {
		tasks, err := os.ReadDir(filepath.Join(w.cfg.LogDir, stack.Name()))
		if err != nil {
			continue
		}
		of, known := view.Stacks.Get(stack.Name())
		if dir := filepath.Join(w.cfg.LogDir, stack.Name()); !known && isLogExpired(dir) {
			if err := os.RemoveAll(dir); err != nil {
				w.log.Warn("failed to remove the logs of a removed stack", "err", err)
			}
			continue
		}
		failed := append(failedTasks(of.Value), incidentTasks(view, stack.Name())...)
		gone := map[string][]int{} // slot -> generations
		for _, t := range tasks {
			i, id := strings.LastIndexByte(t.Name(), '.'), stack.Name()+"/"+t.Name()
			if _, ok := view.Tasks.Get(id); ok || i < 0 || slices.Contains(failed, id) {
				continue
			}
			if gen, err := strconv.Atoi(t.Name()[i+1:]); err == nil {
				gone[t.Name()[:i]] = append(gone[t.Name()[:i]], gen)
			}
		}
		for slot, gens := range gone {
			slices.Sort(gens)
			w.trimSlotLogs(view, stack.Name(), slot, gens, sizes)
		}
	}
	w.logSizes = sizes
}

// trimSlotLogs removes the oldest logs of a slot's removed tasks, and adds the sizes that it has used to sizes.
func (w *Worker) trimSlotLogs(view *state.View, stack, slot string, gens []int, sizes map[string]int64) {
	idOf := func(gen int) string { return fmt.Sprintf("%s/%s.%d", stack, slot, gen) }
	isExpired := isSlotRemoved(view, stack, slot) && isLogExpired(w.host.LogDir(idOf(gens[len(gens)-1]), ""))
	space := logBudget(view, stack, slot)
	for i, gen := range slices.Backward(gens) {
		id := idOf(gen)
		dir := w.host.LogDir(id, "")
		if sizes[id] = w.logSizes[id]; sizes[id] == 0 {
			sizes[id], _ = measureLog(dir)
		}
		space -= sizes[id]
		count := len(gens) - i
		isKept := !isExpired && (count <= keepLogs || count <= maxLogs && space > 0)
		if isKept || tasklog.HasCursor(dir) { // such a log is not shipped yet
			continue
		}
		if err := os.RemoveAll(dir); err != nil {
			w.log.Warn("failed to remove an old log", "err", err)
		}
	}
}
