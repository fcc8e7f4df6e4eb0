package render

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// misnamedFile is a file whose name is almost one that gitopsd looks for.
type misnamedFile struct{ path, meant string }

// findMisnamed returns the first file that is at most two edits away from one of the names. A name with a prefix or
// suffix, such as compose.yaml~, was set aside on purpose.
func findMisnamed(dir string, entries []fs.DirEntry, names []string) misnamedFile {
	for _, e := range entries {
		if e.IsDir() || slices.ContainsFunc(names, func(name string) bool { return strings.Contains(e.Name(), name) }) {
			continue
		}
		if meant := diag.Nearest(e.Name(), names); meant != "" {
			return misnamedFile{path.Join(dir, e.Name()), meant}
		}
	}
	return misnamedFile{}
}

// keepMisnamedStack fails the stack that was deployed from a directory, which would otherwise be pruned.
func (w *walker) keepMisnamedStack(dir string, file misnamedFile) {
	if file.path == "" || w.isExcluded(file.path) {
		return
	}
	at := slices.IndexFunc(w.deployed(), func(s manifest.DeployedStack) bool { return s.Dir == dir })
	if at < 0 {
		return
	}
	name := w.deployed()[at].Name
	w.addPlan(dir, &directory{name: name, files: []string{file.path}, problem: &manifest.Problem{
		Severity: manifest.Error, Rule: "layout-misnamed", File: file.path,
		Message: fmt.Sprintf("this file's name looks like a typo of %s; rename it, or delete it to remove the stack",
			file.meant),
	}})
	w.plans[len(w.plans)-1].Name = name
}

// noteIgnoredSettings reports a gitops.yml, and a similar name if there is no gitops.yaml.
func (l *Loader) noteIgnoredSettings(file string) {
	other := strings.TrimSuffix(file, ".yaml") + ".yml"
	if l.tree.IsAbsent(other) {
		if !l.tree.IsAbsent(file) {
			return
		}
		entries, _ := l.tree.ReadDir(l.base) // discovery reports the error
		if other = findMisnamed(l.base, entries, []string{settings.FileName}).path; other == "" {
			return
		}
	}
	l.problems = append(l.problems, manifest.Problem{
		Severity: manifest.Notice, Rule: "settings", File: other,
		Message: fmt.Sprintf("this file is ignored; rename it to %s if it configures gitopsd", settings.FileName),
	})
}
