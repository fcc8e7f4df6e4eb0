package volumeops

import (
	"bytes"
	"cmp"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/internal/hostpath"
	"github.com/gitopsd/gitopsd/cluster/volume/filetree"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file swaps the entries of a directory instead of the directory itself. That works for a mount point, and leaves
// the paths that are not restored where they are.

const (
	// journalName exists from before the first rename of an exchange until the exchange is final or undone.
	journalName = "journal"
	// gapsName lists what the staged snapshot has left out.
	gapsName = "left-out"
)

// journal is the plan of an exchange. Its paths are relative to the place.
type journal struct {
	Dirs    []keptDir // parents first
	Entries []exchanged
}

// keptDir is a directory that stays, and gets the owner and mode of its staged version.
type keptDir struct {
	Path     string
	Old, New permissions
}

type permissions struct{ UID, GID, Mode uint32 }

type exchanged struct {
	Path     string
	IsStaged bool
}

// readPermissions returns false unless the path is a directory.
func readPermissions(dir string) (permissions, bool) {
	var st unix.Stat_t
	err := unix.Lstat(dir, &st)
	return permissions{st.Uid, st.Gid, st.Mode & 0o7777}, err == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR
}

func (want permissions) apply(dir string) error {
	if now, isDir := readPermissions(dir); !isDir || now == want {
		return nil
	}
	return errors.Join(os.Lchown(dir, int(want.UID), int(want.GID)), unix.Chmod(dir, want.Mode))
}

// store durably writes a file of the work directory. Unlike JSON, gob keeps file names that are not UTF-8.
func (p *place) store(name string, value any) error {
	var encoded bytes.Buffer
	if err := gob.NewEncoder(&encoded).Encode(value); err != nil {
		return err
	}
	temporary := p.file(name + ".tmp")
	if err := cmp.Or(os.WriteFile(temporary, encoded.Bytes(), 0o600), durable.Sync(temporary)); err != nil {
		return err
	}
	return rename(temporary, p.file(name))
}

func (p *place) load(name string, value any) error {
	f, err := os.OpenFile(p.file(name), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return gob.NewDecoder(f).Decode(value)
}

// guarded calls f where the paths inside the place follow no symbolic link. A host path is in its view already.
func (p *place) guarded(f func() error) error {
	if p.view != "" {
		return f()
	}
	return withPlaces([]*place{p}, f)
}

// planExchange adds a path to the journal, or its entries if something in it must stay.
func (p *place) planExchange(plan *journal, rel string) error {
	live, staged := filepath.Join(p.path, rel), filepath.Join(p.file(stagedName), rel)
	old, isDir := readPermissions(live)
	next, isStagedDir := readPermissions(staged)
	holdsGap := slices.ContainsFunc(p.leftOut, func(gap string) bool { return rel == "." || hostpath.IsWithin(gap, rel) })
	stays := isDir && (holdsGap || rel == "." && isStagedDir)
	switch {
	case p.skips(rel) && exists(live): // the whole place
		return nil
	case !stays:
		plan.Entries = append(plan.Entries, exchanged{rel, exists(staged)})
		return nil
	case !exists(staged):
		next = old
		if err := os.Mkdir(staged, 0o700); err != nil {
			return err
		}
	case !isStagedDir:
		return fmt.Errorf("%s contains data that is left out, but is no directory in the snapshot; move it away", live)
	}
	plan.Dirs = append(plan.Dirs, keptDir{rel, old, next})
	names := map[string]bool{}
	for _, dir := range []string{live, staged} {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, entry := range entries {
			names[filepath.Join(rel, entry.Name())] = true
		}
	}
	for _, name := range slices.DeleteFunc(state.Keys(names), p.skips) {
		if err := p.planExchange(plan, name); err != nil {
			return err
		}
	}
	return nil
}

// exchange makes the staged entries live and keeps the replaced ones.
func (p *place) exchange() error {
	var gaps []string
	if err := p.load(gapsName, &gaps); err != nil {
		return err
	}
	p.leftOut = slices.Concat(p.leftOut, gaps)
	var plan journal
	if err := p.planExchange(&plan, "."); err != nil {
		return err
	}
	if err := p.store(journalName, plan); err != nil {
		return err
	}
	for _, dir := range plan.Dirs {
		kept := filepath.Join(p.file(replacedName), dir.Path)
		err := cmp.Or(os.Mkdir(kept, 0o700), dir.Old.apply(kept), dir.New.apply(filepath.Join(p.path, dir.Path)))
		if err != nil {
			return err
		}
	}
	if err := p.moveEntries(plan.Entries, p.path, p.file(replacedName)); err != nil {
		return err
	}
	return p.moveEntries(plan.Entries, p.file(stagedName), p.path)
}

// undoExchange reverts an exchange from any point, including its own interruption.
func (p *place) undoExchange() error {
	var plan journal
	if err := p.load(journalName, &plan); err != nil {
		return err
	}
	installed := slices.DeleteFunc(slices.Clone(plan.Entries), func(e exchanged) bool {
		isInTheWay := e.IsStaged || exists(filepath.Join(p.file(replacedName), e.Path))
		return !isInTheWay || exists(filepath.Join(p.file(stagedName), e.Path))
	})
	for _, dir := range plan.Dirs {
		if !filepath.IsLocal(dir.Path) {
			return errInvalidJournal
		}
		if err := dir.Old.apply(filepath.Join(p.path, dir.Path)); err != nil {
			return err
		}
	}
	for _, e := range installed { // what a task has deleted must not count as installed at the next attempt
		if live := filepath.Join(p.path, e.Path); filepath.IsLocal(e.Path) && !exists(live) {
			if err := os.Mkdir(filepath.Join(p.file(stagedName), e.Path), 0o700); err != nil {
				return err
			}
		}
	}
	if err := p.moveEntries(installed, p.path, p.file(stagedName)); err != nil {
		return err
	}
	if err := p.moveEntries(plan.Entries, p.file(replacedName), p.path); err != nil {
		return err
	}
	for _, dir := range slices.Backward(plan.Dirs) {
		_ = unix.Rmdir(filepath.Join(p.file(replacedName), dir.Path)) // it may not have been created
	}
	return p.removeMarker()
}

var errInvalidJournal = errors.New("the journal of the restore has a path outside the directory")

// moveEntries durably moves those entries that exist from one tree to another. It never replaces one.
func (p *place) moveEntries(entries []exchanged, from, to string) error {
	for _, e := range entries {
		source, target := filepath.Join(from, e.Path), filepath.Join(to, e.Path)
		switch {
		case !filepath.IsLocal(e.Path):
			return errInvalidJournal
		case !exists(source):
			continue
		case exists(target):
			return &fs.PathError{Op: "rename to", Path: target, Err: fs.ErrExist}
		}
		if err := os.Rename(source, target); err != nil {
			return err
		}
	}
	_, err := filetree.Flush(p.work)
	return err
}
