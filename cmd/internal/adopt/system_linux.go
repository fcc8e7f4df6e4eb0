package adopt

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// detach keeps the terminal's Ctrl-C from reaching a command.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }

func lockDir(dir string) (unlock func(), err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(errors.New("another adoption is running on this node; wait for it"), f.Close())
	}
	return func() { f.Close() }, nil
}

func copyTree(ctx context.Context, from, to string) error {
	if err := prepareAside(to); err != nil {
		return err
	}
	return filetree.Copy(ctx, from, to)
}

func writeDurably(name string, data []byte) error {
	if err := renameio.WriteFile(name, data, 0o600); err != nil {
		return err
	}
	return syncParent(name)
}

// moveDurably renames a file or directory. The destination may be an empty directory.
func moveDurably(from, to string) error {
	if err := syscall.Rmdir(to); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("replace %s: %w", to, err)
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return syncParent(to)
}

func syncParent(name string) error {
	dir, err := os.Open(filepath.Dir(name))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// diskUsage estimates the space that a copy of a changing tree needs.
func diskUsage(root string) (total int64) {
	const blockSize = 512
	_ = filepath.WalkDir(root, func(name string, _ fs.DirEntry, _ error) error {
		var stat syscall.Stat_t
		if syscall.Lstat(name, &stat) == nil {
			total += stat.Blocks * blockSize / max(int64(stat.Nlink), 1)
		}
		return nil
	})
	return total
}

// checkSpace fails if the copies would not fit on their file systems.
func checkSpace(copies []transfer) error {
	needed := map[uint64]int64{}
	for _, t := range copies {
		var stat syscall.Stat_t
		var system syscall.Statfs_t
		dir := t.To
		for dir != filepath.Dir(dir) && syscall.Stat(dir, &stat) != nil {
			dir = filepath.Dir(dir)
		}
		if err := syscall.Statfs(dir, &system); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
		needed[stat.Dev] += diskUsage(t.From)
		if free := int64(system.Bavail * uint64(system.Bsize)); needed[stat.Dev] > free {
			return fmt.Errorf("the copies need at least %s, but %s has %s free; free some space and try again",
				plain.Size(needed[stat.Dev]), dir, plain.Size(free))
		}
	}
	return nil
}

// isSameDevice reports false only for two existing paths on different file systems.
func isSameDevice(a, b string) bool {
	var first, second syscall.Stat_t
	return syscall.Stat(a, &first) != nil || syscall.Stat(b, &second) != nil || first.Dev == second.Dev
}

func copyOwner(from fs.FileInfo, to string) error {
	stat, _ := from.Sys().(*syscall.Stat_t)
	return os.Lchown(to, int(stat.Uid), int(stat.Gid))
}
