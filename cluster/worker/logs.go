package worker

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/tasklog"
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

// keepLogs is how many removed tasks of a slot keep their logs, in addition to those of [state.KeepFailures]. The logs
// of a removed stack, service or slot stay for keepRemoved after their last line.
const (
	keepLogs    = 2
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

// lastModified returns when anything below a directory last changed, or the current time if that is unknown.
func lastModified(dir string) time.Time {
	var last time.Time
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err == nil && info.ModTime().After(last) {
			last = info.ModTime()
		}
		return err
	})
	if err != nil {
		return time.Now()
	}
	return last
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
	for _, stack := range stacks {
		tasks, err := os.ReadDir(filepath.Join(w.cfg.LogDir, stack.Name()))
		if err != nil {
			continue
		}
		of, known := view.Stacks.Get(stack.Name())
		if dir := filepath.Join(w.cfg.LogDir, stack.Name()); !known && time.Since(lastModified(dir)) > keepRemoved {
			if err := os.RemoveAll(dir); err != nil {
				w.log.Warn("failed to remove the logs of a removed stack", "err", err)
			}
			continue
		}
		failed := failedTasks(of.Value)
		gone := map[string][]int{} // slot -> generations
		for _, t := range tasks {
			i, id := strings.LastIndexByte(t.Name(), '.'), stack.Name()+"/"+t.Name()
			if _, ok := view.Tasks.Get(id); ok || i < 0 || slices.Contains(failed, id) {
				continue
			}
			if tasklog.HasCursor(w.host.LogDir(id, "")) { // not shipped yet
				continue
			}
			if gen, err := strconv.Atoi(t.Name()[i+1:]); err == nil {
				gone[t.Name()[:i]] = append(gone[t.Name()[:i]], gen)
			}
		}
		for slot, gens := range gone {
			slices.Sort(gens)
			isRemoved := isSlotRemoved(view, stack.Name(), slot)
			for i, gen := range gens {
				dir := filepath.Join(w.cfg.LogDir, stack.Name(), fmt.Sprintf("%s.%d", slot, gen))
				if i >= len(gens)-keepLogs && (!isRemoved || time.Since(lastModified(dir)) <= keepRemoved) {
					continue
				}
				if err := os.RemoveAll(dir); err != nil {
					w.log.Warn("failed to remove an old log", "err", err)
				}
			}
		}
	}
}
