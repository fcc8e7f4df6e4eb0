package blob

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// layout identifies a folder with laid-out content, or a blob.
type layout struct {
	kind   string // treesDir, filesDir or blobsDir
	digest string
	owner  string // derived from the name of the stack; empty if the folder belongs to none
}

// ownerLength is the number of hex digits that identify a stack.
const ownerLength = 16

func layoutOf(stack, digest string, isDir bool) layout {
	l := layout{kind: filesDir, digest: digest}
	if isDir {
		l.kind = treesDir
	}
	if stack != "" {
		l.owner = Digest([]byte(stack))[len(prefix):][:ownerLength]
	}
	return l
}

// dir returns the path inside the store.
func (l layout) dir() string {
	return l.kind + "/" + strings.TrimSuffix(strings.TrimPrefix(l.digest, prefix)+"."+l.owner, ".")
}

// mounted returns the path inside the store that a container mounts.
func (l layout) mounted(exec bool) string {
	switch {
	case l.kind == treesDir:
		return l.dir()
	case exec:
		return l.dir() + "/program"
	}
	return l.dir() + "/file"
}

// LaidOut returns the path that MaterialiseFor returns without a stack, without creating anything.
func (s *Store) LaidOut(digest string, isDir, exec bool) string {
	return filepath.Join(s.opts.Dir, layoutOf("", digest, isDir).mounted(exec))
}

// LaidOutFor returns the path that the containers of a stack mount. Up to 0.5.0, all stacks shared one.
func (s *Store) LaidOutFor(stack, digest string, isDir, exec bool) string {
	l := layoutOf(stack, digest, isDir)
	if _, err := os.Lstat(filepath.Join(s.opts.Dir, l.dir())); err != nil {
		l.owner = ""
	}
	return filepath.Join(s.opts.Dir, l.mounted(exec))
}

// kept lists the blobs, or what was laid out.
func (s *Store) kept(kind string) ([]layout, error) {
	list, err := fs.ReadDir(s.root.FS(), kind)
	var found []layout
	for _, d := range list {
		if hex, owner, _ := strings.Cut(d.Name(), "."); Valid(prefix + hex) {
			found = append(found, layout{kind, prefix + hex, owner})
		}
	}
	return found, err
}
