// Package filecopy copies and compares the content and the metadata of single files.
package filecopy

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Metadata is what a copy of a file keeps besides its content.
type Metadata struct {
	Mode, UID, GID uint32
	Size           int64 // of a regular file
	Device         uint64
	Modified       unix.Timespec
	Target         string // of a symbolic link
	Xattrs         map[string]string
}

// Kind returns the file type, such as S_IFDIR.
func (m Metadata) Kind() uint32 { return m.Mode & unix.S_IFMT }

// ReadMetadata completes the result of lstat for a path.
func ReadMetadata(path string, st *unix.Stat_t) (m Metadata, err error) {
	m = Metadata{Mode: st.Mode, UID: st.Uid, GID: st.Gid, Modified: st.Mtim}
	switch m.Kind() {
	case unix.S_IFREG:
		m.Size = st.Size
	case unix.S_IFBLK, unix.S_IFCHR:
		m.Device = st.Rdev
	case unix.S_IFLNK:
		if m.Target, err = os.Readlink(path); err != nil {
			return m, err
		}
	}
	m.Xattrs, err = readXattrs(path)
	return m, err
}

// maxXattr is the kernel's limit for a value and for the list of names.
const maxXattr = 64 << 10

// isPortable reports whether an extended attribute belongs to the data. The others belong to the host, its file system
// or a file server, and other file systems refuse them.
func isPortable(xattr string) bool {
	return xattr != "security.selinux" && !strings.HasPrefix(xattr, "system.nfs4_") && !strings.HasPrefix(xattr, "btrfs.")
}

// readXattrs returns the portable attributes, or nil if there are none.
func readXattrs(path string) (map[string]string, error) {
	if n, err := unix.Llistxattr(path, nil); (err == nil && n == 0) || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	buf := make([]byte, maxXattr)
	n, err := unix.Llistxattr(path, buf)
	if err != nil {
		return nil, fmt.Errorf("list extended attributes: %w", err)
	}
	var attrs map[string]string
	for name := range strings.SplitSeq(string(buf[:n]), "\x00") {
		if name == "" || !isPortable(name) {
			continue
		}
		if n, err = unix.Lgetxattr(path, name, buf); err != nil {
			return nil, fmt.Errorf("read extended attribute %s: %w", name, err)
		}
		if attrs == nil {
			attrs = map[string]string{}
		}
		attrs[name] = string(buf[:n])
	}
	return attrs, nil
}

// WriteMetadata changes the owner first, because that clears set-ID bits and capabilities.
func WriteMetadata(path string, m Metadata) error {
	if err := os.Lchown(path, int(m.UID), int(m.GID)); err != nil {
		return err
	}
	old, err := readXattrs(path)
	for name := range old {
		if _, keep := m.Xattrs[name]; !keep {
			removeErr := unix.Lremovexattr(path, name)
			err = errors.Join(err, removeErr)
		}
	}
	for name, value := range m.Xattrs {
		setErr := unix.Lsetxattr(path, name, []byte(value), 0)
		err = errors.Join(err, setErr)
	}
	if err != nil {
		return fmt.Errorf("set extended attributes: %w", err)
	}
	if m.Kind() != unix.S_IFLNK {
		if err := unix.Chmod(path, m.Mode&^unix.S_IFMT); err != nil {
			return fmt.Errorf("set mode: %w", err)
		}
	}
	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, m.Modified}
	return os.NewSyscallError("utimensat", unix.UtimesNanoAt(unix.AT_FDCWD, path, times, unix.AT_SYMLINK_NOFOLLOW))
}
