package git

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/objfile"
	"github.com/go-git/go-git/v5/storage/memory"
)

// maxEdited is the size limit of a file that is merged or edited.
const maxEdited = 1 << 20

// leaf is a tree entry without its name. The zero leaf is an absent entry.
type leaf struct {
	mode string
	id   plumbing.Hash
}

func (l leaf) exists() bool { return l.mode != "" }

func (l leaf) isRegular() bool { return strings.HasPrefix(l.mode, "100") }

// split returns the entry as a file and as a directory. At most one of them is not empty.
func (l leaf) split() (file leaf, dir plumbing.Hash) {
	if l.mode == modeDir {
		return leaf{}, l.id
	}
	return l, emptyTree
}

type fileChange struct{ old, new leaf }

// treeEditor compares trees and derives new ones in memory.
type treeEditor struct {
	objects *objectStore
	limits  Limits
	created *memory.Storage
	visited int // differing entries so far
}

func newTreeEditor(objects *objectStore, limits Limits) *treeEditor {
	return &treeEditor{objects: objects, limits: limits, created: memory.NewStorage()}
}

func (e *treeEditor) create(kind plumbing.ObjectType, data []byte) plumbing.Hash {
	id, _ := e.created.SetEncodedObject(newObject(kind, data)) // fails only for an unknown type
	return id
}

func (e *treeEditor) readTree(id plumbing.Hash) (map[string]leaf, error) {
	entries, err := readTree(e.objects, id)
	if err != nil {
		return nil, err
	}
	leaves := make(map[string]leaf, len(entries))
	for _, entry := range entries {
		if kind, why := classifyName(entry.name); kind == nameUnsafe {
			return nil, fail(Hostile, "a name in tree "+id.String()+" "+why, "")
		}
		leaves[entry.name] = leaf{entry.mode, entry.id}
	}
	return leaves, e.objects.ctx.Err()
}

func (e *treeEditor) readFile(file leaf) ([]byte, error) {
	return readObject(e.objects, plumbing.BlobObject, file.id, maxEdited)
}

// find returns the file at a path, without following links.
func (e *treeEditor) find(dir plumbing.Hash, name string) (file leaf, err error) {
	for part := range strings.SplitSeq(name, "/") {
		leaves, err := e.readTree(dir)
		if err != nil {
			return leaf{}, err
		}
		file, dir = leaves[part].split()
	}
	return file, nil
}

// diff adds the files that differ between two trees to changes.
func (e *treeEditor) diff(dir string, from, to plumbing.Hash, changes map[string]fileChange) error {
	if from == to {
		return nil
	}
	before, err := e.readTree(from)
	if err != nil {
		return err
	}
	after, err := e.readTree(to)
	if err != nil {
		return err
	}
	all := maps.Clone(before)
	maps.Copy(all, after)
	for name := range all {
		if before[name] == after[name] {
			continue
		}
		if e.visited++; e.visited > e.limits.Entries || strings.Count(dir, "/") > e.limits.Depth {
			return fail(TooLarge, "the commits differ in too many files or directory levels", "update the branch")
		}
		oldFile, oldDir := before[name].split()
		newFile, newDir := after[name].split()
		if oldFile != newFile {
			changes[path.Join(dir, name)] = fileChange{oldFile, newFile}
		}
		if err := e.diff(path.Join(dir, name), oldDir, newDir, changes); err != nil {
			return err
		}
	}
	return nil
}

// apply returns a tree with files replaced, added or removed.
func (e *treeEditor) apply(tree plumbing.Hash, files map[string]leaf) (plumbing.Hash, error) {
	before, err := e.readTree(tree)
	if err != nil {
		return tree, err
	}
	nested := map[string]map[string]leaf{}
	for name, file := range files {
		first, rest, isNested := strings.Cut(name, "/")
		if nested[first] == nil {
			nested[first] = map[string]leaf{}
		}
		if isNested {
			nested[first][rest] = file
		}
	}
	after := maps.Clone(before)
	for name, below := range nested {
		file, dir := before[name].split()
		if replacement, ok := files[name]; ok {
			file = replacement
		}
		if len(below) > 0 {
			if dir, err = e.apply(dir, below); err != nil {
				return tree, err
			}
		}
		after[name] = file
		if dir == emptyTree {
			continue
		}
		if file.exists() {
			return tree, conflictIn(name)
		}
		after[name] = leaf{modeDir, dir}
	}
	return e.create(plumbing.TreeObject, encodeTree(after)), nil
}

func encodeTree(leaves map[string]leaf) (data []byte) {
	sortKey := func(name string) string {
		if leaves[name].mode == modeDir {
			return name + "/"
		}
		return name
	}
	inGitOrder := func(a, b string) int { return strings.Compare(sortKey(a), sortKey(b)) }
	for _, name := range slices.SortedFunc(maps.Keys(leaves), inGitOrder) {
		if l := leaves[name]; l.exists() {
			data = append(fmt.Appendf(data, "%s %s\x00", l.mode, name), l.id[:]...)
		}
	}
	return data
}

// store writes the created objects as loose objects. They are never announced to a server.
func (e *treeEditor) store() error {
	for id, o := range e.created.Objects {
		if e.objects.has(id) {
			continue
		}
		dir := filepath.Join(e.objects.dir, "objects", id.String()[:2])
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		var loose bytes.Buffer
		w := objfile.NewWriter(&loose)
		if err := w.WriteHeader(o.Type(), o.Size()); err != nil {
			return err
		}
		_, err := w.Write(contentOf(o))
		if err := errors.Join(err, w.Close()); err != nil {
			return err
		}
		if err := writeFile(filepath.Join(dir, id.String()[2:]), loose.Bytes()); err != nil {
			return err
		}
	}
	return nil
}
