package compose

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RuleIgnored is the rule of the notice that names the files left out by [Options.Ignored].
const RuleIgnored = "file-ignored"

// maxListed bounds the paths in one message.
const maxListed = 10

// hides reports whether Git ignores a path of the work tree, and records it if it exists.
func (t *checkout) hides(rel string) bool {
	for p := rel; len(t.ignored) > 0 && p != "."; p = path.Dir(p) {
		if t.ignored[p] {
			if _, err := os.Lstat(t.abs(rel)); err == nil {
				t.hidden[rel] = true
			}
			return true
		}
	}
	return false
}

// readDir lists a directory without the entries that Git ignores.
func (t *checkout) readDir(dir string) ([]fs.DirEntry, error) {
	list, err := os.ReadDir(t.abs(dir))
	if len(t.ignored) == 0 {
		return list, err
	}
	return slices.DeleteFunc(list, func(e fs.DirEntry) bool { return t.hides(path.Join(dir, e.Name())) }), err
}

// withIgnored returns a tree that also reads the files that Git ignores.
func (l *loading) withIgnored() *checkout {
	t := l.fork()
	t.ignored = nil
	return t
}

func ignoredNotice(paths []string) []manifest.Problem {
	if len(paths) == 0 {
		return nil
	}
	list := strings.Join(paths[:min(len(paths), maxListed)], ", ")
	if len(paths) > maxListed {
		list += fmt.Sprintf(" and %d more", len(paths)-maxListed)
	}
	return []manifest.Problem{{
		Severity: manifest.Notice, Rule: RuleIgnored, File: paths[0],
		Message: "ignored by Git and left out, as in a commit: " + list,
	}}
}

// ignoredByDiscovery lists the ignored paths that discovery would have used.
func (l *loading) ignoredByDiscovery() []string {
	return slices.DeleteFunc(sortedKeys(l.tree.hidden), func(name string) bool {
		list, _ := os.ReadDir(l.tree.abs(name)) // nil for a file
		files, _ := l.pick(name, list)
		return len(files) == 0 && name != l.settingsPath() && !isComposeFile(l.withIgnored(), name)
	})
}

// substituteCommitted is substitute without the variables that compose-go found by itself in the
// ignored .env of an included file.
func (s *scanner) substituteCommitted(text string, lookup template.Mapping) (string, error) {
	if len(s.tree.hidden) == 0 {
		return s.substitute(text, lookup)
	}
	return s.substitute(text, func(name string) (string, bool) {
		for _, u := range s.units {
			if _, ok := u.vars.lookup(name); ok {
				return lookup(name)
			}
		}
		return "", false
	})
}
