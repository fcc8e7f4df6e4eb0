package taskrun

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// TargetSuffix names the file beside such a directory that holds its path in the container.
	TargetSuffix = ".target"
	// MaxScratchEntries limits the search for a written file in one directory.
	MaxScratchEntries = 1000
)

// MarkImageScratch records that a scratch directory stands for a VOLUME of the image.
func MarkImageScratch(dir, target string) error {
	if _, err := os.Stat(dir + TargetSuffix); err == nil { // its time is that of the task's first start
		return nil
	}
	return os.WriteFile(dir+TargetSuffix, []byte(target), 0o600)
}

// ImageScratch is such a directory.
type ImageScratch struct{ Dir, Target string }

// WrittenScratch returns those to which a task has written.
func WrittenScratch(contentDir string) (written []ImageScratch) {
	entries, _ := os.ReadDir(contentDir) // most tasks have none
	for _, e := range entries {
		dir, isMarker := strings.CutSuffix(filepath.Join(contentDir, e.Name()), TargetSuffix)
		marker, err := e.Info()
		if !isMarker || !strings.HasPrefix(e.Name(), ".scratch.") || err != nil {
			continue
		}
		seen, isWritten := 0, false
		_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error { // what cannot be read is no evidence
			if seen++; err != nil || seen > MaxScratchEntries {
				return fs.SkipAll
			}
			// Files that were copied from the image keep their older time.
			if info, err := d.Info(); err == nil && d.Type().IsRegular() && info.Size() > 0 && !info.ModTime().Before(marker.ModTime()) {
				isWritten = true
				return fs.SkipAll
			}
			return nil
		})
		if text, err := os.ReadFile(dir + TargetSuffix); isWritten && err == nil {
			written = append(written, ImageScratch{dir, string(text)})
		}
	}
	return written
}

// keepImageScratch sets them aside as the files of their containers, before the task's are deleted.
func (j *Job) keepImageScratch(ctx context.Context) error {
	if j.DataKeeper == nil || j.Task.Spec.Job() || converge.IsOneOff(&j.Task.Task) {
		return nil
	}
	written := WrittenScratch(j.contentDir())
	for i := range j.Task.Spec.Containers {
		c := &j.Task.Spec.Containers[i]
		if !c.ScratchVolumes || c.PreStart {
			continue
		}
		tree := filepath.Join(j.contentDir(), ".aside."+c.Name)
		for _, scratch := range written {
			if !strings.HasSuffix(scratch.Dir, manifest.Hash(c.Name + scratch.Target)[:16]) {
				continue
			}
			to := filepath.Join(tree, filepath.Clean("/"+scratch.Target))
			if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
				return err
			}
			if err := os.Rename(scratch.Dir, to); err != nil {
				return err
			}
		}
		if err := j.DataKeeper.KeepLayer(ctx, j.Task.Task, c.Name, tree); err != nil {
			return err
		}
	}
	return nil
}
