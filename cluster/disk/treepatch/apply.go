package treepatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// change is a differing path with its kind in each tree.
type change struct {
	name       string
	want, have uint32
}

// Apply makes some paths of the live tree equal to the source, and does not flush them. It can be repeated after an
// interruption at any point. It continues after an error, and returns the first one.
func (p *Patch) Apply(ctx context.Context, paths []string) error {
	if err := p.applyMoves(ctx); err != nil {
		return err
	}
	changes, links, failure := p.listChanges(ctx, paths)
	if failure != nil {
		return failure
	}
	for _, c := range slices.Backward(changes) {
		if err := p.step(ctx); err != nil {
			return err
		}
		if c.have != 0 && c.have != c.want {
			removeErr := p.remove(c)
			failure = cmp.Or(failure, removeErr)
		}
	}
	failed := map[string]bool{}
	for _, c := range changes {
		if err := p.step(ctx); err != nil {
			return err
		}
		failed[c.name] = failed[path.Dir(c.name)] // a link may still be in the place of the parent
		if c.want != 0 && !failed[c.name] {
			err := p.write(ctx, c.name, links)
			failed[c.name] = err != nil
			failure = cmp.Or(failure, err)
		}
	}
	for _, c := range slices.Backward(changes) { // last, because changing its entries changes a directory's time
		if c.want == unix.S_IFDIR && !failed[c.name] {
			dir, err := lookUp(p.Source, c.name, true)
			if err == nil {
				err = copyMetadata(dir, filepath.Join(p.Live, c.name))
			}
			failure = cmp.Or(failure, err)
		}
	}
	return failure
}

// listChanges also returns the source's files that have several names, each with an unchanged name or "".
func (p *Patch) listChanges(ctx context.Context, paths []string) (changes []change, links map[inode]string, err error) {
	links = map[inode]string{}
	listed := make(map[string]change, len(paths))
	for _, name := range paths {
		if !filepath.IsLocal(name) {
			return nil, nil, fmt.Errorf("%q is outside the directory", name)
		}
		parent, isListed := listed[path.Dir(name)]
		want, sourceErr := lookUp(p.Source, name, !isListed || parent.want == unix.S_IFDIR)
		have, liveErr := lookUp(p.Live, name, !isListed || parent.have == unix.S_IFDIR)
		if err := cmp.Or(sourceErr, liveErr, p.step(ctx)); err != nil {
			return nil, nil, err
		}
		listed[name] = change{name, want.kind(), have.kind()}
		changes = append(changes, listed[name])
		if want.kind() == unix.S_IFREG && want.Nlink > 1 {
			links[want.inode()] = ""
		}
	}
	if len(links) == 0 {
		return changes, links, nil
	}
	var visit func(name string) error
	visit = func(name string) error {
		e, err := lookUp(p.Source, name, true)
		if err = cmp.Or(err, p.step(ctx)); err != nil {
			return err
		}
		if _, isWanted := links[e.inode()]; isWanted && listed[name].name == "" {
			links[e.inode()] = name
		}
		children, err := p.children(name, e)
		for _, child := range children {
			if err := visit(child); err != nil {
				return err
			}
		}
		return err
	}
	return changes, links, visit(".")
}

// remove keeps a directory that has other entries than the compared ones, unless a file must take its place.
func (p *Patch) remove(c change) error {
	err := os.Remove(filepath.Join(p.Live, c.name))
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTEMPTY) && c.want == 0 {
		return nil
	}
	return err
}

// write creates or updates a path. It leaves the metadata of a directory to its caller.
func (p *Patch) write(ctx context.Context, name string, links map[inode]string) error {
	want, sourceErr := lookUp(p.Source, name, true)
	have, liveErr := lookUp(p.Live, name, true)
	if err := cmp.Or(sourceErr, liveErr); err != nil {
		return err
	}
	if want.isDir() {
		if have.isDir() {
			return nil
		}
		return p.create(ctx, want, have.path)
	}
	first, hasLinks := links[want.inode()]
	if hasLinks && first == "" {
		links[want.inode()] = name
	}
	isReused, err := p.update(ctx, want, have, first)
	if err == nil && !isReused {
		err = p.replace(ctx, want, have, first)
	}
	if err != nil {
		return err
	}
	return copyMetadata(want, have.path)
}

// update gives a live file its content in place, if that affects no other name of it. first is a name in the live tree
// that the file is to share its inode with, or "".
func (p *Patch) update(ctx context.Context, want, have *entry, first string) (isReused bool, err error) {
	switch {
	case want.kind() != have.kind():
		return false, nil
	case want.kind() != unix.S_IFREG:
		return hasSameMetadata(want, have), nil
	case p.hasSameContent(ctx, want, have):
		return true, nil
	case have.Nlink > 1 || first != "":
		return false, ctx.Err()
	}
	err = p.copyContent(ctx, want, have, 0)
	if errors.Is(err, unix.ETXTBSY) { // it is a running program
		return false, nil
	}
	return true, err
}

func (p *Patch) replace(ctx context.Context, want, have *entry, first string) error {
	if err := unix.Unlink(have.path); err != nil && !errors.Is(err, unix.ENOENT) {
		return &fs.PathError{Op: "remove", Path: have.path, Err: err}
	}
	existing := ""
	if first != "" {
		existing = filepath.Join(p.Live, first)
	} else if p.ConsumesSource && want.Nlink == 1 { // another name may be linked into the saved tree
		existing = want.path
	}
	if existing != "" && os.Link(existing, have.path) == nil {
		return nil
	}
	return p.create(ctx, want, have.path)
}
