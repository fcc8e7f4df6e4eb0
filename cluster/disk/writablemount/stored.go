package writablemount

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
)

// This file puts the files that Git ignores and the cluster stores where a program can write to them. A first value only
// fills a vacancy, because the node's file may be newer than the checkout's. A later one sets the program's version
// aside, until the earlier value returns.

// StoredFile is a file that the cluster stores.
type StoredFile struct {
	Name  string // in the mounted directory
	Mode  fs.FileMode
	Owner *Owner // nil if anyone may read it
	Open  func() ([]byte, error)
}

// origin returns what Git or the cluster has put at a path.
func (c *workCopy) origin(name string) (entry, bool) {
	if e, isCommitted := c.Files[name]; isCommitted {
		return e, true
	}
	e, isStored := c.Stored[name]
	return e, isStored
}

// updateStored gives a copy the stored files of a version, and removes the other ones unless they were written.
func (c *workCopy) updateStored(v Version) (isChanged bool, err error) {
	if len(v.Stored)+len(c.Stored) == 0 {
		return false, nil
	}
	root, err := c.openFiles()
	if err != nil {
		return false, err
	}
	defer root.Close()
	for name, was := range c.Stored {
		_, isCommitted := c.Files[name]
		isWanted := slices.ContainsFunc(v.Stored, func(f StoredFile) bool { return f.Name == name })
		if !isCommitted && !isWanted && was.matches(root, name) {
			if err := root.Remove(name); err != nil {
				return isChanged, err
			}
		}
		if isGone := !isWanted && (entry{}).matches(root, name); isCommitted || isGone {
			delete(c.Stored, name)
			isChanged = true
		}
	}
	for _, f := range v.Stored {
		if _, isCommitted := c.Files[f.Name]; isCommitted {
			continue
		}
		isPlaced, err := c.place(root, f)
		if err != nil {
			return isChanged, fmt.Errorf("write the stored %s: %w", path.Join(c.Source, f.Name), err)
		}
		isChanged = isChanged || isPlaced
	}
	return isChanged, nil
}

// place applies a stored file, and reports whether it is new to the index. It can be repeated after an interruption.
func (c *workCopy) place(root *os.Root, f StoredFile) (bool, error) {
	value, err := f.Open()
	if err != nil {
		return false, err
	}
	defer clear(value)
	sum := sha256.Sum256(value)
	want := entry{Size: int64(len(value)), Attributes: fmt.Sprint(f.Mode, f.Owner)}
	want.Sum = hex.EncodeToString(sum[:])
	was, isKnown := c.Stored[f.Name]
	if was == want {
		return false, nil
	}
	isVacant := isBlank(root, f.Name) && !isFilledDirectory(root, f.Name)
	if needsContent := was.Sum != want.Sum && (isKnown || isVacant); needsContent {
		err = c.replaceStored(root, f.Name, was, want, value)
	}
	if err == nil && (isKnown || isVacant) {
		err = c.setAttributes(root, f)
	}
	if err != nil {
		return false, err
	}
	if c.Stored == nil {
		c.Stored = map[string]entry{}
	}
	c.Stored[f.Name] = want
	return true, nil
}

func isFilledDirectory(root *os.Root, name string) bool {
	info, err := root.Lstat(name)
	return err == nil && info.IsDir() && hasEntries(root, name)
}

func (c *workCopy) replaceStored(root *os.Root, name string, was, want entry, value []byte) error {
	if err := c.makeParents(root, name); err != nil {
		return err
	}
	isWritten := !isBlank(root, name) && !was.matches(root, name) && !want.matches(root, name)
	if isWritten || isFilledDirectory(root, name) {
		former := *c
		former.Digest = was.Sum // what is set aside belongs to that value
		if err := former.setAside(root, name, false); err != nil {
			return err
		}
	}
	if err := c.overwriteFrom(root, name, bytes.NewReader(value), int64(len(value))); err != nil {
		return err
	}
	return c.restore(root, name, want.Sum, Version{})
}

// setAttributes leaves a file to the container's user. Root may change to another one, as the checkout's owner expects.
func (c *workCopy) setAttributes(root *os.Root, f StoredFile) error {
	file, err := openRegular(root, f.Name, os.O_RDONLY)
	if err != nil {
		return nil //nolint:nilerr // the program has removed it
	}
	defer file.Close()
	if f.Owner != nil && c.Owner.UID == 0 {
		if err := file.Chown(f.Owner.UID, f.Owner.GID); err != nil {
			return err
		}
	}
	return file.Chmod(f.Mode)
}

// PlaceFile applies a stored file that is mounted alone, and is data in dir. user is that of a container that is
// being created. It then only fills a vacancy, because an earlier task may still use the file.
func (s *Store) PlaceFile(k Key, dir *os.Root, f StoredFile, user *Owner) error {
	_, unlock, err := s.open(s.dirOf(k))
	defer unlock()
	if err != nil {
		return err
	}
	c := &workCopy{dir: filepath.Join(s.dirOf(k), "stored")} // it has only an index, and no number
	data, err := os.ReadFile(filepath.Join(c.dir, indexFile))
	if err == nil {
		err = json.Unmarshal(data, &c.index)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	info, absent := dir.Lstat(f.Name)
	isVacant := absent != nil || info.IsDir() && !hasEntries(dir, f.Name)
	if user != nil {
		if !isVacant {
			return nil
		}
		c.Owner = *user
	}
	if isVacant { // a program cannot remove its mount, so the data is new
		c.Stored = nil
	}
	if isChanged, err := c.place(dir, f); err != nil || !isChanged {
		return err
	}
	if isVacant && c.Owner.UID != 0 {
		if err := dir.Lchown(f.Name, c.Owner.UID, c.Owner.GID); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	return c.save()
}
