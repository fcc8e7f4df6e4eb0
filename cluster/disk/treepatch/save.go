package treepatch

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
)

// Save makes a complete copy of the live tree, as far as it is in the scope, at a new path, and does not flush it. Files
// other than the differing ones are hard links into the source where that is possible, so nothing may write to the copy.
func (p *Patch) Save(ctx context.Context, differing []string, to string) error {
	differs := setOf(differing)
	links := map[inode]string{}
	var visit func(name string) error
	visit = func(name string) error {
		have, err := lookUp(p.Live, name, true)
		if err = cmp.Or(err, p.step(ctx)); err != nil || have.kind() == 0 || have.kind() == unix.S_IFSOCK {
			return err
		}
		saved := filepath.Join(to, name)
		if !have.isDir() {
			existing := links[have.inode()]
			if !differs[name] {
				existing = filepath.Join(p.Source, name)
			}
			if existing != "" && os.Link(existing, saved) == nil {
				return nil
			}
			if have.Nlink > 1 {
				links[have.inode()] = saved
			}
		}
		if err := p.create(ctx, have, saved); err != nil {
			return err
		}
		children, err := p.children(name, have)
		for _, child := range children {
			if err = visit(child); err != nil {
				break
			}
		}
		if err != nil {
			return err
		}
		return copyMetadata(have, saved)
	}
	return visit(".")
}

// create copies an entry without its metadata, and a directory without its entries.
func (p *Patch) create(ctx context.Context, from *entry, to string) error {
	switch from.kind() {
	case unix.S_IFDIR:
		return os.Mkdir(to, 0o700)
	case unix.S_IFREG:
		return p.copyContent(ctx, from, &entry{path: to}, os.O_CREATE|os.O_EXCL)
	case unix.S_IFLNK:
		target, err := os.Readlink(from.path)
		if err != nil {
			return err
		}
		return os.Symlink(target, to)
	}
	return os.NewSyscallError("mknod", unix.Mknod(to, from.kind()|0o600, int(from.Rdev)))
}

func (p *Patch) copyContent(ctx context.Context, from, to *entry, flags int) error {
	in, err := from.open(os.O_RDONLY)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := to.open(os.O_RDWR | flags)
	if err != nil {
		return err
	}
	return errors.Join(p.content.Copy(ctx, in, out, from.Size), out.Close())
}

// copyMetadata changes nothing if a path already has the metadata of an entry.
func copyMetadata(from *entry, to string) error {
	now, err := lookUp(to, ".", true)
	if err != nil || hasSameMetadata(from, now) {
		return err
	}
	metadata, err := filecopy.ReadMetadata(from.path, &from.Stat_t)
	if err == nil {
		err = filecopy.WriteMetadata(to, metadata)
	}
	if err != nil {
		return &fs.PathError{Op: "set the attributes of", Path: to, Err: err}
	}
	return nil
}
