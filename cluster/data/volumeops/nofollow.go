package volumeops

import (
	"fmt"
	"runtime"

	"golang.org/x/sys/unix"
)

// withoutSymlinks calls f in a mount namespace in which the kernel follows no symbolic link below dirs.
// Processes that f starts inherit it. restic reads by path, so a container could otherwise replace a
// directory with a link to the host's files during a backup.
func withoutSymlinks(dirs []string, f func() error) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread and its namespace end with this goroutine
		if unix.Gettid() == unix.Getpid() {
			// The main thread cannot end. Occupying it forces the use of another.
			defer runtime.UnlockOSThread()
			result <- withoutSymlinks(dirs, f)
			return
		}
		if err := disableSymlinks(dirs); err != nil {
			result <- fmt.Errorf("mount the volumes with nosymfollow: %w", err)
			return
		}
		result <- f()
	}()
	return <-result
}

func disableSymlinks(dirs []string) error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return err
	}
	for _, dir := range dirs {
		if err := bindWithoutSymlinks(dir, dir, unix.MS_REC); err != nil {
			return err
		}
	}
	return nil
}

func bindWithoutSymlinks(source, target string, bindFlags uintptr) error {
	if err := unix.Mount(source, target, "", unix.MS_BIND|bindFlags, ""); err != nil {
		return err
	}
	const flags = unix.MS_REMOUNT | unix.MS_BIND | unix.MS_NOSYMFOLLOW | unix.MS_NODEV | unix.MS_NOSUID
	return unix.Mount("", target, "", flags, "")
}
