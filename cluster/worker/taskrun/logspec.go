package taskrun

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// recordSpecInLog stores the task's spec beside a container's log, if it has one. The log outlives the task, and
// belongs to that of later tasks with the same version.
func (j *Job) recordSpecInLog(container string) {
	file := filepath.Join(j.LogDir(j.Task.ID, container), runtime.LogSpecFile)
	if err := os.WriteFile(file, manifest.Canonical(&j.Task.Spec), 0o600); err != nil && !errors.Is(err, fs.ErrNotExist) {
		j.log.Warn("failed to record the version of a log", "task", j.Task.ID, "err", err)
	}
}
