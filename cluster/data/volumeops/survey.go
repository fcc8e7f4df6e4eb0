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
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filelist"
	"github.com/gitopsd/gitopsd/cluster/disk/openfiles"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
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

func (f walkedFile) inode() openfiles.Inode {
	return openfiles.Inode{Device: f.stat().Dev, Number: f.stat().Ino}
}

func (f walkedFile) diskBytes() int64 { return f.stat().Blocks * 512 }

// walk visits the directories and regular files of a place that may be changing, each inode once. It continues after
// what it cannot read, and returns the first such error. visit may return [fs.SkipDir] or [fs.SkipAll].
func (p *place) walk(ctx context.Context, visit func(walkedFile) error) error {
	linked := map[openfiles.Inode]bool{}
	return p.walkAll(ctx, func(f walkedFile) error {
		if f.IsDir() {
			return visit(f)
		}
		if !f.Mode().IsRegular() || linked[f.inode()] {
			return nil
		}
		if f.stat().Nlink > 1 {
			linked[f.inode()] = true
		}
		return visit(f)
	})
}

// walkAll is [place.walk] for entries of all kinds, and for each name.
func (p *place) walkAll(ctx context.Context, visit func(walkedFile) error) error {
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
		case !p.skips(f.rel):
			return visit(f)
		case f.IsDir():
			return fs.SkipDir
		}
		return nil
	})
	return cmp.Or(err, unread)
}

// below returns a path of a place as one that can be walked.
func (p *place) below(rel string) *place {
	inner := &place{path: path.Join(p.outside(p.path), rel)}
	for _, gap := range p.leftOut {
		if name, isInside := volumes.PathInside(path.Join(p.outside(p.path), gap), inner.path); isInside {
			inner.leftOut = append(inner.leftOut, name)
		}
	}
	return inner
}

// timesOf returns the times of a relative path, or false if there is none.
func (p *place) timesOf(rel string) (times filelist.Times, exists bool) {
	var st unix.Statx_t
	at := path.Join(p.outside(p.path), rel)
	if unix.Statx(unix.AT_FDCWD, at, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_CTIME|unix.STATX_BTIME, &st) != nil {
		return times, false
	}
	times.Changed = time.Unix(st.Ctime.Sec, int64(st.Ctime.Nsec))
	if st.Mask&unix.STATX_BTIME != 0 && st.Btime.Sec > 0 {
		times.Born = time.Unix(st.Btime.Sec, int64(st.Btime.Nsec))
	}
	return times, true
}

// survey skips what it cannot read, so the result is an estimate.
func (p *place) survey(ctx context.Context, findsDatabase bool) (s survey) {
	_ = p.walk(ctx, func(f walkedFile) error {
		if f.IsDir() {
			return nil
		}
		s.files++
		s.bytes += f.diskBytes()
		if findsDatabase && s.database == "" && isDatabaseFile(f.root, f.name, f.Size()) {
			s.database = f.Name()
		}
		return nil
	})
	return s
}
