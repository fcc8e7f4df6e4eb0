package checkout

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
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

// IsIgnoredByGit reports whether a committed .gitignore covers a path that the tree lacks. It
// leaves out escapes and ** inside a pattern.
func (t *Tree) IsIgnoredByGit(name string) bool {
	isIgnored, parts := t.isIgnored(name), strings.Split(name, "/")
	for depth := range parts {
		for line := range strings.Lines(t.readGitignore(path.Join(parts[:depth]...))) {
			pattern, isNegated := strings.CutPrefix(strings.TrimSpace(line), "!")
			if matchesIgnorePattern(pattern, parts[depth:]) {
				isIgnored = !isNegated
			}
		}
	}
	return isIgnored
}

// readGitignore returns the .gitignore of a directory, or "". The result does not depend on the directory's other files,
// as it would after a failed read.
func (t *Tree) readGitignore(dir string) string {
	name := path.Join(dir, ".gitignore")
	if t.hash != nil && !t.IsInCommit(name) {
		t.recordAccess(name)
		return ""
	}
	data, _ := t.Read(name) // an unreadable one ignores nothing
	return string(plain.Text(data))
}

// maxNamedFiles limits the result of [Tree.NamedIgnoredFiles].
const maxNamedFiles = 200

// NamedIgnoredFiles returns the absent paths in a directory that a .gitignore names without wildcards. A path counts in
// the directory's own .gitignore and in those above it. A bare name applies anywhere, so it counts only in the former.
func (t *Tree) NamedIgnoredFiles(dir string) (files []string) {
	for at := dir; IsInside(at); at = path.Dir(at) {
		for line := range strings.Lines(t.readGitignore(at)) {
			pattern := strings.TrimSpace(line)
			isLiteral := pattern != "" && !strings.ContainsAny(pattern, `*?[\`) && !strings.ContainsAny(pattern[:1], "#!")
			isPlaced := at == dir || strings.Contains(pattern, "/")
			name := path.Join(at, pattern)
			isInside := name != dir && IsInside(name) && manifest.IsWithin(name, dir)
			if isLiteral && isPlaced && isInside && !strings.HasSuffix(pattern, "/") && len(files) < maxNamedFiles {
				files = append(files, name)
			}
		}
		if at == "." {
			break
		}
	}
	return slices.DeleteFunc(files, func(name string) bool {
		return !t.IsAbsent(name) || !t.Fork().IsIgnoredByGit(name) // a fork's reads count toward no limit
	})
}

// IgnoredTarget returns the file that a committed symbolic link leads to, if a .gitignore covers that. Otherwise it
// returns "".
func (t *Tree) IgnoredTarget(link string) string {
	target := t.links[path.Dir(link)][path.Base(link)]
	if _, err := t.Resolve(path.Dir(link)); err == nil && target == "" {
		target, _ = os.Readlink(t.Abs(link)) // only a work tree has such a link
	}
	name := path.Join(path.Dir(link), target)
	if target == "" || path.IsAbs(target) || !t.IsAbsent(name) || !t.IsIgnoredByGit(name) {
		return ""
	}
	return name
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
