package containerd

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	securejoin "github.com/cyphar/filepath-securejoin"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// copyMark is a marker file that exists in a volume during copy-up. A volume that still has it after a crash is copied
// again.
const copyMark = ".gitopsd-copy-up"

// needsCopy reports whether a volume is empty, or its copy-up was interrupted.
func needsCopy(volume string) (bool, error) {
	f, err := os.Open(volume)
	if err != nil {
		return false, err
	}
	defer f.Close()
	if _, err := f.Readdirnames(1); errors.Is(err, io.EOF) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	_, err = os.Lstat(path.Join(volume, copyMark))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// copyUp fills a volume with what the image has at target: content, owners, modes, times and, where the file systems have them, extended
// attributes. Links in the way to target are followed inside the image; links in the content are copied as they are. Both sides are
// held by os.Root, so nothing is read or written outside of them.
func copyUp(image, target, volume string) error {
	from, err := securejoin.SecureJoin(image, target)
	if err != nil {
		return err
	}
	info, err := os.Lstat(from)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || err == nil && !info.IsDir() {
		return nil // the image has nothing there
	}
	if err != nil {
		return err
	}
	src, err := os.OpenRoot(from)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := os.OpenRoot(volume)
	if err != nil {
		return err
	}
	defer dst.Close()
	return fill(src, dst)
}

func fill(src, dst *os.Root) error {
	mark, interrupted, err := lockMark(dst)
	if err != nil {
		return err
	}
	defer mark.Close()
	if interrupted { // remove the partial copy; other entries belong to a running container
		copied, err := readDir(src, ".")
		if err != nil || len(copied) == 0 { // then it is the copy of another image, which keeps its mark
			return err
		}
		for _, e := range copied {
			if err := dst.RemoveAll(e.Name()); err != nil {
				return err
			}
		}
	}
	c := copier{src: src, dst: dst, links: map[fileID]string{}}
	if err := c.dir("."); err != nil {
		return errors.Join(err, c.undo())
	}
	if len(c.made) > 0 {
		if err := durable.SyncTree(dst, "."); err != nil {
			return errors.Join(err, c.undo())
		}
	}
	// If a power cut brought the mark back, the next start would replace what the container has written.
	if err := errors.Join(dst.Remove(copyMark), durable.SyncIn(dst, ".")); err != nil {
		return err
	}
	// Removing the mark changed the directory's time.
	info, err := src.Stat(".")
	if err != nil {
		return err
	}
	return dst.Chtimes(".", time.Time{}, info.ModTime())
}

// lockMark creates the marker file and holds a lock on it until it is closed, because another machine may be
// initializing the same network share. interrupted is true if the marker existed and was not locked.
func lockMark(volume *os.Root) (mark *os.File, interrupted bool, err error) {
	mark, err = volume.OpenFile(copyMark, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	interrupted = errors.Is(err, fs.ErrExist)
	if interrupted {
		mark, err = volume.OpenFile(copyMark, os.O_RDWR, 0)
	}
	if err != nil && !(interrupted && errors.Is(err, fs.ErrNotExist)) {
		return nil, false, err
	}
	if err == nil && !errors.Is(unix.Flock(int(mark.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) { // some file systems have no locks
		held, _ := mark.Stat()
		there, _ := volume.Lstat(copyMark)
		if os.SameFile(held, there) { // otherwise the other node has finished and removed it
			return mark, interrupted, nil
		}
	}
	mark.Close() // safe on a nil file
	return nil, false, withKind(runtime.ErrUnavailable, "another node is initializing the volume")
}

func readDir(r *os.Root, dir string) ([]fs.DirEntry, error) {
	f, err := r.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.ReadDir(-1)
}

type fileID struct{ dev, ino uint64 }

type copier struct {
	src, dst *os.Root
	links    map[fileID]string // the first copy of each hard-linked file
	made     []string          // the top-level entries that were created
}

// undo removes what was copied, and the mark.
func (c *copier) undo() error {
	var errs []error
	for _, name := range append(c.made, copyMark) {
		errs = append(errs, c.dst.RemoveAll(name))
	}
	return errors.Join(errs...)
}

// dir copies a directory that exists on both sides, then gives the copy its owner, mode and time.
func (c *copier) dir(name string) error {
	entries, err := readDir(c.src, name)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if name == "." {
			if _, err := c.dst.Lstat(e.Name()); err == nil {
				continue // a running container has created it first; keep its version
			}
			c.made = append(c.made, e.Name())
		}
		if err := c.entry(path.Join(name, e.Name())); err != nil {
			return err
		}
	}
	if name == "." {
		if was, err := c.dst.Stat("."); err != nil || isCustomized(was) {
			return err
		}
	}
	info, err := c.src.Stat(name)
	if err != nil {
		return err
	}
	return c.attributes(name, info)
}

// isCustomized reports whether a volume has a custom owner or mode, which copy-up must keep. A new volume is owned and
// writable only by root.
func isCustomized(volume fs.FileInfo) bool {
	st := volume.Sys().(*syscall.Stat_t)
	return st.Uid != 0 || st.Gid != 0 || volume.Mode().Perm()&^0o755 != 0
}

func (c *copier) entry(name string) error {
	info, err := c.src.Lstat(name)
	if err != nil {
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	if !info.IsDir() && st.Nlink > 1 {
		id := fileID{st.Dev, st.Ino}
		if first, ok := c.links[id]; ok {
			return c.dst.Link(first, name)
		}
		c.links[id] = name
	}
	switch info.Mode().Type() {
	case fs.ModeDir:
		if err := c.dst.Mkdir(name, 0o700); err != nil {
			return err
		}
		return c.dir(name)
	case fs.ModeSymlink:
		to, err := c.src.Readlink(name)
		if err != nil {
			return err
		}
		if err := c.dst.Symlink(to, name); err != nil {
			return err
		}
		return c.dst.Lchown(name, int(st.Uid), int(st.Gid))
	case 0:
		return c.file(name, info)
	case fs.ModeSocket:
		return nil // a socket without its process is of no use
	default:
		if err := c.node(name, st); err != nil {
			return err
		}
	}
	return c.attributes(name, info)
}

func (c *copier) file(name string, info fs.FileInfo) (err error) {
	in, err := c.src.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := c.dst.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	if err == nil {
		err = c.attributes(name, info)
	}
	if err == nil {
		copyXattrs(in, out) // last, because a change of owner clears file capabilities
	}
	closed := out.Close()
	if err == nil {
		err = closed
	}
	return err
}

// node creates a device node or a named pipe.
func (c *copier) node(name string, st *syscall.Stat_t) error {
	dir, err := c.dst.Open(path.Dir(name))
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Mknodat(int(dir.Fd()), path.Base(name), st.Mode, int(st.Rdev))
}

// attributes gives a copy the owner, mode and time of the original; the owner first, because changing it clears the setuid bit.
func (c *copier) attributes(name string, info fs.FileInfo) error {
	st := info.Sys().(*syscall.Stat_t)
	if err := c.dst.Lchown(name, int(st.Uid), int(st.Gid)); err != nil {
		return err
	}
	if err := c.dst.Chmod(name, info.Mode()&(fs.ModePerm|fs.ModeSetuid|fs.ModeSetgid|fs.ModeSticky)); err != nil {
		return err
	}
	return c.dst.Chtimes(name, time.Time{}, info.ModTime())
}

// copyXattrs copies what extended attributes it can: file capabilities, ACLs, the user's own. A file system without them is fine.
func copyXattrs(in, out *os.File) {
	buf := make([]byte, 64<<10)
	n, err := unix.Flistxattr(int(in.Fd()), buf)
	if err != nil || n == 0 {
		return
	}
	value := make([]byte, 64<<10)
	for name := range strings.SplitSeq(strings.TrimSuffix(string(buf[:n]), "\x00"), "\x00") {
		if strings.HasPrefix(name, "trusted.overlay.") {
			continue // internal to overlayfs
		}
		if n, err := unix.Fgetxattr(int(in.Fd()), name, value); err == nil {
			_ = unix.Fsetxattr(int(out.Fd()), name, value[:n], 0)
		}
	}
}
