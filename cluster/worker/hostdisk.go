package worker

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/cluster/internal/fileinfo"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// awaitDisk fails while the file system that a host path was last on is not mounted, and nothing is in its place.
// Otherwise the task would start on an empty directory of the parent's disk. real is the path with links resolved.
func (j *job) awaitDisk(path, real string) error {
	record := j.diskRecord(path)
	text, _ := os.ReadFile(record) // most paths have none
	was, now := string(text), fileinfo.MountPoint(real)
	isUnmounted := len(was) > len(now) && strings.HasPrefix(real+"/", was+"/")
	switch {
	case isUnmounted && isVacant(real):
		return &reasonError{ReasonVolume, false, fmt.Errorf("host path %s was on the file system at %s, which is not "+
			"mounted; mount it, or put a file into %[1]s to go on without it", path, was)}
	case now == "/":
		_ = os.Remove(record) // it only makes a task wait for an empty path
	case now != was:
		_ = os.MkdirAll(filepath.Dir(record), 0o700) // a full disk must not keep the task from starting
		_ = renameio.WriteFile(record, []byte(now), 0o600)
	}
	return nil
}

func (w *Worker) diskRecord(path string) string {
	return filepath.Join(w.cfg.DataRoot, "host-disks", manifest.Hash(path)[:32])
}

// ForgetDisk ends the wait for the file system of a host path. Call it once the [DataCheck] waits for that path, so that
// one command ends both.
func (w *Worker) ForgetDisk(path string) {
	_ = os.Remove(w.diskRecord(path)) // most paths have none
}

// isVacant reports whether a path is missing or an empty directory.
func isVacant(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.IsDir() {
		return os.IsNotExist(err)
	}
	dir, err := os.Open(path)
	if err != nil {
		return false
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(1)
	return len(names) == 0
}
