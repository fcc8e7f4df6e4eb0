package taskrun

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

func (h *Host) secretsDir() string { return filepath.Join(h.cfg.RunDir, "secrets") }

func (j *Job) secretDir() string { return filepath.Join(j.secretsDir(), FileName(j.Task.ID)) }

// TaskDir returns the directory with the files of the running task.
func (j *Job) TaskDir() string { return filepath.Join(j.cfg.RunDir, "tasks", FileName(j.Task.ID)) }

func writeOwned(path string, data io.Reader, uid, gid string, mode uint32) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o400)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, data)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	id := func(s string) (int, error) {
		if s == "" {
			return 0, nil
		}
		return strconv.Atoi(s)
	}
	u, err := id(uid)
	if err != nil {
		return fmt.Errorf("uid %q is not a number", uid)
	}
	g, err := id(gid)
	if err != nil {
		return fmt.Errorf("gid %q is not a number", gid)
	}
	if mode == 0 {
		mode = 0o444
	}
	if err := os.Chown(path, u, g); err != nil {
		return err
	}
	return os.Chmod(path, os.FileMode(mode&0o777))
}

// LogDir returns the directory with the log files of a container.
func (h *Host) LogDir(task, container string) string {
	return filepath.Join(h.cfg.LogDir, filepath.FromSlash(task), container)
}

// PrepareDirs creates the node's directories. Secrets get their own tmpfs, so that no value reaches a disk even if
// RunDir is on one.
//
// Only root may enter the directories of containers. Another user of the host could otherwise run a program that a
// container made setuid, or read a container's files. Processes in containers use only their mounts.
func (h *Host) PrepareDirs() error {
	err := os.MkdirAll(h.cfg.RunDir, 0o711) // users must reach the API's socket in it
	for _, dir := range []string{h.cfg.DataRoot, h.cfg.LogDir, h.secretsDir(), filepath.Join(h.cfg.RunDir, "tasks")} {
		if err == nil {
			err = os.MkdirAll(dir, 0o700)
		}
		if err == nil {
			err = os.Chmod(dir, 0o700) // it may have existed
		}
	}
	if err != nil {
		return fmt.Errorf("prepare the node's directories: %w", err)
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(h.secretsDir(), &fs); err == nil && fs.Type == unix.TMPFS_MAGIC {
		return nil
	}
	if err := unix.Mount("gitops-secrets", h.secretsDir(), "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC,
		"mode=0700,size=64m"); err != nil {
		return fmt.Errorf("mount a tmpfs for secrets: %w", err)
	}
	return nil
}
