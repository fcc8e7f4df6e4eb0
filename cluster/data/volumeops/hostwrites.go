package volumeops

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file notices the files that programs of the host write to a watched task's data. The kernel names each file by the
// path that its writer has used, so a container's writes have other names than the host's.

// watchFlags lift the limit of the queue, because the lost event could be the one that matters.
const watchFlags = unix.FAN_CLASS_NOTIF | unix.FAN_CLOEXEC | unix.FAN_NONBLOCK | unix.FAN_UNLIMITED_QUEUE

// watchHostWrites calls found for each file in some directories that another process closes after writing, until the
// result is closed. All must have one [scopeOfMark], because the mark of a file system also covers its other directories.
func watchHostWrites(dirs []string, scope uint, found func(path string)) (*os.File, error) {
	fd, err := unix.FanotifyInit(watchFlags, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_LARGEFILE)
	if err != nil {
		return nil, fmt.Errorf("fanotify: %w", err)
	}
	events := os.NewFile(uintptr(fd), "fanotify")
	for _, dir := range dirs {
		err := unix.FanotifyMark(fd, unix.FAN_MARK_ADD|scope, unix.FAN_CLOSE_WRITE, unix.AT_FDCWD, dir)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("fanotify: %w", err), events.Close())
		}
	}
	go readHostWrites(events, dirs, found)
	return events, nil
}

// scopeOfMark returns the whole file system, because a service of systemd has its own mounts. If a container knows the
// directory by the host's name, only the host's own mount tells their writes apart.
func scopeOfMark(dir string, mounts []manifest.Mount) uint {
	hasSameName := func(m manifest.Mount) bool {
		return manifest.IsWithin(dir, m.Target) || manifest.IsWithin(m.Target, dir)
	}
	if slices.ContainsFunc(mounts, hasSameName) {
		return unix.FAN_MARK_MOUNT
	}
	return unix.FAN_MARK_FILESYSTEM
}

func readHostWrites(events *os.File, dirs []string, found func(path string)) {
	batch := make([]unix.FanotifyEventMetadata, 128) // each event comes with a descriptor
	size := binary.Size(batch[0])
	buffer := make([]byte, len(batch)*size)
	for {
		n, err := events.Read(buffer)
		if errors.Is(err, os.ErrClosed) {
			return
		}
		// Any other error is that of an event whose file cannot be opened, and has consumed it.
		read := batch[:n/size]
		_, _ = binary.Decode(buffer[:n], binary.NativeEndian, read) // the sizes agree
		for _, event := range read {
			if path := hostPathOf(int(event.Fd), dirs); path != "" && int(event.Pid) != os.Getpid() {
				found(path)
			}
			_ = unix.Close(int(event.Fd))
		}
	}
}

// hostPathOf returns the name of an open file if that is in one of the directories, and means the same file to the host.
func hostPathOf(fd int, dirs []string) string {
	var open, named unix.Stat_t
	path, err := os.Readlink(fmt.Sprint("/proc/self/fd/", fd))
	if err != nil || !volumes.IsWithinAny(path, dirs) || unix.Fstat(fd, &open) != nil || unix.Lstat(path, &named) != nil {
		return ""
	}
	if open.Dev != named.Dev || open.Ino != named.Ino {
		return ""
	}
	return path
}
