package tarcopy

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// openOrdinary opens a regular file or directory. It checks the type through an O_PATH descriptor
// first, because the agent is not subject to the container's device rules and capabilities.
func openOrdinary(root *os.Root, name string) (*os.File, error) {
	handle, err := root.OpenFile(name, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	defer handle.Close()
	info, err := handle.Stat()
	if err != nil {
		return nil, err
	}
	var system unix.Statfs_t
	if err := unix.Fstatfs(int(handle.Fd()), &system); err != nil {
		return nil, err
	}
	isKernel := system.Type == unix.PROC_SUPER_MAGIC || system.Type == unix.SYSFS_MAGIC
	if isKernel || (!info.IsDir() && !info.Mode().IsRegular()) {
		return nil, errSpecial
	}
	return os.Open(fmt.Sprintf("/proc/self/fd/%d", handle.Fd()))
}
