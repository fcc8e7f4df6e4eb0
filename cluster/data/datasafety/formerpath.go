package datasafety

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file warns about a program that still writes to the path that its data was mounted at before.

const (
	formerPathInterval = 10 * time.Second
	// maxFormerEntries limits the search for a written file.
	maxFormerEntries = 1000
)

const formerPaths = state.FormerPaths

// processSource is the part of the worker that findFormerPaths uses.
type processSource interface {
	RunningContainers() map[string]string
	RunningPIDs(task string) []int
}

// findFormerPaths inspects the running tasks of a node. A stopped slot keeps its files, and so its entry.
func findFormerPaths(v *state.View, node string, worker processSource) map[string]string {
	found := map[string]string{}
	stored, _ := formerPaths.OnNode(node).Get(v, recordName)
	slotOf := func(id string) string { return strings.TrimSuffix(id, filepath.Ext(id)) }
	isInspected := map[string]bool{}
	for _, id := range worker.RunningContainers() {
		task, isKnown := v.Tasks.Get(id)
		if !isKnown {
			continue
		}
		for _, path := range formerPathsOf(v, &task.Value) {
			since := api.WallTime(v, firstUseOfSpec(v, &task.Value)) // the files of the image are older
			if slices.ContainsFunc(worker.RunningPIDs(id), func(pid int) bool { return hasWritten(pid, path, since) }) {
				found[id] = path
			}
		}
		if len(stored.Value) > 0 && task.Value.Desired == state.DesiredRun && len(worker.RunningPIDs(id)) > 0 {
			isInspected[slotOf(id)] = true
		}
	}
	for id, path := range stored.Value {
		slot := slotOf(id)
		if service := strings.TrimSuffix(slot, filepath.Ext(slot)); !isInspected[slot] && v.Services.Has(service) {
			found[id] = path
		}
	}
	return found
}

// firstUseOfSpec returns since when a task's spec has been deployed. The task may have the files of an earlier one.
func firstUseOfSpec(v *state.View, t *state.Task) time.Time {
	stack, _ := v.Stacks.Get(t.Stack)
	first := t.Made
	for _, outcome := range append([]state.Outcome{stack.Value.Outcome}, stack.Value.History...) {
		release, _ := v.Releases.Get(outcome.Release)
		if release.Value.Services[t.Service] == t.Spec && outcome.Started.Before(first) {
			first = outcome.Started
		}
	}
	return first
}

// formerPathsOf returns the paths where earlier releases mounted the data of a task, and where nothing is mounted now.
func formerPathsOf(v *state.View, t *state.Task) (paths []string) {
	stack, _ := v.Stacks.Get(t.Stack)
	report, _ := v.Reports.Get(t.ID)
	for _, outcome := range stack.Value.History {
		release, _ := v.Releases.Get(outcome.Release)
		if hash := release.Value.Services[t.Service]; hash != t.Spec {
			for from := range manifest.MovedMounts(v.ServiceSpec(hash), v.ServiceSpec(t.Spec)) {
				paths = append(paths, from)
			}
		}
	}
	for _, declared := range report.Value.Volumes { // the image's VOLUME gets a volume
		paths = slices.DeleteFunc(paths, func(path string) bool { return slices.Contains(declared, path) })
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// hasWritten reports whether a process sees a file with content at or below a path that was modified after a time.
func hasWritten(pid int, path string, since time.Time) (isWritten bool) {
	root, err := os.OpenRoot(fmt.Sprintf("/proc/%d/root", pid))
	if err != nil {
		return false
	}
	defer root.Close()
	seen := 0
	// What cannot be read is no evidence.
	_ = fs.WalkDir(root.FS(), strings.TrimPrefix(path, "/"), func(_ string, d fs.DirEntry, err error) error {
		if seen++; err != nil || seen > maxFormerEntries {
			return fs.SkipAll
		}
		info, err := d.Info()
		isWritten = err == nil && info.Mode().IsRegular() && info.Size() > 0 && info.ModTime().After(since)
		if isWritten {
			return fs.SkipAll
		}
		return nil
	})
	return isWritten
}

func formerPathNotices(v *state.View) []api.Notice {
	return pathNotices(v, formerPaths, api.Notice{
		Reason: state.Reason{
			ID: catalog.DataMoved, Message: "%s writes to %s, where its data is no longer mounted; an update deletes that, and so waits for approval",
		},
		Action: "stop its clients, save it with `gitopsctl cp`, then mount the data there again or tell the program its new path",
	})
}
