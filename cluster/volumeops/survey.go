package volumeops

import (
	"context"
	"io/fs"
	"os"
	"path"
	"syscall"
)

// survey is what a walk over a volume finds.
type survey struct {
	bytes    int64 // of disk space
	files    int
	database string // a file that belongs to a database, if there is one
}

// surveyPath measures a file or directory that may be changing. It skips what it cannot read, so the
// result is an estimate.
func surveyPath(ctx context.Context, at string) (s survey) {
	root, err := os.OpenRoot(path.Dir(at)) // a container may replace a directory with a link
	if err != nil {
		return s
	}
	defer root.Close()
	linked := map[uint64]bool{}
	_ = fs.WalkDir(root.FS(), path.Base(at), func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return ctx.Err()
		}
		s.files++
		info, err := entry.Info()
		if err != nil {
			return ctx.Err()
		}
		if st := info.Sys().(*syscall.Stat_t); !linked[st.Ino] {
			s.bytes += st.Blocks * 512
			if st.Nlink > 1 {
				linked[st.Ino] = true
			}
		}
		if s.database == "" && isDatabaseFile(root, name, info.Size()) {
			s.database = entry.Name()
		}
		return ctx.Err()
	})
	return s
}
