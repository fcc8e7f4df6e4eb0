package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// survey is what a walk over a volume finds.
type survey struct {
	bytes    int64 // of disk space
	files    int
	database string // a file that belongs to a database, if there is one
}

// walkedFile is an entry of a place.
type walkedFile struct {
	fs.FileInfo
	root      *os.Root
	name, rel string // in root, and in the place
}

func (f walkedFile) stat() *syscall.Stat_t { return f.Sys().(*syscall.Stat_t) }

// walk visits the directories and regular files of a place that may be changing, each inode once. It continues after
// what it cannot read, and returns the first such error. visit may return [fs.SkipDir] or [fs.SkipAll].
func (p *place) walk(ctx context.Context, visit func(walkedFile) error) error {
	at := p.outside(p.path)
	parent, err := runtime.OpenReal(path.Dir(at)) // a container may replace a directory with a link
	if err != nil {
		return err
	}
	defer parent.Close()
	root, err := os.OpenRoot(fmt.Sprintf("/proc/self/fd/%d", parent.Fd()))
	if err != nil {
		return err
	}
	defer root.Close()
	var unread error
	linked := map[[2]uint64]bool{}
	err = fs.WalkDir(root.FS(), path.Base(at), func(name string, entry fs.DirEntry, err error) error {
		_, rel, _ := strings.Cut(name, "/")
		f := walkedFile{root: root, name: name, rel: cmp.Or(rel, ".")}
		if err == nil {
			f.FileInfo, err = entry.Info()
		}
		switch {
		case err != nil || ctx.Err() != nil:
			unread = cmp.Or(unread, err)
			return ctx.Err()
		case f.IsDir() && p.skips(f.rel):
			return fs.SkipDir
		case f.IsDir():
			return visit(f)
		}
		inode := [2]uint64{f.stat().Dev, f.stat().Ino}
		if !f.Mode().IsRegular() || p.skips(f.rel) || linked[inode] {
			return nil
		}
		if f.stat().Nlink > 1 {
			linked[inode] = true
		}
		return visit(f)
	})
	return cmp.Or(err, unread)
}

// survey skips what it cannot read, so the result is an estimate.
func (p *place) survey(ctx context.Context, findsDatabase bool) (s survey) {
	_ = p.walk(ctx, func(f walkedFile) error {
		if f.IsDir() {
			return nil
		}
		s.files++
		s.bytes += f.stat().Blocks * 512
		if findsDatabase && s.database == "" && isDatabaseFile(f.root, f.name, f.Size()) {
			s.database = f.Name()
		}
		return nil
	})
	return s
}
