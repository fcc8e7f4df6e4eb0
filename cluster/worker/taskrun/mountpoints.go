package taskrun

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// mountPoint is a path that must exist inside a mount, relative to that mount.
type mountPoint struct {
	path  string
	isDir bool
}

// createMountPoints prepares read-only relative mounts for the mounts nested in them and for the working
// directory, which runc cannot create there. It updates the sources in mounts, which is sorted by target.
func (j *Job) createMountPoints(c *manifest.Container, workingDir string, mounts []runtime.HostMount) error {
	for _, m := range c.AllMounts() {
		isShared := m.Kind == manifest.MountContent && !m.Seed && !m.Checkout
		isReadOnlyData := m.ReadOnly && (m.Kind == manifest.MountData || m.Seed || m.Checkout)
		if !isShared && !isReadOnlyData {
			continue
		}
		parent := &mounts[slices.IndexFunc(mounts, func(h runtime.HostMount) bool { return h.Target == m.Target })]
		missing, err := missingMountPoints(parent, mounts, workingDir)
		if err != nil {
			return err
		}
		if len(missing) == 0 {
			continue
		}
		if isShared && !c.Reloads(m) { // other tasks mount the same tree and must not see the additions
			parent.Source, err = copyTree(parent.Source, j.privateCopy(c, m))
		}
		if err == nil {
			err = addMountPoints(parent.Source, missing)
		}
		if err != nil {
			return fmt.Errorf("mount %s: create nested mount points: %w", m.Target, err)
		}
	}
	return nil
}

// missingMountPoints lists the mount points directly inside parent that its source lacks.
func missingMountPoints(parent *runtime.HostMount, mounts []runtime.HostMount, workingDir string) ([]mountPoint, error) {
	var missing []mountPoint
	var covered []string
	for _, m := range slices.Concat(mounts, []runtime.HostMount{{Target: filepath.Join("/", workingDir)}}) {
		rel, isInside := strings.CutPrefix(m.Target, parent.Target+"/")
		if !isInside || slices.ContainsFunc(covered, func(dir string) bool { return strings.HasPrefix(rel+"/", dir) }) {
			continue
		}
		covered = append(covered, rel+"/")
		point := mountPoint{path: rel, isDir: true}
		if m.Type == "bind" && m.From == nil {
			info, err := os.Stat(m.Source)
			if err != nil {
				return nil, fmt.Errorf("mount %s: %w", m.Target, err)
			}
			point.isDir = info.IsDir()
		}
		switch info, err := os.Stat(filepath.Join(parent.Source, rel)); {
		case errors.Is(err, fs.ErrNotExist):
			missing = append(missing, point)
		case errors.Is(err, syscall.ENOTDIR), err == nil && info.IsDir() != point.isDir:
			return nil, fmt.Errorf("mount %s: conflicts with the content of %s: a file and a directory "+
				"cannot be mounted over each other; change the target or rename the file", m.Target, parent.Target)
		}
	}
	return missing, nil
}

// copyTree recreates a laid-out directory at dst, and returns dst with symbolic links resolved.
func copyTree(src, dst string) (string, error) {
	if err := os.RemoveAll(dst); err != nil {
		return "", err
	}
	if err := os.MkdirAll(dst, 0o700); err != nil {
		return "", err
	}
	if err := os.Chmod(dst, 0o755); err != nil {
		return "", err
	}
	root, err := os.OpenRoot(dst)
	if err != nil {
		return "", err
	}
	defer root.Close()
	err = filepath.WalkDir(src, func(from string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return copyStamped(root, "."+strings.TrimPrefix(from, src), from, e)
	})
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(dst)
}

// copyStamped is copyEntry for a laid-out file. The copy keeps the nanoseconds of the modification time, which package
// blob derives from the content.
func copyStamped(root *os.Root, to, from string, e fs.DirEntry) error {
	if err := copyEntry(root, to, from, e); err != nil || !e.Type().IsRegular() {
		return err
	}
	info, err := e.Info()
	if err != nil {
		return err
	}
	return root.Chtimes(to, time.Time{}, time.Unix(time.Now().Unix(), int64(info.ModTime().Nanosecond())))
}

// isCopyOf reports whether copyStamped made one file from the content of the other.
func isCopyOf(original, copied fs.FileInfo) bool {
	if original == nil || copied == nil || !original.Mode().IsRegular() {
		return false
	}
	stamp := original.ModTime().Nanosecond()
	hasStamp := stamp != 0 && stamp == copied.ModTime().Nanosecond()
	return hasStamp && original.Size() == copied.Size() && original.Mode() == copied.Mode()
}

func addMountPoints(dir string, points []mountPoint) error {
	root, err := openRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, p := range points {
		if err := p.create(root); err != nil {
			return err
		}
	}
	return nil
}

func (p mountPoint) create(root *os.Root) error {
	if p.isDir {
		return mkdirReadable(root, p.path)
	}
	if err := mkdirReadable(root, filepath.Dir(p.path)); err != nil {
		return err
	}
	f, err := root.OpenFile(p.path, os.O_RDONLY|os.O_CREATE|syscall.O_NONBLOCK, 0o644)
	if err != nil {
		return err
	}
	return f.Close()
}
