package volumeops

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/hostpath"
)

// This file notices the writes whose names do not reveal their writer: files that are moved in, and those of programs with
// their own mounts, such as the containers of another engine.

// otherWrites reads events that identify directories by their handles, which are the same in all mounts.
type otherWrites struct {
	dirs        map[unix.Fsid][]string
	taskCgroups string // the prefix of those of this node's tasks
	found       func(path string)
}

// watchOtherWrites calls found for each such file in some directories, until the result is closed. It needs Linux 5.17, and
// leaves out a file system without handles.
func watchOtherWrites(dirs []string, taskCgroups string, found func(path string)) (*os.File, error) {
	fd, err := unix.FanotifyInit(watchFlags|unix.FAN_REPORT_DFID_NAME, unix.O_RDONLY)
	if err != nil {
		return nil, fmt.Errorf("fanotify: %w", err)
	}
	events := os.NewFile(uintptr(fd), "fanotify")
	w := otherWrites{dirs: map[unix.Fsid][]string{}, taskCgroups: taskCgroups, found: found}
	for _, dir := range dirs {
		const mask = unix.FAN_CLOSE_WRITE | unix.FAN_RENAME | unix.FAN_ONDIR
		var fs unix.Statfs_t
		markErr := unix.FanotifyMark(fd, unix.FAN_MARK_ADD|unix.FAN_MARK_FILESYSTEM, mask, unix.AT_FDCWD, dir)
		err = errors.Join(err, markErr, unix.Statfs(dir, &fs))
		w.dirs[fs.Fsid] = append(w.dirs[fs.Fsid], dir)
	}
	go w.read(events)
	return events, err
}

func (w otherWrites) read(events *os.File) {
	buffer := make([]byte, 16<<10)
	for {
		n, err := events.Read(buffer)
		if err != nil {
			return
		}
		for rest := buffer[:n]; len(rest) > 0; {
			var event unix.FanotifyEventMetadata
			_, _ = binary.Decode(rest, binary.NativeEndian, &event) // the kernel returns whole events
			if int(event.Pid) != os.Getpid() {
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
func (w otherWrites) judge(pid int, records []byte) {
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
	isMovedIn := from != "" && !hostpath.IsWithinAny(from, dirs)
	if hostpath.IsWithinAny(to, dirs) && (isMovedIn || runsOutside(pid, w.taskCgroups)) {
		w.found(to)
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

// runsOutside reports whether a process is known to be in none of the cgroups with some prefix.
func runsOutside(pid int, prefix string) bool {
	cgroups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	return err == nil && !bytes.Contains(cgroups, []byte(prefix)) && !isExiting(pid) // cgroup v1 then shows the root
}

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
