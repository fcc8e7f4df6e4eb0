// Package checkout reads the files of a commit or work tree for rendering. It confines each path to the repository,
// applies size limits, and records what was read so that the result can be cached.
package checkout

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Tree gives access to the files of a repository and to nothing else. Paths are relative to the root and use
// slashes. Each path that is read or probed is recorded for the cache. A Tree is not safe for concurrent use; see
// [Tree.Fork].
type Tree struct {
	Root     string // absolute, without symbolic links
	Limits   Limits
	hash     func(string) (string, bool)
	omitted  []manifest.Problem           // see Config
	links    map[string]map[string]string // Config.Links, by directory and name
	Canceled func() error                 // the error of the load's context
	ignored  map[string]bool              // see Config

	// The remaining fields belong to one rendering; see Fork.
	accessed  map[string]bool
	contents  map[string]Content
	hashed    Digests
	earlier   Digests // see ReuseDigests
	bytesRead int64
	Hidden    map[string]bool // ignored paths that were requested
	Encrypted map[string]bool // mounted files with SOPS ciphertext
	// NamesCommit is set once a file was read that matches [CommitVariable].
	NamesCommit bool
}

// CommitVariable matches the names of the variables that describe the commit.
var CommitVariable = regexp.MustCompile(`GITOPS_(COMMIT|TAG)`)

// Config describes a checkout. The fields are those of render.Options.
type Config struct {
	Root    string
	Limits  Limits
	Hash    func(path string) (string, bool) // nil for a work tree
	Omitted []manifest.Problem
	Links   map[string]string
	Ignored []string
}

// Open returns the tree of a checkout. Long reads stop when ctx ends.
func Open(ctx context.Context, c Config) (*Tree, error) {
	root, err := filepath.EvalSymlinks(c.Root)
	if err == nil {
		root, err = filepath.Abs(root)
	}
	if err != nil {
		return nil, fmt.Errorf("open the checkout: %w", err)
	}
	t := (&Tree{Root: root, Limits: c.Limits, Canceled: ctx.Err, hash: c.Hash, omitted: c.Omitted}).Fork()
	if c.Hash == nil {
		t.omitted = slices.Concat(c.Omitted, t.submodules())
	}
	t.links = map[string]map[string]string{}
	for name, target := range c.Links {
		if t.links[path.Dir(name)] == nil {
			t.links[path.Dir(name)] = map[string]string{}
		}
		t.links[path.Dir(name)][path.Base(name)] = target
	}
	t.ignored = map[string]bool{}
	for _, name := range c.Ignored {
		t.ignored[path.Clean(name)] = true
	}
	return t, nil
}

// Fork returns a tree of the same files that has read nothing yet.
func (t *Tree) Fork() *Tree {
	fork := *t
	fork.accessed, fork.bytesRead = map[string]bool{}, 0
	fork.contents, fork.hashed = map[string]Content{}, Digests{}
	fork.Hidden, fork.Encrypted = map[string]bool{}, map[string]bool{}
	return &fork
}

// ResetReadLimit stops counting earlier reads toward [MaxStackRead].
func (t *Tree) ResetReadLimit() { t.bytesRead = 0 }

// UsedPaths returns the paths that were read or probed, and those whose whole content is used. Both are sorted.
func (t *Tree) UsedPaths() (read, mounted []string) {
	return slices.Sorted(maps.Keys(t.accessed)), slices.Sorted(maps.Keys(t.contents))
}

// AccessedHashes returns the object hash of each path that was read or probed. It is empty for an absent path.
// The tree must be that of a commit.
func (t *Tree) AccessedHashes() map[string]string {
	hashes := make(map[string]string, len(t.accessed)+len(t.hashed))
	for name, file := range t.hashed {
		hashes[name] = file.object
	}
	for name := range t.accessed {
		hashes[name], _ = t.hash(name)
	}
	return hashes
}

// recordAccess records that the result depends on a path.
func (t *Tree) recordAccess(rel string) { t.accessed[rel] = true }

// Abs returns the path of a file on this machine. Reading it directly bypasses the limits and the cache.
func (t *Tree) Abs(rel string) string { return filepath.Join(t.Root, filepath.FromSlash(rel)) }

// Rel converts an absolute path back, and reports whether it is below the root.
func (t *Tree) Rel(abs string) (string, bool) {
	abs = filepath.Clean(abs)
	if abs == t.Root {
		return ".", true
	}
	rest, ok := strings.CutPrefix(abs, strings.TrimSuffix(t.Root, string(filepath.Separator))+string(filepath.Separator))
	return filepath.ToSlash(rest), ok
}

// Resolve follows the symbolic links of a path. The error is [ErrOutside], or wraps [fs.ErrNotExist] if the path is
// inside the repository but does not exist.
func (t *Tree) Resolve(rel string) (string, error) {
	rel = path.Clean(rel)
	if strings.ContainsRune(rel, 0) || !IsInside(rel) || isInGitDir(rel) {
		return "", ErrOutside
	}
	t.recordAccess(rel)
	if t.isIgnored(rel) {
		return "", fmt.Errorf("%s: %w", rel, fs.ErrNotExist)
	}
	abs, err := filepath.EvalSymlinks(t.Abs(rel))
	if err != nil {
		return "", t.explainUnresolved(rel, err)
	}
	resolved, ok := t.Rel(abs)
	if !ok || isInGitDir(resolved) {
		return "", ErrOutside
	}
	if resolved != rel {
		if t.isIgnored(resolved) {
			return "", omittedError{rel}
		}
		if target, err := os.Readlink(t.Abs(rel)); err == nil && (manifest.IsWithin(rel, resolved) || filepath.IsAbs(target)) {
			return "", linkError{rel, target}
		}
		// The result also depends on each link along the path.
		t.recordAccess(resolved)
		for p := path.Dir(rel); p != "."; p = path.Dir(p) {
			t.recordAccess(p)
		}
	}
	return resolved, nil
}

// explainUnresolved returns the error for a path whose links could not be followed.
func (t *Tree) explainUnresolved(rel string, err error) error {
	switch {
	case strings.Contains(err.Error(), "too many links"):
		return fmt.Errorf("symbolic link %s forms a loop; replace it with a file", rel)
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("resolve %s: %w", rel, WithoutPath(err))
	case t.links[path.Dir(rel)][path.Base(rel)] != "":
		return linkError{rel, t.links[path.Dir(rel)][path.Base(rel)]}
	case t.IsInCommit(rel):
		return omittedError{rel}
	}
	if rel != "." { // the part that exists must not lead outside either
		if _, err := t.Resolve(path.Dir(rel)); errors.Is(err, ErrOutside) || errors.As(err, &omittedError{}) ||
			errors.As(err, &linkError{}) {
			return err
		}
	}
	target, err := os.Readlink(t.Abs(rel))
	if err == nil && (filepath.IsAbs(target) || !IsInside(path.Join(path.Dir(rel), target))) {
		return ErrOutside
	} else if err == nil {
		return linkError{rel, target}
	}
	return fmt.Errorf("%s: %w", rel, fs.ErrNotExist)
}

// IsInCommit reports whether the commit has a path, even if the checkout lacks it.
func (t *Tree) IsInCommit(rel string) bool {
	if t.hash == nil {
		return false
	}
	_, has := t.hash(rel)
	return has
}

// IsInside reports whether a clean path is relative and stays below the root.
func IsInside(rel string) bool {
	return !path.IsAbs(rel) && rel != ".." && !strings.HasPrefix(rel, "../")
}

func isInGitDir(rel string) bool { return slices.Contains(strings.Split(rel, "/"), ".git") }

// Stat describes the file that a path resolves to.
func (t *Tree) Stat(rel string) (fs.FileInfo, error) {
	resolved, err := t.Resolve(rel)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(t.Abs(resolved))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", rel, WithoutPath(err))
	}
	return info, nil
}

// IsAbsent reports whether a path does not exist. A path that is unreadable or was omitted is not absent.
func (t *Tree) IsAbsent(rel string) bool {
	_, err := t.Stat(rel)
	return errors.Is(err, fs.ErrNotExist)
}

// open opens a regular file of the tree.
func (t *Tree) open(rel string) (*os.File, fs.FileInfo, error) {
	info, err := t.Stat(rel)
	switch {
	case err != nil:
		return nil, nil, err
	case info.IsDir():
		return nil, nil, fmt.Errorf("%s is a directory, not a file", rel)
	case !info.Mode().IsRegular():
		return nil, nil, fmt.Errorf("%s is not a regular file", rel)
	}
	f, err := os.Open(t.Abs(rel))
	if err != nil {
		return nil, nil, fmt.Errorf("read %s: %w", rel, WithoutPath(err))
	}
	return f, info, nil
}

// Read returns the content of a file that is to be parsed, up to [Limits.FileSize].
func (t *Tree) Read(rel string) ([]byte, error) {
	if limit := max(MaxStackRead, 2*t.Limits.FileSize); t.bytesRead > limit {
		return nil, LimitError{fmt.Sprintf("the stack parses more than %s of files; split it", manifest.Bytes(limit))}
	}
	f, _, err := t.open(rel)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, t.Limits.FileSize+1))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", rel, WithoutPath(err))
	}
	t.bytesRead += int64(len(data))
	if int64(len(data)) > t.Limits.FileSize {
		return nil, LimitError{fmt.Sprintf("%s exceeds the limit of %s for a parsed file; split it, "+
			"or mount long values as files", rel, manifest.Bytes(t.Limits.FileSize))}
	}
	t.NamesCommit = t.NamesCommit || CommitVariable.Match(data)
	if isGitCrypt(data) {
		return nil, gitCryptError(rel)
	}
	return data, checkPointer(rel, data)
}

// Digest returns the SHA-256 digest that identifies a blob.
func Digest(data []byte) string {
	sum := sha256.Sum256(data)
	return "sha256:" + hex.EncodeToString(sum[:])
}
