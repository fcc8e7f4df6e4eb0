package taskrun

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestOnlyNewFilesInImageVolumesCountAsData(t *testing.T) {
	content := t.TempDir()
	declared, mounted := filepath.Join(content, ".scratch.1"), filepath.Join(content, ".scratch.2")
	write := func(name string) error { return os.WriteFile(name, []byte("rows"), 0o600) }
	err := errors.Join(os.MkdirAll(declared+"/sub", 0o700), os.Mkdir(mounted, 0o700), MarkImageScratch(declared, "/data"),
		write(mounted+"/cache"), write(declared+"/of-image"), os.Chtimes(declared+"/of-image", time.Time{}, time.Unix(1, 0)))
	if got := WrittenScratch(content); len(got) > 0 || err != nil {
		t.Errorf("before the task has written: %q, %v", got, err)
	}
	err = errors.Join(write(declared+"/sub/db"), MarkImageScratch(declared, "/data")) // the container restarts
	if got := WrittenScratch(content); len(got) != 1 || got[0].Target != "/data" || err != nil {
		t.Errorf("afterward: %q, %v", got, err)
	}
}
