// Package openfiles finds the files that other processes have open or mapped.
package openfiles

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Inode identifies a file.
type Inode struct{ Device, Number uint64 }

// Use is one descriptor or mapping of a process.
type Use struct {
	PID                  int
	Inode                Inode
	IsWritable, IsMapped bool
}

// Each calls visit for the uses by all processes other than this one. It resolves only the mappings for whose inode
// number and access isWanted returns true.
func Each(isWanted func(number uint64, isWritable bool) bool, visit func(Use)) error {
	processes, err := os.ReadDir("/proc")
	for _, process := range processes {
		if pid, err := strconv.Atoi(process.Name()); err == nil && pid != os.Getpid() {
			eachDescriptor(pid, visit)
			eachMapping(pid, isWanted, visit)
		}
	}
	return err
}

// eachDescriptor finds none once the process has exited.
func eachDescriptor(pid int, visit func(Use)) {
	dir := "/proc/" + strconv.Itoa(pid) + "/fd/"
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if link, err := e.Info(); err == nil { // its mode is the access of the descriptor
			visit(Use{PID: pid, Inode: inodeAt(dir + e.Name()), IsWritable: link.Mode()&unix.S_IWUSR != 0})
		}
	}
}

// eachMapping resolves the files by their links, because the device in the table is not that of stat on btrfs.
func eachMapping(pid int, isWanted func(uint64, bool) bool, visit func(Use)) {
	const rangeField, accessField, inodeField = 0, 1, 4
	dir := "/proc/" + strconv.Itoa(pid)
	table, _ := os.ReadFile(dir + "/maps")
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line)
		if len(fields) <= inodeField {
			continue
		}
		number, _ := strconv.ParseUint(fields[inodeField], 10, 64)
		isWritable := strings.Contains(fields[accessField], "w") && strings.HasSuffix(fields[accessField], "s")
		if number != 0 && isWanted(number, isWritable) {
			from, to, _ := strings.Cut(fields[rangeField], "-")
			link := dir + "/map_files/" + strings.TrimLeft(from, "0") + "-" + strings.TrimLeft(to, "0")
			visit(Use{PID: pid, Inode: inodeAt(link), IsWritable: isWritable, IsMapped: true})
		}
	}
}

// inodeAt does not ask a file server, which may hang.
func inodeAt(link string) Inode {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st) != nil {
		return Inode{}
	}
	return Inode{unix.Mkdev(st.Dev_major, st.Dev_minor), st.Ino}
}
