// Package treepatch makes a tree that other programs use equal to a copy, and changes only what differs. Directories and
// unchanged files keep their inodes. Sockets belong to running programs, and are ignored.
//
// A restore calls [Patch.Compare], [Patch.Save] and [Patch.Apply]. Applying the same paths from the saved tree reverts
// it. No method follows a symbolic link that it finds; the caller must guard against links that appear meanwhile.
package treepatch

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
)

// Patch is a live tree and the tree that it is to equal. Either may be a single file, or missing.
type Patch struct {
	// Source must not change.
	Source, Live string
	// Skip reports whether a relative path other than the root is left alone.
	Skip func(name string) bool
	// Scope is nil if the source is complete.
	Scope *Scope
	// ConsumesSource allows hard links from Live to Source, which must then be deleted before Live is used.
	ConsumesSource bool
	// Progress is called concurrently with the amount of work done, in bytes. It may be nil.
	Progress func(bytes int64)

	content filecopy.Copier
	roles   map[string]scopeRole
}

// Diff is the result of a comparison.
type Diff struct {
	// Paths are relative, and parents precede their children.
	Paths []string
	// The disk space that those paths take in each tree.
	SourceBytes, LiveBytes int64
	// Settled, if the caller sets it, is a time before the comparison after which each write has updated a change time.
	Settled time.Time
}

// spaceOf returns the space that the copy of a file needs. It has no holes filled, and lacks the blocks that XFS reserves
// beyond the end of a growing file.
func spaceOf(blocks, size int64) int64 {
	const page = 4096
	return min(blocks*512, (size+page-1)/page*page)
}

type inode struct{ device, number uint64 }

// entry is a path of one tree. It has the kind 0 if it does not exist.
type entry struct {
	path string
	unix.Stat_t
}

func (e *entry) kind() uint32 { return e.Mode & unix.S_IFMT }
func (e *entry) isDir() bool  { return e.kind() == unix.S_IFDIR }
func (e *entry) inode() inode { return inode{e.Dev, e.Ino} }

// lookUp does not read the disk unless the parent of the path is a directory.
func lookUp(tree, name string, hasParent bool) (*entry, error) {
	e := &entry{path: filepath.Join(tree, name)}
	if !hasParent {
		return e, nil
	}
	if err := unix.Lstat(e.path, &e.Stat_t); err != nil && !errors.Is(err, unix.ENOENT) {
		return nil, &fs.PathError{Op: "lstat", Path: e.path, Err: err}
	}
	return e, nil
}

// open fails if another kind of file has taken the place of a regular one.
func (e *entry) open(flags int) (*os.File, error) {
	f, err := os.OpenFile(e.path, flags|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0o600)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, errors.Join(filecopy.ErrChanged, err, f.Close())
	}
	return f, nil
}

// children returns the sorted paths in some directories of one name, without the skipped ones.
func (p *Patch) children(name string, dirs ...*entry) (all []string, err error) {
	for _, dir := range dirs {
		if !dir.isDir() {
			continue
		}
		f, err := os.OpenFile(dir.path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
		if err != nil {
			return nil, err
		}
		names, err := f.Readdirnames(-1)
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
		for _, child := range names {
			all = append(all, path.Join(name, child))
		}
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), p.skips), nil
}

// entrySize is the progress that each entry counts for, so that a tree of empty files does not seem to hang.
const entrySize = 512

// step reports an entry as progress, and returns the error of the context.
func (p *Patch) step(ctx context.Context) error {
	p.content.Progress = p.Progress
	if p.Progress != nil {
		p.Progress(entrySize)
	}
	return ctx.Err()
}

// Compare returns the paths that differ. It does not read the files again that an earlier comparison has found equal,
// unless they may have changed.
func (p *Patch) Compare(ctx context.Context, earlier Diff) (diff Diff, err error) {
	wasDifferent := setOf(earlier.Paths)
	var visit func(name string, inSource, inLive bool) error
	visit = func(name string, inSource, inLive bool) error {
		want, sourceErr := lookUp(p.Source, name, inSource)
		have, liveErr := lookUp(p.Live, name, inLive)
		if err := cmp.Or(sourceErr, liveErr, p.step(ctx)); err != nil {
			return err
		}
		if want.kind() == unix.S_IFSOCK || have.kind() == unix.S_IFSOCK && want.kind() == 0 {
			return nil
		}
		isSettled := !wasDifferent[name] && time.Unix(have.Ctim.Unix()).Before(earlier.Settled)
		isLeftAlone := want.kind() == 0 && p.roleOf(name) == passage
		if !isLeftAlone && (!hasSameMetadata(want, have) || !isSettled && !p.hasSameContent(ctx, want, have)) {
			diff.Paths = append(diff.Paths, name)
			diff.SourceBytes += spaceOf(want.Blocks, want.Size)
			diff.LiveBytes += spaceOf(have.Blocks, have.Size)
		}
		children, err := p.children(name, want, have)
		for _, child := range children {
			if err = visit(child, want.isDir(), have.isDir()); err != nil {
				break
			}
		}
		return err
	}
	err = visit(".", true, true)
	return diff, cmp.Or(err, ctx.Err())
}

func setOf(paths []string) map[string]bool {
	set := make(map[string]bool, len(paths))
	for _, name := range paths {
		set[name] = true
	}
	return set
}

func hasSameMetadata(a, b *entry) bool {
	if a.kind() == 0 || a.Mode != b.Mode {
		return a.Mode == b.Mode
	}
	ofA, errA := filecopy.ReadMetadata(a.path, &a.Stat_t)
	ofB, errB := filecopy.ReadMetadata(b.path, &b.Stat_t)
	return errA == nil && errB == nil && reflect.DeepEqual(ofA, ofB)
}

// hasSameContent compares two entries of one kind. Only regular files have content.
func (p *Patch) hasSameContent(ctx context.Context, a, b *entry) bool {
	if a.kind() != unix.S_IFREG {
		return true
	}
	if a.Size != b.Size {
		return false
	}
	first, err := a.open(os.O_RDONLY)
	if err != nil {
		return false
	}
	defer first.Close()
	second, err := b.open(os.O_RDONLY)
	if err != nil {
		return false
	}
	defer second.Close()
	return p.content.IsEqual(ctx, first, second, a.Size)
}
