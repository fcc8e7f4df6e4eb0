package worker

import (
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
)

// This file stores the decisions that a node takes without the Raft log, as one small file each.

// markPath is below the cluster's ID, so that a machine that joins another cluster with its data leaves its marks behind.
func (w *Worker) markPath(kind, name string) string {
	return filepath.Join(w.cfg.DataRoot, kind, w.cfg.Cluster, url.PathEscape(name))
}

func (w *Worker) markNames(kind string) (names []string) {
	entries, _ := os.ReadDir(w.markPath(kind, "")) // the directory appears with the first mark
	for _, e := range entries {
		if name, err := url.PathUnescape(e.Name()); err == nil && !strings.HasPrefix(name, ".") {
			names = append(names, name)
		}
	}
	return names
}

func writeMark(path string, data []byte) error {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := renameio.WriteFile(path, data, 0o600, renameio.WithTempDir(dir)); err != nil {
		return err
	}
	kinds := filepath.Dir(dir)
	return errors.Join(durable.Sync(dir), durable.Sync(kinds), durable.Sync(filepath.Dir(kinds)))
}

func removeMark(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return durable.Sync(filepath.Dir(path))
}
