package tarcopy

import (
	"archive/tar"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

// maxDirectoryBytes bounds the memory for the directories of one archive.
const maxDirectoryBytes = 64 << 20

type unpacker struct {
	root       *os.Root
	keepOwners bool
	dirs       map[string]string // name in the archive to name in root
	created    []attributes      // of new directories, applied last
	memory     int
}

type attributes struct {
	name     string
	uid, gid int
	mode     fs.FileMode
	modified time.Time
}

// Unpack extracts an archive of [Pack]: into the destination if that is a directory, and otherwise
// under its name. Each file is replaced atomically. Set-ID bits are dropped. If source is not empty,
// the archive must be of that path.
func Unpack(r io.Reader, source string, to Place, keepOwners bool) error {
	in := tar.NewReader(r)
	header, err := in.Next()
	if err != nil {
		return err
	}
	isExpected := source == "" || header.Name == topName(source)
	if !isExpected || !filepath.IsLocal(header.Name) || filepath.Base(header.Name) != header.Name {
		return outsideError(header)
	}
	root, target, err := to.openDestination(header)
	if err != nil {
		return pathError(to.Path, err)
	}
	defer root.Close()
	u := unpacker{root: root, keepOwners: keepOwners, dirs: map[string]string{}}
	for {
		if err := u.extract(target, header, in); err != nil {
			return pathError(target, err)
		}
		if header, err = in.Next(); errors.Is(err, io.EOF) {
			return u.finish(r)
		} else if err != nil {
			return err
		}
		parent, isKnown := u.dirs[path.Dir(header.Name)]
		base := path.Base(header.Name)
		if !isKnown || !filepath.IsLocal(base) || filepath.Base(base) != base {
			return outsideError(header)
		}
		target = path.Join(parent, base)
	}
}

func outsideError(h *tar.Header) error {
	return fmt.Errorf("archive entry %.100q is outside the copied directory", h.Name)
}

// openDestination returns where the first entry of an archive goes.
func (p Place) openDestination(first *tar.Header) (*os.Root, string, error) {
	given := filepath.ToSlash(p.Path)
	if root, dir, err := p.open(given); err == nil {
		if info, err := root.Stat(dir); err == nil && info.IsDir() {
			return root, path.Join(dir, first.Name), nil
		}
		root.Close()
	}
	if strings.HasSuffix(given, "/") && first.Typeflag != tar.TypeDir {
		return nil, "", errors.New("no such directory")
	}
	if p.Root == "" && first.Typeflag == tar.TypeReg {
		if info, err := os.Lstat(p.Path); err == nil && info.Mode().Type() == fs.ModeSymlink { // such as /dev/stdout
			return nil, "", errors.New("the destination is a symbolic link; name a regular file or a directory")
		}
	}
	parent, base := path.Split(strings.TrimRight(given, "/"))
	root, dir, err := p.open(parent)
	return root, path.Join(dir, base), err
}

func (u *unpacker) extract(target string, h *tar.Header, content io.Reader) error {
	attrs := attributes{target, h.Uid, h.Gid, fs.FileMode(h.Mode).Perm(), h.ModTime}
	existing, err := u.root.Lstat(target)
	exists, isDir := err == nil, h.Typeflag == tar.TypeDir
	switch {
	case exists && isSpecial(existing):
		return errors.New("a device, socket or pipe cannot be replaced; choose another destination")
	case exists && existing.IsDir() != isDir:
		return errors.New("a file and a directory cannot replace each other; choose another destination")
	case !isDir:
		return u.replace(attrs, h, content)
	}
	const overhead = 128
	if u.memory += len(h.Name) + len(target) + overhead; u.memory > maxDirectoryBytes {
		return errors.New("too many directories; copy them in parts")
	}
	u.dirs[h.Name] = target
	if exists {
		return nil
	}
	u.created = append(u.created, attrs)
	return u.root.Mkdir(target, attrs.mode|0o700)
}

// replace writes a file or link under a temporary name, so that an existing device or link is never
// opened and a failed copy keeps the old file.
func (u *unpacker) replace(attrs attributes, h *tar.Header, content io.Reader) (err error) {
	target := attrs.name
	attrs.name = path.Join(path.Dir(target), ".gitops-"+rand.Text())
	switch h.Typeflag {
	case tar.TypeSymlink:
		if err = u.root.Symlink(h.Linkname, attrs.name); err == nil && u.keepOwners {
			err = u.root.Lchown(attrs.name, attrs.uid, attrs.gid)
		}
	case tar.TypeReg:
		err = u.writeFile(attrs, content)
	default:
		return errSpecial
	}
	if err == nil {
		err = u.root.Rename(attrs.name, target)
	}
	if err != nil {
		_ = u.root.Remove(attrs.name) // it may not exist
	}
	return err
}

func (u *unpacker) writeFile(attrs attributes, content io.Reader) error {
	f, err := u.root.OpenFile(attrs.name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.Copy(f, content); err == nil {
		err = u.apply(f, attrs)
	}
	return cmp.Or(err, f.Close())
}

// apply sets owner and mode through the descriptor, because the name may have been swapped.
func (u *unpacker) apply(f *os.File, attrs attributes) error {
	if u.keepOwners {
		if err := f.Chown(attrs.uid, attrs.gid); err != nil {
			return err
		}
	}
	if err := f.Chmod(attrs.mode); err != nil && runtime.GOOS != "windows" {
		return err
	}
	return u.root.Chtimes(attrs.name, attrs.modified, attrs.modified)
}

// finish sets the attributes of new directories and waits for the sender's result.
func (u *unpacker) finish(rest io.Reader) error {
	for _, attrs := range slices.Backward(u.created) {
		f, err := openOrdinary(u.root, attrs.name)
		if err == nil {
			err = cmp.Or(u.apply(f, attrs), f.Close())
		}
		if err != nil {
			return pathError(attrs.name, err)
		}
	}
	_, err := io.Copy(io.Discard, rest)
	return err
}
