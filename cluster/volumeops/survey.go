package volumeops

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
)

// survey is what a walk over a volume finds.
type survey struct {
	bytes    int64 // of disk space
	files    int
	database string // a file that belongs to a database, if there is one
}

// Files that identify the data directories of PostgreSQL, MariaDB, MySQL and MongoDB.
var databaseFiles = []string{"PG_VERSION", "ibdata1", "aria_log_control", "WiredTiger"}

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
		if info, err := entry.Info(); err == nil {
			if st := info.Sys().(*syscall.Stat_t); !linked[st.Ino] {
				s.bytes += st.Blocks * 512
				if st.Nlink > 1 {
					linked[st.Ino] = true
				}
			}
		}
		if s.database == "" && (slices.Contains(databaseFiles, entry.Name()) || isSQLite(root, name)) {
			s.database = entry.Name()
		}
		return ctx.Err()
	})
	return s
}

// isSQLite reports whether a file has a usual name and the header of an SQLite database.
func isSQLite(root *os.Root, name string) bool {
	if ext := path.Ext(name); ext != ".db" && ext != ".db3" && !strings.HasPrefix(ext, ".sqlite") {
		return false
	}
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	const magic = "SQLite format 3\x00"
	header := make([]byte, len(magic))
	_, err = io.ReadFull(io.NewSectionReader(f, 0, int64(len(magic))), header)
	return err == nil && string(header) == magic
}
