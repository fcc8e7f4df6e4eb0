package writablemount

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
)

// This file gives a copy the files that Git does not have, from an adopted checkout or a former seed.

func (c *workCopy) carriedTree() string { return filepath.Join(filepath.Dir(c.dir), volume.CarriedDir) }

// takeCarried moves the uncommitted files of the carried tree into the copy. What is in their way is set aside. It can be
// repeated after an interruption.
func (c *workCopy) takeCarried() error {
	from, err := os.OpenRoot(c.carriedTree())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer from.Close()
	to, err := c.openFiles()
	if err != nil {
		return err
	}
	defer to.Close()
	err = fs.WalkDir(from.FS(), ".", func(name string, d fs.DirEntry, err error) error {
		_, isCommitted := c.Files[name]
		isVacant := (entry{}).matches(to, name)
		switch {
		case err != nil, name == ".", d.IsDir() && !isVacant, isCommitted, c.MountPoints[name]:
			return err
		case !isVacant && haveSameContent(from, to, name):
			return nil
		case !isVacant:
			if err := c.moveAside(to, name); err != nil {
				return err
			}
		}
		if err = c.moveIn(from, to, name); err == nil && d.IsDir() {
			return fs.SkipDir
		}
		return err
	})
	if err = errors.Join(err, durable.SyncTree(to, ".")); err != nil {
		return err
	}
	return os.RemoveAll(c.carriedTree())
}

// TakeSeed gives the copy of a task that is about to start the attributes and the uncommitted files of a seed's copy,
// which stays for a rollback. It does nothing while a task uses these files.
func (s *Store) TakeSeed(ctx context.Context, k Key, task, seed string, tasks Tasks) error {
	copies, unlock, err := s.open(s.dirOf(k))
	defer unlock()
	for _, c := range copies {
		if _, isUser := c.Tasks[task]; !isUser {
			continue
		}
		for user, hasStarted := range c.Tasks {
			if hasStarted && tasks.IsLive(user) {
				return nil
			}
		}
		partial := c.carriedTree() + ".partial"
		if err := os.RemoveAll(c.carriedTree()); err != nil {
			return err
		}
		if err := os.RemoveAll(partial); err != nil {
			return err
		}
		if err := filetree.Copy(ctx, seed, partial); err != nil {
			return err
		}
		if err := os.Rename(partial, c.carriedTree()); err != nil {
			return err
		}
		if err := c.takeCarried(); err != nil {
			return err
		}
		return c.inherit(c, seed)
	}
	return err
}
