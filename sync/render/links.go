package render

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports the stacks behind symbolic links. Discovery follows no link, because one such as current -> v2
// would start a second copy of a stack.

const linkRule = "layout-linked"

// link is a symbolic link that discovery did not follow.
type link struct {
	path      string
	stackDirs []string // as reached through the link
}

func (w *walker) addLinks(d *directory) {
	for _, name := range d.links {
		if w.isExcluded(name) {
			continue
		}
		found := link{path: name}
		if target, err := w.tree.Resolve(name); err == nil {
			found.stackDirs = w.findLinkedStacks(name, target)
		}
		w.links = append(w.links, found)
	}
}

// findLinkedStacks returns the directories with a stack at or below dir, which resolves to target. It never fails the load.
func (w *walker) findLinkedStacks(dir, target string) (dirs []string) {
	if w.linkedDirCount++; w.linkedDirCount > w.opts.Limits.Directories || w.isExcluded(dir) {
		return nil
	}
	d, err := w.readDirectory(target)
	if err != nil { // such as for a file
		return nil
	}
	w.dirs[target] = d
	if len(d.files) > 0 {
		return []string{dir}
	}
	for _, name := range d.subdirs {
		dirs = append(dirs, w.findLinkedStacks(path.Join(dir, path.Base(name)), name)...)
	}
	return dirs
}

// checkLinks fails each deployed stack whose directory is now behind a link, which would otherwise be pruned. Any other
// link that hides a stack gets a notice.
func (l *Loader) checkLinks(plans []Plan, found []*Rendering) (failed []*Rendering, notices []manifest.Problem) {
	isHidden := func(dir string) bool {
		target, err := l.tree.Resolve(dir)
		isPlanned := slices.ContainsFunc(plans, func(p Plan) bool { return p.Dir == dir || p.Dir == target })
		return !isPlanned && !errors.Is(err, fs.ErrNotExist) && !l.isExcluded(dir)
	}
	for _, link := range l.links {
		before := len(failed)
		for _, s := range l.deployed() {
			hasName := func(r *Rendering) bool { return r.Found.Name == s.Name }
			if manifest.IsWithin(s.Dir, link.path) && !slices.ContainsFunc(found, hasName) && isHidden(s.Dir) {
				failed = append(failed, l.failLinkedStack(s, link.path))
			}
		}
		if at := slices.IndexFunc(link.stackDirs, isHidden); at >= 0 && len(failed) == before {
			notices = append(notices, manifest.Problem{
				Severity: manifest.Notice, Rule: linkRule, File: link.path,
				Message: fmt.Sprintf("a stack behind this symbolic link is not deployed; add `- {path: %q}` under stacks: "+
					"in %s, or list the link under exclude:", l.relativeToBase(link.stackDirs[at]), settings.FileName),
			})
		}
	}
	return failed, notices[:min(len(notices), maxUnusedNotices)]
}

func (l *Loader) failLinkedStack(s manifest.DeployedStack, link string) *Rendering {
	advice := fmt.Sprintf("add `- {name: %s, path: %q}` under stacks: in %s", s.Name, l.relativeToBase(s.Dir), settings.FileName)
	if _, err := l.tree.Resolve(s.Dir); err != nil {
		advice = "correct the link and " + advice
	}
	r := &Rendering{}
	r.Found = manifest.FoundStack{Name: s.Name, Dir: s.Dir, Node: s.Node}
	r.Problems = []manifest.Problem{{
		Severity: manifest.Error, Rule: linkRule, Stack: s.Name, File: link,
		Message: "the stack is now behind this symbolic link, which discovery does not follow; " + advice +
			", or delete the link to remove the stack",
	}}
	return r
}
