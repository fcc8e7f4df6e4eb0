package volumeops

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file lists the host files that a restore sets aside. Their names may be private, so only their number leaves the
// node.

// fileListName is the entry of a work directory that has the list.
const fileListName = "files"

func fileListOf(c *state.Copy) string {
	if c.Kind != state.CopyReplaced && !c.HasList {
		return ""
	}
	return filepath.Join(filepath.Dir(c.Path), fileListName)
}

// listHostFiles writes the list of a place whose changes are saved, and adds its length to the report of a part.
func (j *job) listHostFiles(index int, part volumes.Part, p *place) error {
	if !p.isForeign {
		return nil
	}
	var journal patchJournal
	for _, name := range []string{changesName, patchingName} { // the second after an interruption
		if err := p.load(name, &journal); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	var names []string
	for _, name := range journal.Paths {
		if info, err := os.Lstat(filepath.Join(p.file(savedName), name)); err == nil && !info.IsDir() {
			names = append(names, name+"\x00")
		}
	}
	if len(names) == 0 {
		return nil
	}
	part.Snapshot.HostFiles = j.snapshots[index].HostFiles + len(names)
	j.snapshots[index] = part.Snapshot
	return os.WriteFile(p.file(fileListName), []byte(strings.Join(names, "")), 0o600)
}

// withoutFileName returns the cause of an error about a file.
func withoutFileName(err error) error {
	var ofPath *fs.PathError
	var ofLink *os.LinkError
	switch {
	case errors.As(err, &ofPath):
		return os.NewSyscallError(ofPath.Op, withoutFileName(ofPath.Err))
	case errors.As(err, &ofLink):
		return os.NewSyscallError(ofLink.Op, ofLink.Err)
	}
	return err
}
