package taskrun

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file prepares scratch volumes, and gives containers that are not root access to volumes.

// scratchDir returns the directory of a scratch volume, and creates it. Like the task's copies of repository files,
// and its shared memory, it is removed with the task.
func (j *Job) scratchDir(m manifest.Mount) (string, error) {
	name := "scratch." + manifest.Hash(m.Source)[:16]
	if m.Size > 0 {
		dir := shmDir(j.cfg.RunDir, j.Task.ID, name)
		return dir, mountTmpfs(dir, m.Size, unix.MS_NOSUID|unix.MS_NODEV)
	}
	if err := os.MkdirAll(j.contentDir(), 0o700); err != nil {
		return "", err
	}
	dir := filepath.Join(j.contentDir(), "."+name)
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	return dir, nil
}

// openVolume applies a mount's mode and the task's FSGroup to the directory of a volume, and resolves the subpath.
func (j *Job) openVolume(dir string, m manifest.Mount) (string, error) {
	if m.Mode == 0 && j.Task.Spec.FSGroup == nil {
		if m.Subpath == "" {
			return dir, nil
		}
		return resolveSubpath(dir, m, true)
	}
	top, err := ResolveLinks(dir)
	if err != nil {
		return "", err
	}
	dir = top
	err = j.grantAccess(top, m)
	if err == nil && m.Subpath != "" {
		if dir, err = resolveSubpath(top, m, true); err != nil {
			return "", err
		}
		if info, _ := os.Stat(dir); info != nil && info.IsDir() {
			err = j.grantAccess(dir, m)
		}
	}
	if err != nil {
		return "", fmt.Errorf("set the permissions of the volume: %w", err)
	}
	return dir, nil
}

// grantAccess gives a directory that is as gitopsd created it the mount's mode. It then gives the whole tree to the
// FSGroup, unless the directory has that group already, like Kubernetes' policy OnRootMismatch.
func (j *Job) grantAccess(dir string, m manifest.Mount) error {
	root, err := openRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	info, err := root.Stat(".")
	if err != nil {
		return err
	}
	owner, _ := info.Sys().(*syscall.Stat_t)
	if m.Mode != 0 && owner.Uid == 0 && info.Mode().Perm()&0o022 == 0 && isEmptyDir(root) {
		if err := root.Chmod(".", fs.FileMode(m.Mode).Perm()); err != nil {
			return err
		}
	}
	group := j.Task.Spec.FSGroup
	if group == nil || m.ReadOnly {
		return nil
	}
	if owner.Gid == *group {
		if owner.Uid == 0 { // a new subpath inherits only the group
			return giveToGroup(root, ".", int(*group))
		}
		return nil
	}
	err = fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		if err == nil && name != "." {
			err = giveToGroup(root, name, int(*group))
		}
		if errors.Is(err, fs.ErrNotExist) { // another task removed it
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	return giveToGroup(root, ".", int(*group)) // last, so that an interrupted walk is repeated
}

func isEmptyDir(root *os.Root) bool {
	dir, err := root.Open(".")
	if err != nil {
		return false
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(1)
	return len(names) == 0
}

func giveToGroup(root *os.Root, name string, group int) error {
	info, err := root.Lstat(name)
	if err != nil {
		return err
	}
	if err := root.Lchown(name, -1, group); err != nil || info.Mode()&fs.ModeSymlink != 0 {
		return err
	}
	if info.IsDir() {
		return root.Chmod(name, info.Mode()|0o770|fs.ModeSetgid)
	}
	return root.Chmod(name, info.Mode().Perm()|0o660)
}
