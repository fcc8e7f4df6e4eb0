package treepatch

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// CheckClosed returns an error if another process has open or has mapped one of some files of the live tree.
func (p *Patch) CheckClosed(paths []string) error {
	files := map[inode]bool{}
	numbers := map[string]bool{}
	for _, name := range paths {
		if e, err := lookUp(p.Live, name, true); err == nil && e.kind() != 0 && !e.isDir() {
			files[e.inode()] = true
			numbers[strconv.FormatUint(e.Ino, 10)] = true
		}
	}
	if len(files) == 0 {
		return nil
	}
	processes, err := os.ReadDir("/proc")
	if err != nil {
		return err
	}
	for _, process := range processes {
		if pid, err := strconv.Atoi(process.Name()); err != nil || pid == os.Getpid() {
			continue
		}
		dir := "/proc/" + process.Name()
		for _, link := range slices.Concat(descriptorsOf(dir), mappingsOf(dir, numbers)) {
			if files[inodeAt(link)] {
				command, _ := os.ReadFile(dir + "/comm") // it may have exited
				return fmt.Errorf("a file has changed, and process %s (%q) has it open", process.Name(), bytes.TrimSpace(command))
			}
		}
	}
	return nil
}

// descriptorsOf returns links to the open files of a process. It has none once it has exited.
func descriptorsOf(process string) (links []string) {
	entries, _ := os.ReadDir(process + "/fd")
	for _, e := range entries {
		links = append(links, process+"/fd/"+e.Name())
	}
	return links
}

// mappingsOf returns links to the mapped files of a process that have one of some inode numbers. The device in the table
// is not that of stat on btrfs.
func mappingsOf(process string, numbers map[string]bool) (links []string) {
	const rangeField, inodeField = 0, 4
	table, _ := os.ReadFile(process + "/maps")
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); len(fields) > inodeField && numbers[fields[inodeField]] {
			from, to, _ := strings.Cut(fields[rangeField], "-")
			links = append(links, process+"/map_files/"+strings.TrimLeft(from, "0")+"-"+strings.TrimLeft(to, "0"))
		}
	}
	return links
}

// inodeAt does not ask a file server, which may hang.
func inodeAt(link string) inode {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st) != nil {
		return inode{}
	}
	return inode{unix.Mkdev(st.Dev_major, st.Dev_minor), st.Ino}
}
