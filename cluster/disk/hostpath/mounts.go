package hostpath

import (
	"context"
	"os"

	"golang.org/x/sys/unix"
)

// WatchMounts calls changed after each change of the mount table, until ctx ends. It returns early if it cannot watch.
func WatchMounts(ctx context.Context, changed func()) {
	table, err := unix.Open("/proc/self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(table)
	ended, end, err := os.Pipe()
	if err != nil {
		return
	}
	defer ended.Close()
	defer end.Close()
	defer context.AfterFunc(ctx, func() { _ = end.Close() })()
	// The kernel reports a change as an exceptional condition, for which Go's poller does not wait.
	files := []unix.PollFd{{Fd: int32(table), Events: unix.POLLPRI}, {Fd: int32(ended.Fd()), Events: unix.POLLIN}}
	for ctx.Err() == nil {
		if _, err := unix.Poll(files, -1); err == nil && files[0].Revents != 0 {
			changed()
		}
	}
}
