package filetree

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
)

// Mirror copies a tree within one machine, in passes. It clones files where the file system can, and otherwise writes
// only the blocks that differ. The zero value is ready for the first pass.
// A pass that fails can be repeated.
type Mirror struct {
	// Skip, if set, reports whether to leave out a path, which is relative to the root.
	Skip func(name string) bool
	// Progress, if set, is called concurrently for each entry, and with the size of each block that was compared.
	Progress func(bytes int64)

	// partial has the entries to copy, by the name of a directory that is not copied whole.
	partial map[string][]string
	// copied has, by the hash of its path, the version of each settled file that the copy has.
	copied   map[uint64]uint64
	unsynced []string // at most maxUnsynced
	links    map[inode]string
	content  filecopy.Copier
}

// maxUnsynced is the number of changed files from which one flush of the file system is quicker.
const maxUnsynced = 64

var mirrorSeed = maphash.MakeSeed()

// mirroring is the state of one pass.
type mirroring struct {
	*Mirror
	Pass
	root string // of the copy
}

// Restrict limits the copy to some paths, of which none is below another. No pass reads the directories around them.
func (m *Mirror) Restrict(roots []string) {
	m.partial = map[string][]string{".": nil}
	for _, name := range roots {
		for ; name != "."; name = path.Dir(name) {
			m.partial[path.Dir(name)] = append(m.partial[path.Dir(name)], path.Base(name))
		}
	}
	for dir, names := range m.partial {
		m.partial[dir] = slices.Compact(slices.Sorted(slices.Values(names)))
	}
	for _, root := range roots {
		delete(m.partial, root)
	}
}

// Update makes the tree at dst equal to that at src. Nothing else may write to dst.
func (m *Mirror) Update(ctx context.Context, src, dst string, pass Pass) error {
	if m.copied == nil {
		m.copied = map[uint64]uint64{}
	}
	m.links = map[inode]string{}
	m.content.Progress = m.Progress
	p := mirroring{m, pass, dst}
	return p.copyEntry(ctx, src, ".")
}

// Sync flushes what the passes have written to dst.
func (m *Mirror) Sync(dst string) (err error) {
	if len(m.unsynced) == maxUnsynced {
		_, err = Flush(filepath.Dir(dst))
	} else {
		var group errgroup.Group // concurrent flushes share the commits of the file system's journal
		for _, name := range append(m.unsynced, "..") {
			f, openErr := os.OpenFile(filepath.Join(dst, name), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
			if openErr == nil {
				group.Go(func() error { return errors.Join(f.Sync(), f.Close()) })
			} else if !isRace(openErr) { // a later pass may have removed it
				err = openErr
			}
		}
		err = errors.Join(err, group.Wait())
	}
	if err == nil {
		m.unsynced = nil
	}
	return err
}

func (m *Mirror) markChanged(name string) {
	if len(m.unsynced) < maxUnsynced && !slices.Contains(m.unsynced, name) {
		m.unsynced = append(m.unsynced, name)
	}
}

func (p mirroring) copyEntry(ctx context.Context, src, name string) error {
	var st, old unix.Stat_t
	if err := cmp.Or(ctx.Err(), unix.Lstat(src, &st)); err != nil {
		return err
	}
	if p.Progress != nil {
		p.Progress(0)
	}
	dst, kind := filepath.Join(p.root, name), st.Mode&unix.S_IFMT
	exists := unix.Lstat(dst, &old) == nil
	key := maphash.String(mirrorSeed, name)
	version := maphash.Comparable(mirrorSeed, [2]any{inode{st.Dev, st.Ino}, st.Ctim})
	first := p.links[inode{st.Dev, st.Ino}]
	isCurrent := exists && first == "" && p.copied[key] == version

	var err error
	switch {
	case isCurrent && kind != unix.S_IFDIR:
	case isCurrent:
		return p.copyDir(ctx, src, name, &st)
	default:
		delete(p.copied, key)
		isReusable := old.Mode&unix.S_IFMT == kind && (kind == unix.S_IFDIR || kind == unix.S_IFREG && old.Nlink == 1)
		if !isReusable || first != "" {
			p.markChanged(path.Dir(name))
			err = os.RemoveAll(dst)
		}
		if err == nil && first != "" {
			return os.Link(filepath.Join(p.root, first), dst)
		}
		if err == nil {
			err = p.copyContent(ctx, src, name, &st)
		}
	}
	if err != nil {
		return err
	}
	if st.Nlink > 1 && kind != unix.S_IFDIR {
		p.links[inode{st.Dev, st.Ino}] = name
	}
	if time.Unix(st.Ctim.Unix()).Before(p.Settled) {
		p.copied[key] = version
	}
	return nil
}

func (p mirroring) copyContent(ctx context.Context, src, name string, st *unix.Stat_t) error {
	dst := filepath.Join(p.root, name)
	meta, err := filecopy.ReadMetadata(src, st)
	if err != nil {
		return err
	}
	switch meta.Kind() {
	case unix.S_IFDIR:
		p.markChanged(name)
		err = p.copyDir(ctx, src, name, st)
	case unix.S_IFREG:
		p.markChanged(name)
		err = p.copyFile(ctx, src, dst, st)
	case unix.S_IFLNK:
		err = os.Symlink(meta.Target, dst)
	default:
		err = os.NewSyscallError("mknod", unix.Mknod(dst, meta.Kind()|0o600, int(meta.Device)))
	}
	if err != nil {
		return err
	}
	return filecopy.WriteMetadata(dst, meta)
}

// openSame opens the file that st describes.
func openSame(at string, st *unix.Stat_t) (*os.File, error) {
	f, err := os.OpenFile(at, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	var opened unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &opened); err != nil || opened.Ino != st.Ino || opened.Mode != st.Mode {
		return nil, errors.Join(filecopy.ErrChanged, err, f.Close())
	}
	return f, nil
}

func (p mirroring) copyDir(ctx context.Context, src, name string, st *unix.Stat_t) error {
	dir, err := openSame(src, st)
	if err != nil {
		return err
	}
	defer dir.Close()
	children, err := p.entriesOf(dir, name)
	if err != nil {
		return err
	}
	children = slices.DeleteFunc(children, func(child string) bool { return p.Skip != nil && p.Skip(path.Join(name, child)) })
	slices.Sort(children)
	if err := keepOnly(filepath.Join(p.root, name), children); err != nil {
		return err
	}
	// The descriptor keeps a directory that is replaced by a link from leading out of the tree.
	prefix := fmt.Sprintf("/proc/self/fd/%d/", dir.Fd())
	for _, child := range children {
		if err := p.copyEntry(ctx, prefix+child, path.Join(name, child)); err != nil && (!p.Live || !isRace(err)) {
			return fmt.Errorf("%s: %w", child, err)
		}
	}
	return nil
}

func (m *Mirror) entriesOf(dir *os.File, name string) ([]string, error) {
	chosen, isPartial := m.partial[name]
	if !isPartial {
		return dir.Readdirnames(-1)
	}
	return slices.DeleteFunc(slices.Clone(chosen), func(child string) bool {
		return errors.Is(unix.Fstatat(int(dir.Fd()), child, new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW), unix.ENOENT)
	}), nil
}

// keepOnly creates a directory, or removes its entries that are not among the sorted names.
func keepOnly(dir string, names []string) error {
	f, err := os.Open(dir)
	if errors.Is(err, os.ErrNotExist) {
		return os.Mkdir(dir, 0o700)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	present, err := f.Readdirnames(-1)
	for _, name := range present {
		if _, isKept := slices.BinarySearch(names, name); !isKept {
			removeErr := os.RemoveAll(filepath.Join(dir, name))
			err = cmp.Or(err, removeErr)
		}
	}
	return err
}

func (p mirroring) copyFile(ctx context.Context, src, dst string, st *unix.Stat_t) (err error) {
	in, err := openSame(src, st)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(dst, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	p.content.IsUrgent = !p.Live
	if err := p.content.Copy(ctx, in, out, st.Size); err != nil {
		return err
	}
	var after unix.Stat_t
	if err := unix.Fstat(int(in.Fd()), &after); err != nil || !p.Live && after.Ctim != st.Ctim {
		return errors.Join(filecopy.ErrChanged, err)
	}
	return nil
}
