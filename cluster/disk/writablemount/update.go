package writablemount

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
)

// This file changes the files of a copy.

// update applies the difference between the copy's version and another. It can be repeated after an interruption.
func (c *workCopy) update(v Version) error {
	src, next, err := c.readVersion(v)
	if err != nil {
		return err
	}
	if src.Root != nil {
		defer src.Close()
	}
	root, err := c.openFiles()
	if err != nil {
		return err
	}
	defer root.Close()
	// Removals come first, because a directory may take the place of a file.
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(c.Files)), func(name string) bool { return next[name].Sum+next[name].Link != "" })
	for _, name := range append(names, slices.Sorted(maps.Keys(next))...) {
		was, want := c.Files[name], next[name]
		if was.content == want.content {
			next[name] = was
			continue
		}
		if want.content == (content{}) && c.staysAsData(root, name, v) {
			if v.Digest == "" { // a revert of the whole path then keeps the file too
				next[name] = was
			}
			continue
		}
		if err := c.replace(root, name, was, want, src, v); err != nil {
			return fmt.Errorf("update %s: %w", path.Join(c.Source, name), err)
		}
		if info, err := root.Lstat(name); err == nil && want.Sum != "" {
			want.ModTime, want.IsNew, want.Deployed = info.ModTime().UnixNano(), true, was.Deployed
			next[name] = want
		}
		from := c.Displaced[name][want.Sum]
		delete(c.Displaced[name], want.Sum)
		if v.IsRollback && from == "" {
			from = v.Digest
		}
		if from != "" {
			if err := c.restore(root, name, from, v); err != nil {
				return fmt.Errorf("restore %s: %w", path.Join(c.Source, name), err)
			}
			if e := next[name]; e.IsNew && !e.matches(root, name) { // an edit is back, and is older than this deployment
				e.IsNew = false
				next[name] = e
			}
		}
	}
	c.Digest, c.Files = v.Digest, next
	for _, name := range names {
		c.removeEmptyParents(root, name, v)
		if err := c.uncover(root, name); err != nil {
			return fmt.Errorf("restore %s: %w", path.Join(c.Source, name), err)
		}
	}
	return c.save()
}

// staysAsData reports whether a file that a version no longer tracks has become the program's: it was written, and the
// version does not undo the commit that added it.
func (c *workCopy) staysAsData(root *os.Root, name string, v Version) bool {
	isWritten := !c.Files[name].matches(root, name) || len(c.journalsOf(root, name)) > 0
	isUndone := v.IsRollback || hasFiles(filepath.Join(c.asideDir(v.Digest), name))
	return isWritten && (v.Digest == "" || !isUndone)
}

// uncover brings back the written file or directory that a removed file, or one of its parents, had displaced.
func (c *workCopy) uncover(root *os.Root, removed string) error {
	aside, err := c.openAside(c.Digest, false)
	if err != nil {
		return nil //nolint:nilerr // nothing was set aside
	}
	defer aside.Close()
	for name := removed; name != "."; name = path.Dir(name) {
		info, err := aside.Lstat(name)
		wasDisplaced := err == nil && (name == removed || !info.IsDir())
		isVacant := (entry{}).matches(root, name) && !c.hasFileAbove(root, name)
		if wasDisplaced && isVacant {
			if err := c.makeParents(root, name); err != nil {
				return err
			}
			return c.moveWithJournals(aside, root, name)
		}
	}
	return nil
}

// removeEmptyParents removes the directories that a removed file has left empty, as Git does. Mount points stay.
func (c *workCopy) removeEmptyParents(root *os.Root, name string, v Version) {
	for dir := path.Dir(name); dir != "." && !c.MountPoints[dir] && !slices.Contains(v.MountPoints, dir); dir = path.Dir(dir) {
		if info, err := root.Lstat(dir); err != nil || !info.IsDir() || c.hasFileAbove(root, dir) {
			return
		}
		hasOnlyCaches := walk(root, dir, func(string, fs.DirEntry) error { return fs.ErrExist }) == nil
		if !hasOnlyCaches || c.hasCommittedBelow(dir) || root.RemoveAll(dir) != nil {
			return
		}
	}
}

// source is the unchanged content of a version.
type source struct {
	*os.Root
	file string // the name of a mounted file, which differs from that in the copy
}

func (s source) open(name string) (*os.File, error) {
	if s.file != "" {
		name = s.file
	}
	return s.Open(name)
}

func (c *workCopy) readVersion(v Version) (src source, files map[string]entry, err error) {
	if v.Digest == "" {
		return src, map[string]entry{}, nil
	}
	dir, err := v.Fetch()
	top := "."
	if !c.IsDir {
		dir, top = filepath.Split(dir)
		src.file = top
	}
	if err == nil {
		src.Root, err = os.OpenRoot(dir)
	}
	if err != nil {
		return src, nil, err
	}
	files = map[string]entry{}
	err = fs.WalkDir(src.FS(), top, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		var e entry
		info, err := d.Info()
		if err == nil && d.Type() == fs.ModeSymlink {
			e.Link, err = src.Readlink(name)
		} else if err == nil {
			e.Size, e.Exec = info.Size(), info.Mode()&0o100 != 0
			e.Sum, err = sumOf(src.Root, name)
		}
		if !c.IsDir {
			name = path.Base(c.Source)
		}
		files[name] = e
		return err
	})
	if err != nil {
		return src, nil, errors.Join(err, src.Close())
	}
	return src, files, nil
}

// replace gives a path its new content, or removes it.
func (c *workCopy) replace(root *os.Root, name string, was, want entry, src source, v Version) error {
	isRemoval := want.content == content{}
	if !isRemoval {
		if err := c.makeParents(root, name); err != nil {
			return err
		}
	}
	info, err := root.Lstat(name)
	switch {
	case err != nil:
	case isRemoval && (info.IsDir() || slices.Contains(v.MountPoints, name)):
		return nil
	case info.IsDir() || len(c.journalsOf(root, name)) > 0 ||
		!was.matches(root, name) && !want.matches(root, name) && !isBlank(root, name):
		if was.Sum != "" && v.Digest != c.Digest {
			c.noteDisplaced(name, was)
		}
		if err := c.setAside(root, name, slices.Contains(v.MountPoints, name)); err != nil {
			return err
		}
	}
	if want.Sum == "" {
		if err := root.Remove(name); err != nil && info != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if isRemoval {
			return nil
		}
		if err := root.Symlink(want.Link, name); err != nil {
			return err
		}
		return inheritOwner(root, name)
	}
	in, err := src.open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	if err := c.overwrite(root, name, in); err != nil {
		return err
	}
	if info != nil && info.Mode().IsRegular() && was.Exec == want.Exec { // it may be a new file by now
		owner := ownerOf(info)
		if err := root.Lchown(name, owner.UID, owner.GID); err != nil {
			return err
		}
		return root.Chmod(name, info.Mode().Perm())
	}
	if want.Exec {
		return root.Chmod(name, 0o755)
	}
	return root.Chmod(name, 0o644)
}

func (c *workCopy) noteDisplaced(name string, was entry) {
	if c.Displaced == nil {
		c.Displaced = map[string]map[string]string{}
	}
	if c.Displaced[name] == nil {
		c.Displaced[name] = map[string]string{}
	}
	c.Displaced[name][was.Sum] = c.Digest
}

// overwrite keeps the inode of an existing file, because it may be mounted. It replaces anything else, and a program
// that is running.
func (c *workCopy) overwrite(root *os.Root, name string, in *os.File) error {
	info, err := in.Stat()
	if err != nil {
		return err
	}
	return c.overwriteFrom(root, name, in, info.Size())
}

// overwriteFrom is overwrite for any content of a known size.
func (c *workCopy) overwriteFrom(root *os.Root, name string, in io.Reader, size int64) error {
	out, err := openRegular(root, name, os.O_WRONLY)
	if err != nil {
		if err := root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if out, err = root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err != nil {
			return err
		}
		if err = out.Chmod(0o644); err == nil {
			err = inheritOwner(root, name)
		}
	}
	if err == nil {
		err = filecopy.Overwrite(out, in, size)
	}
	if !c.isNew { // after a power cut, a lost update would look like a program's write
		err = errors.Join(err, out.Sync())
	}
	return errors.Join(err, out.Close())
}

// inheritOwner gives a new path the owner of its directory, which the program may have changed.
func inheritOwner(root *os.Root, name string) error {
	info, err := root.Lstat(path.Dir(name))
	if err != nil {
		return err
	}
	owner, _ := info.Sys().(*syscall.Stat_t)
	return root.Lchown(name, int(owner.Uid), int(owner.Gid))
}

// makeParents creates the directories above a path, and sets aside what is in their way.
func (c *workCopy) makeParents(root *os.Root, name string) error {
	dir := path.Dir(name)
	if dir == "." {
		return nil
	}
	if err := c.makeParents(root, dir); err != nil {
		return err
	}
	if info, err := root.Lstat(dir); err == nil && info.IsDir() {
		return nil
	} else if err == nil {
		if err := c.moveAside(root, dir); err != nil {
			return err
		}
	}
	if err := root.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if err := root.Chmod(dir, 0o755); err != nil {
		return err
	}
	return inheritOwner(root, dir)
}

// asideDir returns the directory for the files that were written while the copy had a version.
func (c *workCopy) asideDir(digest string) string {
	hex := strings.TrimPrefix(digest, "sha256:")
	return filepath.Join(filepath.Dir(c.dir), cmp.Or(c.aside, replacedDir), hex[:min(len(hex), 12)])
}

func (c *workCopy) openAside(digest string, create bool) (*os.Root, error) {
	dir := c.asideDir(digest)
	if create {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	return os.OpenRoot(dir)
}

// reserveAside makes room for a path among the files that are set aside. An earlier one gets a number.
func (c *workCopy) reserveAside(name string) (*os.Root, error) {
	aside, err := c.openAside(c.Digest, true)
	if err != nil {
		return nil, err
	}
	parts := strings.Split(name, "/")
	for i := range parts {
		at := path.Join(parts[:i+1]...)
		info, statErr := aside.Lstat(at)
		if statErr != nil || at != name && info.IsDir() {
			continue
		}
		number := 1
		for !(entry{}).matches(aside, at+".~"+strconv.Itoa(number)) {
			number++
		}
		earlier := at + ".~" + strconv.Itoa(number)
		for _, file := range append(c.journalsOf(aside, at), at) {
			if err := aside.Rename(file, earlier+strings.TrimPrefix(file, at)); err != nil {
				return nil, errors.Join(err, aside.Close())
			}
		}
	}
	if err := aside.MkdirAll(path.Dir(name), 0o700); err != nil {
		return nil, errors.Join(err, aside.Close())
	}
	return aside, nil
}

// setAside saves what a program wrote at a path. It is moved, so that a program that has it open keeps a consistent
// file. A mounted file is copied instead, and stays to be overwritten.
func (c *workCopy) setAside(root *os.Root, name string, isMounted bool) error {
	if info, err := root.Lstat(name); err == nil && info.IsDir() && !hasEntries(root, name) {
		return root.RemoveAll(name)
	}
	if c.IsDir && !isMounted {
		return c.moveAside(root, name)
	}
	in, err := openRegular(root, name, os.O_RDONLY)
	if err != nil {
		return c.moveAside(root, name)
	}
	defer in.Close()
	aside, err := c.reserveAside(name)
	if err != nil {
		return err
	}
	defer aside.Close()
	out, err := aside.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Sync(), out.Close())
}

// hasEntries reports whether a directory holds anything but directories.
func hasEntries(root *os.Root, dir string) bool {
	return fs.WalkDir(root.FS(), dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			return fs.ErrExist
		}
		return err
	}) != nil
}

func (c *workCopy) moveAside(root *os.Root, name string) error {
	aside, err := c.reserveAside(name)
	if err != nil {
		return err
	}
	defer aside.Close()
	return c.moveWithJournals(root, aside, name)
}

func (c *workCopy) moveWithJournals(from, to *os.Root, name string) error {
	for _, file := range append(c.journalsOf(from, name), name) {
		if err := move(from, to, file); err != nil {
			return err
		}
	}
	return nil
}

// restore brings back the file that was set aside when the copy left the version from, if there is one.
func (c *workCopy) restore(root *os.Root, name, from string, v Version) error {
	aside, err := c.openAside(from, false)
	if err != nil {
		return nil //nolint:nilerr // nothing was set aside
	}
	defer aside.Close()
	in, err := openRegular(aside, name, os.O_RDONLY)
	if err != nil {
		return nil //nolint:nilerr // nor this file
	}
	defer in.Close()
	if err := c.makeParents(root, name); err != nil {
		return err
	}
	if c.IsDir && !slices.Contains(v.MountPoints, name) {
		return c.moveWithJournals(aside, root, name)
	}
	if err := c.overwrite(root, name, in); err != nil {
		return err
	}
	return aside.Remove(name)
}

// moveIn moves a path into the copy, and creates the directories above it.
func (c *workCopy) moveIn(from, to *os.Root, name string) error {
	if err := c.makeParents(to, name); err != nil {
		return err
	}
	return move(from, to, name)
}

// move renames a path to the same one in another root.
func move(from, to *os.Root, name string) error {
	src, err := from.OpenFile(path.Dir(name), os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := to.OpenFile(path.Dir(name), os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dst.Close()
	if err := unix.Renameat(int(src.Fd()), path.Base(name), int(dst.Fd()), path.Base(name)); err != nil {
		return &fs.PathError{Op: "move", Path: name, Err: err}
	}
	return nil
}

// changeOwner hands the files of the copy's owner to another user.
func (c *workCopy) changeOwner(to Owner) error {
	root, err := c.openFiles()
	if err != nil {
		return err
	}
	defer root.Close()
	err = fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = root.Lstat(name)
		}
		if err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == c.Owner.UID {
			err = root.Lchown(name, to.UID, to.GID)
		}
		if errors.Is(err, fs.ErrNotExist) { // a running program removed it
			return nil
		}
		return err
	})
	if err == nil {
		c.Owner = to
	}
	return err
}
