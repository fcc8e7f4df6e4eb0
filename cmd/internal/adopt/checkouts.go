package adopt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// This file returns what tasks wrote to mounted repository files. Unlike data, these are merged file by file,
// because the mount may be the checkout itself, or contain other mounts.

// checkoutMerge copies the writes of one mount. No container runs meanwhile.
type checkoutMerge struct {
	written   string // the node's copy
	committed string // the version that it was made from, or "" if that is unknown
	checkout  string
	aside     string // receives the checkout's files that give way
}

// returnWrittenFiles copies to checkouts, which has Docker's path of each mount. label names the replaced files.
func (a *Adoption) returnWrittenFiles(
	ctx context.Context, stack string, layout api.Layout, checkouts map[string]string, label string,
) error {
	aside := filepath.Join(a.journalDir(), stack+"."+label+"-"+timestamp(time.Now()))
	for i, w := range layout.Written {
		if w.Node != "" || checkouts[w.Source] == "" {
			a.Logf("warning: Docker does not get what stack %s wrote to %s; it is in %s", stack, w.Source, w.Location())
			continue
		}
		a.Logf("copying the changed files of %s to %s", w.Path, checkouts[w.Source])
		merge := checkoutMerge{w.Path, committedPath(layout, w.Source), checkouts[w.Source],
			filepath.Join(aside, fmt.Sprint(i, "-", filepath.Base(checkouts[w.Source])))}
		if err := merge.run(ctx); err != nil {
			return err
		}
	}
	if _, err := os.Stat(aside); err == nil {
		a.Logf("kept the replaced files in %s", aside)
	}
	return nil
}

func committedPath(layout api.Layout, source string) string {
	for _, c := range layout.Containers {
		for _, m := range c.Mounts {
			if m.Checkout == source {
				return m.Committed
			}
		}
	}
	return ""
}

func (m checkoutMerge) run(ctx context.Context) error {
	err := filepath.WalkDir(m.written, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return m.mergeEntry(ctx, name[len(m.written):], entry)
	})
	if err != nil || m.committed == "" {
		return err
	}
	return filepath.WalkDir(m.committed, func(name string, entry fs.DirEntry, err error) error {
		rel := name[len(m.committed):]
		if _, absent := os.Lstat(m.written + rel); err != nil || entry.IsDir() || !os.IsNotExist(absent) {
			return err
		}
		if dir := filepath.Dir(m.checkout + rel); resolve(dir) != dir { // a program made a link of it
			return nil
		}
		return m.remove(ctx, rel)
	})
}

// mergeEntry never follows a link in the checkout, where programs may have put it.
func (m checkoutMerge) mergeEntry(ctx context.Context, rel string, entry fs.DirEntry) error {
	from, to := m.written+rel, m.checkout+rel
	own, absent := os.Lstat(to)
	_, uncommitted := os.Lstat(m.committed + rel)
	info, err := entry.Info()
	switch isFile := entry.Type().IsRegular(); {
	case err != nil:
		return err
	case entry.IsDir() && absent == nil && own.IsDir():
		return nil
	case !entry.IsDir() && (isSameEntry(from, to) || m.committed != "" && isSameEntry(from, m.committed+rel)):
		return nil
	case absent == nil && (m.committed == "" || uncommitted != nil) && isMountPoint(from, info):
		return nil
	case isFile && absent == nil && own.Mode().IsRegular(): // it keeps its owner, as after a write under Docker
		if err := copyTree(ctx, to, m.aside+rel); err != nil {
			return err
		}
		return overwrite(from, to)
	case !isFile && !entry.IsDir() && entry.Type() != fs.ModeSymlink: // a socket or a pipe
		return nil
	}
	if err := m.remove(ctx, rel); err != nil {
		return err
	}
	if err := copyEntry(ctx, from, to); err != nil || !entry.IsDir() {
		return err
	}
	return fs.SkipDir
}

// isMountPoint reports whether a path is empty, as those are that the runtime creates for a nested mount.
func isMountPoint(name string, info fs.FileInfo) bool {
	if !info.IsDir() {
		return info.Size() == 0
	}
	entries, err := os.ReadDir(name)
	return err == nil && len(entries) == 0
}

func (m checkoutMerge) remove(ctx context.Context, rel string) error {
	if _, err := os.Lstat(m.checkout + rel); err != nil {
		return nil
	}
	if err := copyEntry(ctx, m.checkout+rel, m.aside+rel); err != nil {
		return err
	}
	return os.RemoveAll(m.checkout + rel)
}

// copyEntry copies a file, a directory or a link.
func copyEntry(ctx context.Context, from, to string) error {
	target, err := os.Readlink(from)
	if err != nil {
		return copyTree(ctx, from, to)
	}
	if err := prepareAside(to); err != nil {
		return err
	}
	return os.Symlink(target, to)
}

// isSameEntry reports whether two paths are links to the same target, or files with the same content.
func isSameEntry(a, b string) bool {
	first, errA := os.Lstat(a)
	second, errB := os.Lstat(b)
	if errA != nil || errB != nil || first.Mode().Type() != second.Mode().Type() || first.Size() != second.Size() {
		return false
	}
	if first.Mode().IsRegular() {
		return hasSameContent(a, b)
	}
	targetA, errA := os.Readlink(a)
	targetB, errB := os.Readlink(b)
	return errA == nil && errB == nil && targetA == targetB
}

func overwrite(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Sync(), out.Close())
}

// discardWrittenFiles sets the node's copies aside. The tasks of a later adoption would otherwise get them instead of
// what Docker has written by then.
func (a *Adoption) discardWrittenFiles(j *journal, stack, label string) error {
	dir := j.Shapes[stack].WrittenDir
	if _, err := os.Lstat(dir); err != nil {
		return nil
	}
	aside := filepath.Join(a.journalDir(), stack+"."+label+"-"+timestamp(time.Now()))
	a.Logf("kept the stack's repository files in %s", aside)
	return os.Rename(dir, aside)
}
