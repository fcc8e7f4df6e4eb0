package writablemount

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
)

// This file decides who owns a copy, and carries the owners and modes that programs have set to the next one.

// shouldHandOver reports whether a request's user gets the files. Of the services that write as another user than root,
// the first by name owns them. Once something is written, the owner keeps them for as long as it may write.
func (c *workCopy) shouldHandOver(r Request, tasks Tasks) (bool, error) {
	switch {
	case r.Owner.UID == 0:
		return false, nil
	case c.Owner.UID == 0 || c.OwnerService == r.Service:
		return true, nil
	case c.OwnerService == "": // release 0.4.0 did not record it
		for task := range c.Tasks {
			if r.Owner != c.Owner && tasks.IsLive(task) && !r.IsPeer(task) {
				return false, nil
			}
		}
		return true, nil
	case !r.IsWriter(c.OwnerService):
		return true, nil
	}
	written, err := c.written(1)
	return len(written) == 0 && r.Service < c.OwnerService, err
}

func ownerOf(info fs.FileInfo) Owner {
	stat, _ := info.Sys().(*syscall.Stat_t)
	return Owner{int(stat.Uid), int(stat.Gid)}
}

// hasInitialMode reports whether a directory or committed file has the mode that it was created with.
func (c *workCopy) hasInitialMode(name string, info fs.FileInfo) bool {
	if mode := info.Mode() &^ fs.ModeType; info.IsDir() || c.Files[name].Exec {
		return mode == 0o755
	}
	return info.Mode() == 0o644
}

// takeAttributes gives a path the owner and mode that were set in an earlier copy, unless they were set in this one too.
func (c *workCopy) takeAttributes(old *workCopy, from, to *os.Root, name string) error {
	was, wasErr := from.Lstat(name)
	now, nowErr := to.Lstat(name)
	if exists := wasErr == nil && nowErr == nil; !exists || was.Mode().Type() != now.Mode().Type() {
		return nil
	}
	if owner := ownerOf(was); owner != old.Owner && ownerOf(now) == c.Owner {
		if err := to.Lchown(name, owner.UID, owner.GID); err != nil {
			return err
		}
	}
	isChangedByGit := old.Files[name].Exec != c.Files[name].Exec
	if !isChangedByGit && !old.hasInitialMode(name, was) && c.hasInitialMode(name, now) {
		return to.Chmod(name, was.Mode())
	}
	return nil
}

// inherit gives a new copy the attributes in the tree of an earlier one, and the directories that Git does not have.
func (c *workCopy) inherit(old *workCopy, tree string) error {
	from, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := c.openFiles()
	if err != nil {
		return err
	}
	defer to.Close()
	err = walk(from, ".", func(name string, d fs.DirEntry) error {
		if d.IsDir() && (entry{}).matches(to, name) && !old.hasCommittedBelow(name) && !c.hasFileAbove(to, name) {
			return c.makeParents(to, name+"/file")
		}
		return nil
	})
	if err != nil {
		return err
	}
	return fs.WalkDir(to.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case (entry{}).matches(from, name):
			return inheritOwner(to, name)
		}
		return c.takeAttributes(old, from, to, name)
	})
}

func (c *workCopy) adoptedTree() string { return filepath.Join(filepath.Dir(c.dir), volume.AdoptedDir) }

// inheritFromEarlier continues from the checkout that was adopted, or else from the newest earlier copy.
func (c *workCopy) inheritFromEarlier(earlier []*workCopy) error {
	if len(earlier) > 0 {
		last := earlier[len(earlier)-1]
		return c.inherit(last, filepath.Join(last.dir, filesDir))
	}
	if _, err := os.Lstat(c.adoptedTree()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return c.inherit(c, c.adoptedTree())
}
