package volumeops

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file notices the writes whose names do not reveal their writer: moves, links, deletions, and the writes of
// programs with their own mounts, such as the containers of another engine.

// otherWrites reads events that identify directories by their handles, which are the same in all mounts.
type otherWrites struct {
	dirs        map[unix.Fsid][]string
	taskCgroups string // the prefix of those of this node's tasks
	found       func(path string)
	// commands has the last processes that have executed a file through the host's own mounts. One such as rm is gone
	// before its events are read, and its cgroup with it.
	commands []command //inplace:ok it never leaves this type
}

type command struct {
	pid  int
	seen time.Time
}

// commandMemory is how long a process ID stands for a command. It is too short for the kernel to use the ID again.
const commandMemory = 10 * time.Second

// remoteFileSystems can change without an event on this machine. FUSE includes pools such as mergerfs.
var remoteFileSystems = []uint32{
	unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC, unix.V9FS_MAGIC, unix.FUSE_SUPER_MAGIC,
}

// watchOtherWrites calls found for each such file in some directories, until the result is closed. It also returns why
// it may miss some, by directory: it needs Linux 5.17, and a local file system with handles.
func watchOtherWrites(dirs []string, taskCgroups string, found func(path string)) (events *os.File, unseen map[string]error) {
	unseen = map[string]error{}
	fd, err := unix.FanotifyInit(watchFlags|unix.FAN_REPORT_DFID_NAME, unix.O_RDONLY)
	if err != nil {
		for _, dir := range dirs {
			unseen[dir] = fmt.Errorf("fanotify: %w", err)
		}
		return nil, unseen
	}
	events = os.NewFile(uintptr(fd), "fanotify")
	w := &otherWrites{dirs: map[unix.Fsid][]string{}, taskCgroups: taskCgroups, found: found}
	_ = unix.FanotifyMark(fd, unix.FAN_MARK_ADD|unix.FAN_MARK_MOUNT, unix.FAN_OPEN_EXEC, unix.AT_FDCWD, "/bin/sh") // see commands
	for _, dir := range dirs {
		for _, mask := range []uint64{unix.FAN_CLOSE_WRITE | unix.FAN_CREATE | unix.FAN_DELETE, unix.FAN_RENAME} {
			const flags = unix.FAN_MARK_ADD | unix.FAN_MARK_FILESYSTEM
			if err := unix.FanotifyMark(fd, flags, mask|unix.FAN_ONDIR, unix.AT_FDCWD, dir); err != nil {
				unseen[dir] = fmt.Errorf("fanotify: %w", err)
			}
		}
		var fs unix.Statfs_t
		if unix.Statfs(dir, &fs) != nil || slices.Contains(remoteFileSystems, uint32(fs.Type)) {
			unseen[dir] = errors.New("it is on a network or FUSE file system")
		}
		w.dirs[fs.Fsid] = append(w.dirs[fs.Fsid], dir)
	}
	go w.read(events)
	return events, unseen
}

func (w *otherWrites) read(events *os.File) {
	buffer := make([]byte, 16<<10)
	for {
		n, err := events.Read(buffer)
		if err != nil {
			return
		}
		for rest := buffer[:n]; len(rest) > 0; {
			var event unix.FanotifyEventMetadata
			_, _ = binary.Decode(rest, binary.NativeEndian, &event) // the kernel returns whole events
			switch {
			case int(event.Pid) == os.Getpid():
			case event.Mask&unix.FAN_OPEN_EXEC != 0:
				w.commands = slices.DeleteFunc(w.commands, command.isForgotten)
				w.commands = append(w.commands, command{int(event.Pid), time.Now()})
			case event.Mask == unix.FAN_CREATE|unix.FAN_ONDIR: // it has no data yet, and may be a mount point of the task
			default:
				w.judge(int(event.Pid), rest[event.Metadata_len:event.Event_len])
			}
			rest = rest[event.Event_len:]
		}
	}
}

// entryRecord begins the description of a directory entry. The directory's handle and the name follow.
type entryRecord struct {
	Kind, _    uint8
	Length     uint16
	Fsid       unix.Fsid
	HandleSize uint32
	HandleType int32
}

// judge reports an event unless a task may have caused it. A task cannot rename a file from one of its mounts to another.
func (w *otherWrites) judge(pid int, records []byte) {
	var from, to string
	var dirs []string
	for len(records) > 0 {
		var r entryRecord
		size, _ := binary.Decode(records, binary.NativeEndian, &r)
		body := records[size:r.Length]
		records = records[r.Length:]
		dirs = w.dirs[r.Fsid]
		name, _, _ := bytes.Cut(body[r.HandleSize:], []byte{0})
		path := pathOfEntry(dirs, unix.NewFileHandle(r.HandleType, body[:r.HandleSize]), string(name))
		if r.Kind == unix.FAN_EVENT_INFO_TYPE_OLD_DFID_NAME {
			from = path
		} else {
			to = path
		}
	}
	isMovedIn := from != "" && !volumes.IsWithinAny(from, dirs)
	for _, path := range []string{from, to} {
		if volumes.IsWithinAny(path, dirs) && (isMovedIn || w.isOutsider(pid)) {
			w.found(path)
		}
	}
}

// pathOfEntry returns the host's name for an entry of a directory on the file system of some paths, or "" if that is gone.
func pathOfEntry(onSameDisk []string, dir unix.FileHandle, name string) string {
	if len(onSameDisk) == 0 {
		return ""
	}
	mount, err := unix.Open(onSameDisk[0], unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer unix.Close(mount)
	fd, err := unix.OpenByHandleAt(mount, dir, unix.O_PATH|unix.O_CLOEXEC)
	if err != nil {
		return ""
	}
	defer unix.Close(fd)
	path, err := os.Readlink(fmt.Sprint("/proc/self/fd/", fd))
	if err != nil {
		return ""
	}
	return filepath.Join(strings.TrimSuffix(path, " (deleted)"), name)
}

// isOutsider reports whether a process is known to belong to no task.
func (w *otherWrites) isOutsider(pid int) bool {
	cgroups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err == nil && !isExiting(pid) { // cgroup v1 then shows the root
		return !bytes.Contains(cgroups, []byte(w.taskCgroups))
	}
	return slices.ContainsFunc(w.commands, func(c command) bool { return c.pid == pid && !c.isForgotten() })
}

func (c command) isForgotten() bool { return time.Since(c.seen) > commandMemory }

// isExiting reports whether a process has begun to exit, or is gone.
func isExiting(pid int) bool {
	const flagsField, exitingFlag = 6, 0x4 // after the program's name; PF_EXITING
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= flagsField {
		return true
	}
	flags, _ := strconv.ParseUint(string(fields[flagsField]), 10, 32)
	return flags&exitingFlag != 0
}
