package worker

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
)

func TestOnlyNewFilesInImageVolumesCountAsData(t *testing.T) {
	content := t.TempDir()
	declared, mounted := filepath.Join(content, ".scratch.1"), filepath.Join(content, ".scratch.2")
	write := func(name string) error { return os.WriteFile(name, []byte("rows"), 0o600) }
	err := errors.Join(os.MkdirAll(declared+"/sub", 0o700), os.Mkdir(mounted, 0o700), taskrun.MarkImageScratch(declared, "/data"),
		write(mounted+"/cache"), write(declared+"/of-image"), os.Chtimes(declared+"/of-image", time.Time{}, time.Unix(1, 0)))
	if got := writtenScratch(content); got != "" || err != nil {
		t.Errorf("before the task has written: %q, %v", got, err)
	}
	err = errors.Join(write(declared+"/sub/db"), taskrun.MarkImageScratch(declared, "/data")) // the container restarts
	if got := writtenScratch(content); got != "/data" || err != nil {
		t.Errorf("afterward: %q, %v", got, err)
	}
}
