package compose

import (
	"cmp"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stems are the names of Compose files that make their directory a stack, without the ending.
var stems = []string{"compose", "docker-compose", "docker-stack"}

var endings = []string{".yaml", ".yml"}

// skipped directories hold other people's files or test data.
var skipped = map[string]bool{"vendor": true, "node_modules": true, "testdata": true}

// layout finds the stacks of the tree.
func (l *loading) layout() ([]plan, error) {
	if len(l.opts.Files) > 0 {
		files := make([]string, len(l.opts.Files))
		for i, f := range l.opts.Files {
			files[i] = path.Clean(f)
		}
		return []plan{{dir: path.Dir(files[0]), files: files, declared: true}}, nil
	}
	plans, covered := l.declared()
	adjust := map[string]int{} // entries that only change a stack found by the layout
	for i, e := range l.settings.Stacks {
		if e.Path == "" && len(e.Files) == 0 {
			adjust[e.Name] = i
		}
	}
	if l.settings.Discover == nil || *l.settings.Discover {
		w := walker{loading: l, covered: covered, adjust: adjust, before: l.opts.Cache.directories()}
		w.dirs, w.plans = make(map[string]*directory, len(w.before)), slices.Grow(plans, len(w.before))
		if err := w.walk(l.base); err != nil {
			return nil, err
		}
		l.opts.Cache.setDirectories(w.dirs)
		plans = w.plans
		for name, i := range adjust {
			if !w.adjusted[name] {
				plans = append(plans, plan{name: name, dir: l.base, entry: l.settings.Stacks[i], declared: true,
					problem: l.entryProblem(l.settings.line("stacks", i), "stack-unknown",
						fmt.Sprintf("stack %q not found; add path or files to the entry", name))})
			}
		}
	}
	if len(plans) == 0 && !l.broken {
		l.problems = append(l.problems, manifest.Problem{Severity: manifest.Notice, Rule: "layout-none",
			Message: fmt.Sprintf("no stacks found; name a file compose.yaml or docker-compose.yml, "+
				"or list it under stacks: in %s", settingsFile)})
	}
	if len(plans) > l.opts.Limits.Stacks {
		return nil, fmt.Errorf("the repository has %d stacks, more than the limit of %d; split it into several sources",
			len(plans), l.opts.Limits.Stacks)
	}
	return plans, nil
}

// declared lists the stacks that gitops.yaml names, and the directories that they cover.
func (l *loading) declared() ([]plan, map[string]bool) {
	var out []plan
	covered := map[string]bool{}
	for i, e := range l.settings.Stacks {
		if e.Path == "" && len(e.Files) == 0 {
			continue
		}
		line := l.settings.line("stacks", i)
		p := plan{name: e.Name, entry: e, line: line, declared: true, dir: path.Join(l.base, e.Path)}
		if real, err := l.tree.resolve(p.dir); err == nil {
			p.dir = real
		} else {
			p.problem = l.entryProblem(line,
				"stack-path", fmt.Sprintf("path %q of stack %s is not a directory in the repository; correct it",
					e.Path, cmp.Or(e.Name, path.Base(e.Path))))
		}
		covered[p.dir] = true
		if len(e.Files) > 0 {
			for _, f := range e.Files {
				name := path.Join(p.dir, f)
				p.files = append(p.files, name)
				covered[path.Dir(name)] = true
			}
			p.dir = path.Dir(p.files[0])
		} else if p.problem == nil {
			p.files, p.problem = l.candidates(p.dir)
			if len(p.files) == 0 && p.problem == nil {
				p.problem = l.entryProblem(line,
					"stack-path",
					fmt.Sprintf("directory %q has no Compose file; list the stack's files under files:", e.Path))
			}
		}
		out = append(out, p)
	}
	return out, covered
}

// walker finds the directories with Compose files.
type walker struct {
	*loading
	covered  map[string]bool
	adjust   map[string]int
	adjusted map[string]bool
	seen     int
	plans    []plan

	seenForeign int

	before, dirs map[string]*directory // of the previous load and of this one
}

// directory is what discovery needs to know about one directory. It is valid while its hash is unchanged.
type directory struct {
	hash    string
	subdirs []string
	files   []string // its Compose files
	problem *manifest.Problem
	name    *string // the name: in its files; nil if it was not read

	envName      string   // COMPOSE_PROJECT_NAME in its .env; read with name
	others       []string // Compose files besides files
	foreign      []string // hidden and vendored subdirectories
	isRepository bool
}

func (w *walker) walk(dir string) error {
	if w.seen++; w.seen > w.opts.Limits.Directories {
		return fmt.Errorf("the repository has more than %d directories; narrow the source's path",
			w.opts.Limits.Directories)
	}
	d, err := w.list(dir)
	if err != nil {
		return err
	}
	if d.isRepository && dir != w.base { // a submodule
		w.walkForeign(dir, dir)
		return nil
	}
	w.dirs[dir] = d
	w.collect(d, "")
	for _, name := range d.foreign {
		w.walkForeign(name, name)
	}
	if !w.covered[dir] && len(d.files) > 0 {
		w.add(dir, d)
	}
	for _, name := range d.subdirs {
		if w.settings.excluded(w.below(name)) {
			continue
		}
		if err := w.walk(name); err != nil {
			return err
		}
	}
	return nil
}

// list reads a directory unless the previous load saw it with the same hash.
func (w *walker) list(dir string) (*directory, error) {
	hash, needsName := "", len(w.adjust) > 0
	if w.opts.Hash != nil {
		hash, _ = w.opts.Hash(dir)
	}
	if d := w.before[dir]; d != nil && hash != "" && d.hash == hash {
		if d.name != nil || !needsName {
			return d, nil
		}
	}
	list, err := w.tree.readDir(dir)
	if err := cmp.Or(w.tree.canceled(), err); err != nil {
		return nil, fmt.Errorf("list directory %s: %w", dir, bare(err))
	}
	d := &directory{hash: hash}
	d.files, d.problem = w.pick(dir, list)
	for _, e := range list {
		switch name := path.Join(dir, e.Name()); {
		case e.Name() == ".git":
			d.isRepository = true
		case e.IsDir() && (strings.HasPrefix(e.Name(), ".") || skipped[e.Name()]):
			d.foreign = append(d.foreign, name)
		case e.IsDir():
			d.subdirs = append(d.subdirs, name)
		case !slices.Contains(d.files, name) && isComposeFile(w.tree, name):
			d.others = append(d.others, name)
		}
	}
	if needsName {
		w.readName(d)
	}
	return d, nil
}

// readName reads the name: of a directory's stack, without substituting variables.
func (w *walker) readName(d *directory) {
	d.name = new(string)
	tree := w.fork()
	for _, f := range d.files {
		if real, _ := tree.resolve(f); real != f {
			d.hash = "" // the target of a link can change without changing this directory
		}
		data, _ := tree.read(f) // rendering reports the error
		name, _ := topName(data)
		*d.name = cmp.Or(name, *d.name)
	}
	if len(d.files) > 0 {
		data, _ := tree.read(path.Join(path.Dir(d.files[0]), ".env"))
		if m := projectNameLine.FindSubmatch(data); m != nil {
			d.envName = string(m[1])
		}
	}
}

// below is a path relative to the source's path.
func (l *loading) below(name string) string {
	if l.base == "." {
		return name
	}
	return strings.TrimPrefix(name, l.base+"/")
}

func (w *walker) add(dir string, d *directory) {
	p, name := plan{dir: dir, files: d.files, problem: d.problem}, ""
	if len(w.adjust) > 0 {
		name = cmp.Or(*d.name, w.dirName(dir))
		if _, ok := w.adjust[name]; !ok {
			name = d.envName
		}
	}
	if i, ok := w.adjust[name]; ok {
		p.entry, p.line = w.settings.Stacks[i], w.settings.line("stacks", i)
		if w.adjusted == nil {
			w.adjusted = map[string]bool{}
		}
		w.adjusted[p.entry.Name] = true
	}
	w.plans = append(w.plans, p)
}

// candidates finds the Compose files of one directory.
func (l *loading) candidates(dir string) ([]string, *manifest.Problem) {
	list, err := l.tree.readDir(dir)
	if err != nil {
		return nil, nil
	}
	return l.pick(dir, list)
}

// pick chooses the Compose file of a directory and the override beside it. Several to choose from are a Problem. A file that the commit has and that was left out of
// its checkout is chosen too, and so is a directory of that name: then the stack is one that can't be read, and not one that is gone.
func (l *loading) pick(dir string, list []fs.DirEntry) ([]string, *manifest.Problem) {
	there := map[string]bool{}
	for _, e := range list {
		there[e.Name()] = true
	}
	have := func(name string) bool { return there[name] || l.tree.isLeftOut(path.Join(dir, name)) }
	var mains []string
	var files []string
	for _, stem := range stems {
		for _, end := range endings {
			if have(stem + end) {
				mains = append(mains, stem+end)
			}
		}
	}
	if len(mains) == 0 {
		if there[".env"] {
			return l.pickByEnv(dir)
		}
		return nil, nil
	}
	files = append(files, path.Join(dir, mains[0]))
	if len(mains) > 1 {
		return files, &manifest.Problem{Severity: manifest.Error, Rule: "layout-several", File: path.Join(dir, mains[0]),
			Message: fmt.Sprintf("the directory has several Compose files (%s); "+
				"list the files of each stack under stacks: in %s, or keep only one",
				strings.Join(mains, ", "), settingsFile)}
	}
	stem := strings.TrimSuffix(strings.TrimSuffix(mains[0], ".yaml"), ".yml")
	beside := []string{stem}
	if stem != "docker-stack" {
		beside = []string{"compose", "docker-compose"} // Docker Compose takes either name with either
	}
	var overrides []string
	for _, stem := range beside {
		for _, end := range endings {
			if name := stem + ".override" + end; have(name) {
				overrides = append(overrides, name)
			}
		}
	}
	if len(overrides) > 1 {
		return files, &manifest.Problem{Severity: manifest.Error, Rule: "layout-several", File: path.Join(dir, overrides[0]),
			Message: fmt.Sprintf("the directory has two override files (%s); remove one of them",
				strings.Join(overrides, ", "))}
	}
	for _, o := range overrides {
		files = append(files, path.Join(dir, o))
	}
	return files, nil
}

var topNameLine = regexp.MustCompile(`(?m)^name:[ \t]*["']?([^\s"'#]+)`)

// topName reads the name: of a Compose file from its text, so that a stack keeps its name while the file is broken.
func topName(data []byte) (string, int) {
	m := topNameLine.FindSubmatchIndex(data)
	if m == nil {
		return "", 0
	}
	line := 1
	for _, c := range data[:m[0]] {
		if c == '\n' {
			line++
		}
	}
	return string(data[m[2]:m[3]]), line
}

var nameChars = regexp.MustCompile(`[^a-z0-9_-]+`)

// normalName makes a project name of a directory's name, as Compose does.
func normalName(s string) string {
	return strings.TrimLeft(nameChars.ReplaceAllString(strings.ToLower(s), ""), "_-")
}

// dirName names the stack of a directory: after the directory, or after the source for the root of the tree.
func (l *loading) dirName(dir string) string {
	if dir != "." {
		return normalName(path.Base(dir))
	}
	if n := normalName(l.opts.Source); n != "" {
		return n
	}
	return normalName(path.Base(l.tree.root))
}

// entryProblem is an error of one entry of gitops.yaml. It concerns that stack alone.
func (l *loading) entryProblem(line int, rule, msg string) *manifest.Problem {
	return &manifest.Problem{Severity: manifest.Error, Rule: rule, File: l.settingsPath(), Line: line, Message: msg}
}

// fail records an error of gitops.yaml as a whole: nothing renders.
func (l *loading) fail(line int, rule, msg string) {
	l.broken = true
	l.problems = append(l.problems, manifest.Problem{Severity: manifest.Error, Rule: rule, File: l.settingsPath(), Line: line, Message: msg})
}

func (l *loading) settingsPath() string { return path.Join(l.base, settingsFile) }

func sorted(names []string) []string {
	out := slices.Clone(names)
	slices.Sort(out)
	return slices.Compact(out)
}
