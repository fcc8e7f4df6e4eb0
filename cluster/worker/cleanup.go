package worker

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/tasklog"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// imageAge is how long an image stays at least, used or not, and how often is looked for older ones: what was pulled for a task is not in the log yet.
const imageAge = time.Hour

// tidyImages removes the images that no task, no kept release and no person asks for any more.
func (w *Worker) tidyImages(ctx context.Context, group *sync.WaitGroup, view *state.View) {
	now := time.Now()
	if now.Sub(w.tidied) < imageAge || !w.cfg.Log.Settled() {
		return
	}
	w.tidied = now
	var keep []string
	for _, img := range view.Images.All() {
		keep = append(keep, img.Value.Digest)
	}
	for _, img := range state.PendingImages.All(view) {
		keep = append(keep, img.Value.Digest)
	}
	for _, build := range reconcile.Builds.All(view) {
		keep = append(keep, build.Value.Digest)
	}
	for _, r := range view.Reports.All() {
		keep = slices.AppendSeq(keep, maps.Values(r.Value.Images))
	}
	group.Go(func() {
		gone, err := w.cfg.Images.Prune(ctx, keep, now.Add(-imageAge))
		if err != nil && ctx.Err() == nil {
			w.log.Warn("failed to remove unused images", "err", err)
		}
		if len(gone) > 0 {
			w.log.Info("removed unused images", "images", gone)
		}
	})
}

// keepLogs is for how many tasks of a slot that are gone the logs stay, beside those of [state.KeepFailures]. Those of a stack that was removed stay for keepRemoved after the
// last line.
const (
	keepLogs    = 2
	keepRemoved = 7 * 24 * time.Hour
)

// failures are the tasks that the newest failures in the history of a stack name.
func failures(s state.Stack) []string {
	var out []string
	for _, o := range append([]state.Outcome{s.Outcome}, s.History...) {
		if id := o.Reason.Task(s.Name); id != "" && len(out) < state.KeepFailures {
			out = append(out, id)
		}
	}
	return out
}

// written is when anything below a directory changed last; now where that can't be told.
func written(dir string) time.Time {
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

// tidyLogs removes the logs of tasks that are long gone.
func (w *Worker) tidyLogs(view *state.View) {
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
		if dir := filepath.Join(w.cfg.LogDir, stack.Name()); !known && time.Since(written(dir)) > keepRemoved {
			if err := os.RemoveAll(dir); err != nil {
				w.log.Warn("failed to remove the logs of a removed stack", "err", err)
			}
			continue
		}
		failed := failures(of.Value)
		gone := map[string][]int{} // slot -> generations
		for _, t := range tasks {
			i, id := strings.LastIndexByte(t.Name(), '.'), stack.Name()+"/"+t.Name()
			if _, ok := view.Tasks.Get(id); ok || i < 0 || slices.Contains(failed, id) {
				continue
			}
			if tasklog.HasCursor(w.logDir(id, "")) { // not shipped yet
				continue
			}
			if gen, err := strconv.Atoi(t.Name()[i+1:]); err == nil {
				gone[t.Name()[:i]] = append(gone[t.Name()[:i]], gen)
			}
		}
		for slot, gens := range gone {
			slices.Sort(gens)
			for _, gen := range gens[:max(0, len(gens)-keepLogs)] {
				if err := os.RemoveAll(filepath.Join(w.cfg.LogDir, stack.Name(), fmt.Sprintf("%s.%d", slot, gen))); err != nil {
					w.log.Warn("failed to remove an old log", "err", err)
				}
			}
		}
	}
}
