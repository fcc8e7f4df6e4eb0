package taskrun

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// loadedMark is the file that holds the digest which a container has loaded from a mount.
func (j *Job) loadedMark(c *manifest.Container, m manifest.Mount) string {
	return filepath.Join(j.contentDir(), c.Name, manifest.Hash(m.Target))
}

// reloadableCopy gives a new container its own copy of a mount, which reloads update.
func (j *Job) reloadableCopy(ctx context.Context, c *manifest.Container, m manifest.Mount) (string, error) {
	src, err := j.fetchContent(ctx, m)
	if err != nil {
		return "", err
	}
	dst := j.privateCopy(c, m)
	if m.Dir {
		dst, err = copyTree(src, dst)
	} else if err = writeOwned(dst, strings.NewReader(""), m.UID, m.GID, cmp.Or(m.Mode, 0o644)); err == nil {
		err = overwriteFile(src, dst)
	}
	if err != nil {
		return "", err
	}
	return dst, renameio.WriteFile(j.loadedMark(c, m), []byte(m.Digest), 0o600)
}

// reload updates the changed mounts of a container and then signals it once, if one of them needs that.
func (j *Job) reload(ctx context.Context, c *manifest.Container, now runtime.Container) error {
	var changed []manifest.Mount
	for _, m := range c.Mounts {
		if loaded, _ := os.ReadFile(j.loadedMark(c, m)); !c.Reloads(m) || string(loaded) == m.Digest {
			continue
		}
		if err := j.updateMount(ctx, c, m); err != nil {
			return err
		}
		changed = append(changed, m)
	}
	needsSignal := slices.ContainsFunc(changed, func(m manifest.Mount) bool { return !m.InPlace })
	if needsSignal && now.Phase != runtime.Created {
		if err := j.signalReload(ctx, c, now); err != nil {
			return err
		}
		j.log.Info("reloaded mounted files", "task", j.Task.ID, "container", c.Name, "signal", c.ReloadSignal)
	}
	var errs []error
	for _, m := range changed {
		errs = append(errs, renameio.WriteFile(j.loadedMark(c, m), []byte(m.Digest), 0o600))
	}
	return errors.Join(errs...)
}

// signalReload sends the reload signal if the new files pass their test.
func (j *Job) signalReload(ctx context.Context, c *manifest.Container, now runtime.Container) error {
	signaler, ok := j.cfg.Runtime.(runtime.Signaler)
	if !ok {
		return errors.ErrUnsupported
	}
	if err := j.checkReload(ctx, c, now); err != nil {
		return err
	}
	return signaler.Signal(ctx, now.ID, c.ReloadSignal)
}

func (j *Job) updateMount(ctx context.Context, c *manifest.Container, m manifest.Mount) error {
	src, err := j.fetchContent(ctx, m)
	if err != nil {
		return err
	}
	if err := os.RemoveAll(j.loadedMark(c, m)); err != nil { // an interrupted update matches no digest
		return err
	}
	if !m.Dir {
		return overwriteFile(src, j.privateCopy(c, m))
	}
	targets := VolumePaths(j.Images[c.Name])
	for _, other := range c.AllMounts() {
		targets = append(targets, other.Target)
	}
	for _, secret := range c.Secrets {
		targets = append(targets, secret.Target)
	}
	targets = append(targets, filepath.Join("/", cmp.Or(c.WorkingDir, j.Images[c.Name].Config.WorkingDir)))
	var pinned []string
	for _, target := range targets {
		if rel, isNested := strings.CutPrefix(target, m.Target+"/"); isNested {
			pinned = append(pinned, rel)
		}
	}
	return syncTree(src, j.privateCopy(c, m), pinned)
}

// overwriteFile keeps the inode of dst, because that is what a container has mounted.
func overwriteFile(src, dst string) error {
	in, err := os.Open(src)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	return overwrite(dst, in, info.Size())
}

func overwrite(dst string, content io.Reader, size int64) error {
	out, err := os.OpenFile(dst, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(filecopy.Overwrite(out, content, size), out.Close())
}

// syncTree makes dst equal to src, replacing each file atomically. The pinned paths are mount
// points, which would be detached if they were replaced or removed.
func syncTree(src, dst string, pinned []string) error {
	root, err := os.OpenRoot(dst)
	if err != nil {
		return err
	}
	defer root.Close()
	isPinned := func(name string) bool {
		return slices.ContainsFunc(pinned, func(p string) bool { return strings.HasPrefix(p+"/", name+"/") })
	}
	err = fs.WalkDir(root.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || isPinned(name) {
			return err
		}
		if info, err := os.Lstat(filepath.Join(src, name)); err == nil && info.IsDir() == e.IsDir() {
			return nil
		}
		if err := root.RemoveAll(name); err != nil || !e.IsDir() {
			return err
		}
		return fs.SkipDir
	})
	if err != nil {
		return err
	}
	const incoming = ".gitopsd-incoming"
	return fs.WalkDir(os.DirFS(src), ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil || isPinned(name):
			return err
		case e.IsDir():
			return mkdirReadable(root, name)
		}
		from := filepath.Join(src, name)
		next, _ := os.Lstat(from)
		current, _ := root.Lstat(name)
		if isCopyOf(next, current) {
			return nil
		}
		if err := copyStamped(root, incoming, from, e); err != nil {
			return err
		}
		return root.Rename(incoming, name)
	})
}
