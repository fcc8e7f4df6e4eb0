package git

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"

	"github.com/go-git/go-git/v5/plumbing"
)

// CreateRepository writes a bare repository whose only commit has one file, without needing Git.
func CreateRepository(dir, name string, content []byte) error {
	files := map[string][]byte{"HEAD": []byte("ref: refs/heads/main\n")}
	add := func(kind plumbing.ObjectType, data []byte) plumbing.Hash {
		id := plumbing.ComputeHash(kind, data)
		object := bytes.Join([][]byte{fmt.Appendf(nil, "%s %d", kind, len(data)), data}, []byte{0})
		files[filepath.Join("objects", id.String()[:2], id.String()[2:])] = compressObject(object)
		return id
	}
	tree := add(plumbing.TreeObject, encodeTree(map[string]leaf{name: {"100644", add(plumbing.BlobObject, content)}}))
	const commit = "tree %s\nauthor %[2]s\ncommitter %[2]s\n\nAdd %s\n"
	tip := add(plumbing.CommitObject, fmt.Appendf(nil, commit, tree, "gitopsd <gitopsd@localhost> 0 +0000", name))
	files["refs/heads/main"] = []byte(tip.String() + "\n")
	for path, data := range files {
		path = filepath.Join(dir, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(path, data, 0o600); err != nil {
			return err
		}
	}
	return nil
}
