package worker

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
)

// This file finds the tasks that have written to a VOLUME of their image that is only scratch space.

// WrittenImageScratch maps each running task that has written to such a directory to its path in the container. It may
// be called from any goroutine.
func (w *Worker) WrittenImageScratch() map[string]string {
	paths := map[string]string{}
	for _, task := range w.host.RunningContainers() {
		if target := writtenScratch(w.host.TaskContent(task)); target != "" {
			paths[task] = target
		}
	}
	return paths
}

func writtenScratch(contentDir string) (target string) {
	entries, _ := os.ReadDir(contentDir) // most tasks have none
	for _, e := range entries {
		dir, isMarker := strings.CutSuffix(filepath.Join(contentDir, e.Name()), taskrun.TargetSuffix)
		marker, err := e.Info()
		if !isMarker || !strings.HasPrefix(e.Name(), ".scratch.") || err != nil {
			continue
		}
		seen, isWritten := 0, false
		_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error { // what cannot be read is no evidence
			if seen++; err != nil || seen > taskrun.MaxScratchEntries {
				return fs.SkipAll
			}
			// Files that were copied from the image keep their older time.
			if info, err := d.Info(); err == nil && d.Type().IsRegular() && info.Size() > 0 && !info.ModTime().Before(marker.ModTime()) {
				isWritten = true
				return fs.SkipAll
			}
			return nil
		})
		if text, err := os.ReadFile(dir + taskrun.TargetSuffix); isWritten && err == nil {
			return string(text)
		}
	}
	return ""
}
