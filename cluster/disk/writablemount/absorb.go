package writablemount

import (
	"io/fs"
	"os"
	"syscall"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// absorb moves the writes of an unused copy to c, and deletes that copy. Where both differ from the unused copy's
// version, c wins. It can be repeated after an interruption.
func (c *workCopy) absorb(old *workCopy) error {
	if c.Owner.UID != 0 && old.Owner != c.Owner {
		if err := old.changeOwner(c.Owner); err != nil {
			return err
		}
	}
	from, err := old.openFiles()
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := c.openFiles()
	if err != nil {
		return err
	}
	defer to.Close()
	for name, was := range old.Files {
		if (entry{}).matches(from, name) && c.isUntouched(to, name, was) {
			if err := to.Remove(name); err != nil {
				return err
			}
		}
	}
	c.takeStoredValues(old, from)
	if err := c.takeMountPoints(old, from); err != nil {
		return err
	}
	err = fs.WalkDir(from.FS(), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil {
			err = c.takeAttributes(old, from, to, name)
		}
		if _, isCommitted := old.Files[name]; err != nil || name == "." || !isCommitted && manifest.IsCachePath(name) {
			return err
		}
		if d.IsDir() {
			return c.absorbDir(old, from, to, name)
		}
		return c.absorbFile(old, from, to, name)
	})
	if err != nil {
		return err
	}
	return old.remove()
}

// takeStoredValues notes which values the written files of an old copy began as, so that a later one replaces them.
func (c *workCopy) takeStoredValues(old *workCopy, from *os.Root) {
	for name, was := range old.Stored {
		_, isKnown := c.origin(name)
		if isKnown || was.matches(from, name) || isBlank(from, name) {
			continue
		}
		if c.Stored == nil {
			c.Stored = map[string]entry{}
		}
		c.Stored[name] = was
	}
}

// takeMountPoints keeps the empty files that the runtime created in an old copy from counting as writes in c.
func (c *workCopy) takeMountPoints(old *workCopy, from *os.Root) error {
	err := walk(from, ".", func(name string, d fs.DirEntry) error {
		if d.Type().IsRegular() && !old.isData(name, d) {
			c.addMountPoint(name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return c.save()
}

// isUntouched reports whether neither a commit nor a program has changed a path since it was as in another version.
func (c *workCopy) isUntouched(root *os.Root, name string, was entry) bool {
	now, _ := c.origin(name)
	return now.content == was.content && now.matches(root, name)
}

// absorbDir moves a directory that a program added, unless c has one of that name.
func (c *workCopy) absorbDir(old *workCopy, from, to *os.Root, name string) error {
	if !(entry{}).matches(to, name) || old.hasCommittedBelow(name) || c.hasFileAbove(to, name) {
		return nil
	}
	if err := c.moveIn(from, to, name); err != nil {
		return err
	}
	return fs.SkipDir
}

func (c *workCopy) hasCommittedBelow(dir string) bool {
	for _, files := range []map[string]entry{c.Files, c.Stored} {
		for name := range files {
			if len(name) > len(dir) && name[len(dir)] == '/' && name[:len(dir)] == dir {
				return true
			}
		}
	}
	return false
}

// hasFileAbove reports whether something other than a directory is on the way to a path.
func (c *workCopy) hasFileAbove(root *os.Root, name string) bool {
	for i, r := range name {
		if r != '/' {
			continue
		}
		if info, err := root.Lstat(name[:i]); err == nil && !info.IsDir() {
			return true
		}
	}
	return false
}

func (c *workCopy) absorbFile(old *workCopy, from, to *os.Root, name string) error {
	was, isCommitted := old.origin(name)
	hasJournals := len(old.journalsOf(from, name)) > 0
	_, isTracked := c.Files[name]
	isVacant := !isTracked && (entry{}).matches(to, name) && !c.hasFileAbove(to, name) && len(c.journalsOf(to, name)) == 0
	switch {
	case (entry{}).matches(from, name): // a journal that was set aside with its database
		return nil
	case isCommitted && was.matches(from, name) && !hasJournals:
		return nil
	case isVacant: // it was never committed, or no longer is
		return c.moveIn(from, to, name)
	case c.hasFileAbove(to, name) || !c.isUntouched(to, name, was) || len(c.journalsOf(to, name)) > 0:
		if !hasJournals && (isBlank(from, name) || haveSameContent(from, to, name)) {
			return nil
		}
		return old.moveAside(from, name)
	}
	in, err := openRegular(from, name, os.O_RDONLY)
	if err == nil {
		defer in.Close()
	}
	if err != nil {
		return c.moveIn(from, to, name)
	}
	// A committed file stays in the old copy, where its absence would mean that the program removed it.
	info, err := in.Stat()
	if err != nil {
		return err
	}
	owner, _ := info.Sys().(*syscall.Stat_t)
	if err := c.overwrite(to, name, in); err != nil {
		return err
	}
	if err := to.Lchown(name, int(owner.Uid), int(owner.Gid)); err != nil {
		return err
	}
	return to.Chmod(name, info.Mode().Perm())
}

func haveSameContent(a, b *os.Root, name string) bool {
	first, errA := sumOf(a, name)
	second, errB := sumOf(b, name)
	return errA == nil && errB == nil && first == second
}
