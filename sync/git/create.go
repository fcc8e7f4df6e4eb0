package git

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/go-git/go-git/v5/plumbing"
)

// CreateRepository writes a bare repository whose only commit has one file, without needing Git.
func CreateRepository(dir, name string, content []byte) error {
	if err := os.MkdirAll(filepath.Join(dir, "refs", "heads"), 0o700); err != nil {
		return err
	}
	objects := openObjects(context.Background(), dir, "", 0)
	defer objects.close()
	e := newTreeEditor(objects, Limits{})
	file := leaf{modeFile, e.create(plumbing.BlobObject, content)}
	tree := e.create(plumbing.TreeObject, encodeTree(map[string]leaf{name: file}))
	first := NewCommit{Author: "gitopsd <gitopsd@localhost>", When: time.Unix(0, 0), Message: "Add " + name}
	tip, err := e.commitTree(first, tree)
	if err != nil {
		return err
	}
	if err := e.store(); err != nil {
		return err
	}
	if err := writeFile(filepath.Join(dir, "refs", "heads", "main"), []byte(tip.String()+"\n")); err != nil {
		return err
	}
	return writeFile(filepath.Join(dir, "HEAD"), []byte("ref: refs/heads/main\n"))
}
