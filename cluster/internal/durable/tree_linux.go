package durable

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// maxSingleSyncs is the number of files above which one flush of the file system replaces a flush of each.
const maxSingleSyncs = 64

// SyncFileSystem flushes the whole file system that holds a path.
func SyncFileSystem(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(syncfs(f), f.Close())
}

func syncfs(f *os.File) error { return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd()))) }

// SyncIn is [Sync] for a name below a root.
func SyncIn(root *os.Root, name string) error { return flushIn(root, name, (*os.File).Sync) }

func flushIn(root *os.Root, name string, flush func(*os.File) error) error {
	f, err := root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err == nil {
		err = errors.Join(flush(f), f.Close())
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil // a file server may deny root access, or be unable to flush a directory
	}
	return err
}

// SyncTree flushes a file, or a directory with all that it contains.
func SyncTree(root *os.Root, name string) error {
	var names []string
	err := fs.WalkDir(root.FS(), name, func(path string, e fs.DirEntry, err error) error {
		if err == nil && (e.IsDir() || e.Type().IsRegular()) {
			names = append(names, path)
		}
		if len(names) > maxSingleSyncs {
			return fs.SkipAll
		}
		return err
	})
	if err != nil {
		return flushIn(root, ".", syncfs)
	}
	return SyncAll(root, names)
}

// SyncAll flushes files and directories below a root, as far as they exist.
func SyncAll(root *os.Root, names []string) error {
	if len(names) > maxSingleSyncs {
		return flushIn(root, ".", syncfs)
	}
	for _, path := range names {
		if err := SyncIn(root, path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
