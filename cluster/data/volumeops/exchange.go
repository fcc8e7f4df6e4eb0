package volumeops

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
)

// This file reverts an exchange of a directory's entries, which release 0.7.0 may have left unfinished.

// journalName exists from before the first rename of an exchange until the exchange is final or undone.
const journalName = "journal"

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
	if err := os.Lchown(dir, int(want.UID), int(want.GID)); err != nil {
		return err
	}
	return unix.Chmod(dir, want.Mode)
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
