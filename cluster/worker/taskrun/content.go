package taskrun

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ContentRoot holds the per-task copies of repository files. It is on disk, because the run directory is
// usually in memory and mounted noexec.
func (h *Host) ContentRoot() string { return filepath.Join(h.cfg.DataRoot, "task-content") }

// TaskContent returns the directory with a task's private copies of repository files.
func (h *Host) TaskContent(task string) string {
	return filepath.Join(h.ContentRoot(), FileName(task))
}

func (j *Job) contentDir() string { return j.TaskContent(j.Task.ID) }

// privateCopy is the path of a container's own copy of a content mount.
func (j *Job) privateCopy(c *manifest.Container, m manifest.Mount) string {
	return CopyPath(j.contentDir(), c, m)
}

// CopyPath returns the private copy of a mount, below the directory of its task.
func CopyPath(taskDir string, c *manifest.Container, m manifest.Mount) string {
	return filepath.Join(taskDir, c.Name, url.PathEscape(m.Target))
}

// StackContent is a [Content] that gives each stack files of its own.
type StackContent interface {
	MaterialiseFor(ctx context.Context, stack, digest string, dir, exec bool) (path string, err error)
}

func (j *Job) fetchContent(ctx context.Context, m manifest.Mount) (string, error) {
	runtime.BeginCall(ctx, catalog.TaskPreparing, "fetching repository files for %s", m.Target)
	if content, ok := j.cfg.Content.(StackContent); ok {
		return content.MaterialiseFor(ctx, j.Task.Stack, m.Digest, m.Dir, m.Mode&0o111 != 0)
	}
	return j.cfg.Content.Materialise(ctx, m.Digest, m.Dir, m.Mode&0o111 != 0)
}

// resolveContent resolves a mount of repository files: read-only, or the writable copy of a seed. The source of a
// work copy depends on the image's user, so the caller adds it.
func (j *Job) resolveContent(
	ctx context.Context, c *manifest.Container, m manifest.Mount, h runtime.HostMount,
) (runtime.HostMount, error) {
	var err error
	if m.Checkout {
		return h, nil
	}
	if m.Seed {
		h.Real = true
		h.Source, err = j.dataDir(c, m)
		return h, err
	}
	h.Options = []string{"rbind", "ro"}
	if c.Reloads(m) {
		h.Source, err = j.reloadableCopy(ctx, c, m)
		return h, err
	}
	h.Source, err = j.fetchContent(ctx, m)
	if hasAttributes := m.Mode != 0 || m.UID != "" || m.GID != ""; err != nil || !hasAttributes {
		return h, err
	}
	f, err := os.Open(h.Source)
	if err != nil {
		return h, err
	}
	defer f.Close()
	h.Source = j.privateCopy(c, m)
	return h, writeOwned(h.Source, f, m.UID, m.GID, m.Mode)
}

// ensureSeeded copies a seed to its data path, unless the path exists. The files belong to the user of the first
// container that declares the mount.
func (j *Job) ensureSeeded(ctx context.Context, c *manifest.Container, img runtime.Image, m manifest.Mount, isOwn bool) error {
	dst, err := j.dataDir(c, m)
	if err != nil {
		return err
	}
	unclaimed := dst + ".gitopsd-unclaimed" // exists while only nested mounts have used the seed
	_, absent := os.Lstat(dst)
	_, claimed := os.Lstat(unclaimed)
	needsSeed := errors.Is(absent, fs.ErrNotExist)
	if !needsSeed && (claimed != nil || !isOwn) {
		return absent
	}
	uid, gid := -1, -1
	if users, ok := j.cfg.Runtime.(runtime.UserResolver); ok && isOwn {
		if uid, gid, err = users.ResolveUser(ctx, c, img.Digest); err != nil {
			return err
		}
	}
	if needsSeed {
		src, err := j.fetchContent(ctx, m)
		if err != nil {
			return err
		}
		if !isOwn { // it fails if another task was first, or else like the seed
			_ = os.MkdirAll(filepath.Dir(dst), 0o755)
			_ = os.Mkdir(unclaimed, 0o700)
		}
		if err := seed(src, dst, uid, gid); err != nil || !isOwn {
			return err
		}
	}
	if os.Remove(unclaimed) == nil {
		return chownTree(dst, uid, gid)
	}
	return nil
}

// chownTree changes owners without following links, as far as the file system allows.
func chownTree(dst string, uid, gid int) error {
	root, err := openRoot(filepath.Dir(dst))
	if err != nil {
		return err
	}
	defer root.Close()
	return fs.WalkDir(root.FS(), filepath.Base(dst), func(name string, _ fs.DirEntry, err error) error {
		_ = root.Lchown(name, uid, gid)
		return err
	})
}

// claimEmptyDir gives a data directory to the container's user, if it is empty and belongs to root.
func (j *Job) claimEmptyDir(ctx context.Context, c *manifest.Container, img runtime.Image, path string) error {
	dir, err := runtime.OpenReal(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	var stat syscall.Stat_t
	_, listErr := dir.Readdirnames(1)
	isUnclaimed := errors.Is(listErr, io.EOF) && syscall.Fstat(int(dir.Fd()), &stat) == nil && stat.Uid+stat.Gid == 0
	users, ok := j.cfg.Runtime.(runtime.UserResolver)
	if !ok || !isUnclaimed {
		return nil
	}
	uid, gid, err := users.ResolveUser(ctx, c, img.Digest)
	if err == nil {
		_ = dir.Chown(uid, gid) // a file server may not let root change owners
	}
	return err
}

// seeding serializes seeds, so that tasks that share a new data path fill it once.
var seeding sync.Mutex

// seed atomically copies a file or directory to dst, unless dst exists. A container may be able to write
// next to dst, so symbolic links on the way are not followed.
func seed(src, dst string, uid, gid int) error {
	seeding.Lock()
	defer seeding.Unlock()
	if err := os.MkdirAll(filepath.Dir(dst), 0o755); err != nil {
		return err
	}
	root, err := openRoot(filepath.Dir(dst))
	if err != nil {
		return err
	}
	defer root.Close()
	name := filepath.Base(dst)
	if _, err := root.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	tmp := name + ".seed"
	if err := root.RemoveAll(tmp); err != nil {
		return err
	}
	err = filepath.WalkDir(src, func(from string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if isPlaceholder := e.Name() == ".gitkeep" || e.Name() == ".keep"; isPlaceholder && !e.IsDir() {
			return nil // programs such as initdb require an empty directory
		}
		to := tmp + strings.TrimPrefix(from, src)
		if err := copyEntry(root, to, from, e); err != nil {
			return err
		}
		err = root.Lchown(to, uid, gid)
		if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
			return nil // a file server may not let root change owners
		}
		return err
	})
	if err == nil {
		err = durable.SyncTree(root, tmp)
	}
	if err != nil {
		return fmt.Errorf("seed %s: %w", dst, err)
	}
	return errors.Join(root.Rename(tmp, name), durable.SyncIn(root, "."))
}

// copyEntry copies one directory (without its entries), symbolic link or file. Files are streamed.
func copyEntry(root *os.Root, to, from string, e fs.DirEntry) error {
	switch e.Type() {
	case fs.ModeDir:
		return mkdirReadable(root, to)
	case fs.ModeSymlink:
		target, err := os.Readlink(from)
		if err != nil {
			return err
		}
		return root.Symlink(target, to)
	}
	info, err := e.Info()
	if err != nil {
		return err
	}
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	mode := 0o644 | info.Mode().Perm()
	out, err := root.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_ = out.Chmod(mode) // undo the umask, if the file system has modes
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// mkdirReadable creates a directory and its missing parents with mode 0755, regardless of the umask.
func mkdirReadable(root *os.Root, dir string) error {
	if _, err := root.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == "." {
		return err
	}
	if err := mkdirReadable(root, filepath.Dir(dir)); err != nil {
		return err
	}
	if err := root.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	_ = root.Chmod(dir, 0o755) // some file systems have no modes
	return nil
}
