package runtime

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// OpenReal opens a path that must have no symbolic link. If it has one, a container created it after the path was
// validated.
func OpenReal(path string) (*os.File, error) {
	how := unix.OpenHow{Flags: unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &how) // O_PATH would not trigger an automount
	// A file server may deny root what it allows its users.
	if errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.EACCES) {
		how.Flags = unix.O_PATH | unix.O_CLOEXEC
		fd, err = unix.Openat2(unix.AT_FDCWD, path, &how)
	}
	if errors.Is(err, unix.ELOOP) {
		return nil, fmt.Errorf("%s: path was replaced by a symbolic link after validation", path)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}
