package render

import (
	"cmp"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// foreignDirs hold third-party files or test data. Like hidden directories, they contain no stacks.
var foreignDirs = map[string]bool{"vendor": true, "node_modules": true, "testdata": true}

// walker discovers the directories that hold a stack of the default format.
type walker struct {
	*Loader
	plans   []Plan
	covered map[string]bool // directories of the entries that have a path or files

	entryByName map[string]int // index of each entry that only configures a discovered stack

	dirCount, foreignDirCount int
	linkedDirCount            int
	previousDirs, dirs        map[string]*directory // of the previous load and of this one
}

// directory is what discovery needs to know about one directory. It is valid while its hash is unchanged.
type directory struct {
	hash    string
	subdirs []string
	links   []string // symbolic links, which may lead to directories
	files   []string // the files of its stack
	problem *manifest.Problem

	hasNames    bool // name and alias were read
	name, alias string

	otherFiles   []string // further files of the default format
	deployables  []deployable
	foreignDirs  []string // hidden and vendored subdirectories
	isRepository bool
	misnamed     misnamedFile // only if it has no stack
}

// discover appends a plan for each stack outside the covered directories.
func (l *Loader) discover(plans []Plan, covered map[string]bool) ([]Plan, error) {
	w := walker{Loader: l, covered: covered, entryByName: map[string]int{}}
	for i, e := range l.settings.Stacks {
		if !e.HasLocation() {
			w.entryByName[e.Name] = i
		}
	}
	w.previousDirs = l.opts.Cache.directories(l.defaultFormat())
	w.dirs, w.plans = make(map[string]*directory, len(w.previousDirs)), slices.Grow(plans, len(w.previousDirs))
	if err := w.walk(l.base); err != nil {
		return nil, err
	}
	l.opts.Cache.setDirectories(l.defaultFormat(), w.dirs)
	return w.plans, nil
}

func (w *walker) walk(dir string) error {
	if w.dirCount++; w.dirCount > w.opts.Limits.Directories {
		return fmt.Errorf("the repository has more than %d directories; narrow the source's path",
			w.opts.Limits.Directories)
	}
	d, err := w.readDirectory(dir)
	if err != nil {
		return err
	}
	if d.isRepository && dir != w.base { // a submodule
		w.walkForeign(dir, dir)
		return nil
	}
	w.dirs[dir] = d
	w.addCandidates(d, "")
	w.addLinks(d)
	w.deployables = append(w.deployables, d.deployables...)
	for _, name := range d.foreignDirs {
		w.walkForeign(name, name)
	}
	if !w.covered[dir] && len(d.files) > 0 {
		w.addPlan(dir, d)
	} else if !w.covered[dir] {
		w.keepMisnamedStack(dir, d.misnamed)
	}
	for _, name := range d.subdirs {
		if w.isExcluded(name) {
			continue
		}
		if err := w.walk(name); err != nil {
			return err
		}
	}
	return nil
}

// walkForeign looks for unused files below top, where no stacks are discovered. It never fails the load.
func (w *walker) walkForeign(dir, top string) {
	if w.isExcluded(dir) {
		return
	}
	if w.foreignDirCount++; w.foreignDirCount > w.opts.Limits.Directories {
		return
	}
	d, err := w.readDirectory(dir)
	if err != nil {
		return
	}
	w.dirs[dir] = d
	w.addCandidates(d, top)
	for _, name := range slices.Concat(d.subdirs, d.foreignDirs) {
		w.walkForeign(name, top)
	}
}

// readDirectory reads a directory unless the previous load saw it with the same hash.
func (w *walker) readDirectory(dir string) (*directory, error) {
	hash, needsNames := "", len(w.entryByName) > 0
	if w.opts.Hash != nil {
		hash, _ = w.opts.Hash(dir)
	}
	if d := w.previousDirs[dir]; d != nil && hash != "" && d.hash == hash && (d.hasNames || !needsNames) {
		return d, nil
	}
	entries, err := w.tree.ReadDir(dir)
	if err := cmp.Or(w.tree.Canceled(), err); err != nil {
		return nil, fmt.Errorf("list directory %s: %w", dir, checkout.WithoutPath(err))
	}
	d := &directory{hash: hash}
	d.files, d.problem = w.defaultReader.Detect(Dir{Tree: w.tree, Path: dir, Entries: entries})
	if len(d.files) == 0 {
		d.misnamed = findMisnamed(dir, entries, w.defaultReader.Format().MainFiles)
	}
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		isForeign := strings.HasPrefix(e.Name(), ".") || foreignDirs[e.Name()]
		if e.Type()&fs.ModeSymlink != 0 && !isForeign {
			d.links = append(d.links, name)
		}
		switch {
		case e.Name() == ".git":
			d.isRepository = true
		case e.IsDir() && isForeign:
			d.foreignDirs = append(d.foreignDirs, name)
		case e.IsDir():
			d.subdirs = append(d.subdirs, name)
		case !slices.Contains(d.files, name) && w.defaultReader.IsStackFile(w.tree, name):
			d.otherFiles = append(d.otherFiles, name)
		}
		w.tree.ResetReadLimit() // the limit is for the files of one stack
	}
	d.deployables = findDeployables(w.tree, dir, entries, d.files)
	d.hasNames = needsNames
	if needsNames && len(d.files) > 0 {
		w.readNames(d)
	}
	return d, nil
}

func (w *walker) readNames(d *directory) {
	tree := w.tree.Fork()
	for _, f := range d.files {
		if resolved, _ := tree.Resolve(f); resolved != f {
			d.hash = "" // the target of a link can change without changing this directory
		}
	}
	d.name, d.alias = w.defaultReader.DeclaredNames(tree, d.files)
}

// addPlan plans the stack of a directory, with the entry of gitops.yaml that has its name.
func (w *walker) addPlan(dir string, d *directory) {
	p := Plan{Dir: dir, Files: d.files, Problem: d.problem, format: w.defaultFormat()}
	if len(w.entryByName) > 0 {
		i, ok := w.entryByName[cmp.Or(d.name, w.dirName(dir))]
		if !ok {
			i, ok = w.entryByName[d.alias]
		}
		if ok {
			p.Entry, p.Line = w.settings.Stacks[i], w.settings.Line("stacks", i)
		}
	}
	w.plans = append(w.plans, p)
}

// addCandidates records the files of a directory. An env file that selects a stack's files is not one of them.
func (w *walker) addCandidates(d *directory, foreign string) {
	for _, file := range slices.Concat(d.files, d.otherFiles) {
		if path.Base(file) != ".env" && !w.isExcluded(file) {
			w.candidates = append(w.candidates, Candidate{File: file, Foreign: foreign})
		}
	}
}

func (l *Loader) isExcluded(name string) bool { return l.settings.Excludes(l.relativeToBase(name)) }

func (l *Loader) relativeToBase(name string) string {
	if l.base == "." {
		return name
	}
	return strings.TrimPrefix(name, l.base+"/")
}
