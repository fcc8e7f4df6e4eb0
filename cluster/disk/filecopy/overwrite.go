package filecopy

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// Overwrite replaces the content of a file that was just opened. It keeps the inode, which a container may have mounted.
// It first reserves size bytes, where the file system can, so that a full disk leaves the old content.
func Overwrite(out *os.File, content io.Reader, size int64) error {
	err := unix.Fallocate(int(out.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, size)
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return &os.PathError{Op: "write", Path: out.Name(), Err: err}
	}
	written, err := io.Copy(out, content)
	if err != nil {
		return err
	}
	return out.Truncate(written)
}
