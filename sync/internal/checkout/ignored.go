package checkout

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

// isIgnored reports whether Git ignores a path of the work tree, and records it if it exists.
func (t *Tree) isIgnored(rel string) bool {
	for p := rel; len(t.ignored) > 0 && p != "."; p = path.Dir(p) {
		if t.ignored[p] {
			if _, err := os.Lstat(t.Abs(rel)); err == nil {
				t.Hidden[rel] = true
			}
			return true
		}
	}
	return false
}

// ReadDir lists a directory without the entries that Git ignores. The path must come from [Tree.Resolve], which
// confines and records it.
func (t *Tree) ReadDir(dir string) ([]fs.DirEntry, error) {
	list, err := os.ReadDir(t.Abs(dir))
	if len(t.ignored) == 0 {
		return list, err
	}
	return slices.DeleteFunc(list, func(e fs.DirEntry) bool { return t.isIgnored(path.Join(dir, e.Name())) }), err
}

// IsIgnoredByGit reports whether a committed .gitignore covers a path that the tree lacks. It only
// selects messages, so it leaves out escapes and ** inside a pattern.
func (t *Tree) IsIgnoredByGit(name string) bool {
	isIgnored, parts := t.isIgnored(name), strings.Split(name, "/")
	for depth := range parts {
		data, _ := t.Read(path.Join(path.Join(parts[:depth]...), ".gitignore"))
		for line := range strings.Lines(string(data)) {
			pattern, isNegated := strings.CutPrefix(strings.TrimSpace(line), "!")
			if matchesIgnorePattern(pattern, parts[depth:]) {
				isIgnored = !isNegated
			}
		}
	}
	return isIgnored
}

// matchesIgnorePattern reports whether a pattern matches a path or one of its directories.
func matchesIgnorePattern(pattern string, parts []string) bool {
	pattern, isAnywhere := strings.CutPrefix(strings.TrimSuffix(pattern, "/"), "**/")
	isAnywhere = isAnywhere || !strings.Contains(pattern, "/")
	pattern = strings.TrimPrefix(pattern, "/")
	length := strings.Count(pattern, "/") + 1
	for start := 0; start+length <= len(parts) && (start == 0 || isAnywhere); start++ {
		if isMatch, _ := path.Match(pattern, path.Join(parts[start:start+length]...)); isMatch {
			return true
		}
	}
	return false
}

// HiddenPaths returns the ignored paths that exist and were requested, sorted.
func (t *Tree) HiddenPaths() []string { return slices.Sorted(maps.Keys(t.Hidden)) }

// WithIgnored returns a fork that also reads the files that Git ignores.
func (t *Tree) WithIgnored() *Tree {
	fork := t.Fork()
	fork.ignored = nil
	return fork
}
