package render

import (
	"cmp"
	"fmt"
	"path"
	"reflect"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Plan is a stack before it is read: its files, and its entry in gitops.yaml.
type Plan struct {
	Name    string // empty if the files or the directory name the stack
	Dir     string // relative to the root
	Files   []string
	Entry   settings.Stack
	Line    int               // of the entry; 0 if there is none
	Problem *manifest.Problem // why the stack cannot be read

	// HasSecondName is set if Name is from nodes:, and does not rename the Compose project. FirstName is the Name
	// that the plan had before.
	HasSecondName bool
	FirstName     string

	listing  settings.Listing // the zero value if the stack is unlisted
	nodeVars map[string]yamlfile.Scalar

	format     string
	isDeclared bool // by gitops.yaml or Options.Files, so it is never part of another stack
}

// PlanFiles returns a plan for files of the default format, as if an entry of gitops.yaml listed them.
func (l *Loader) PlanFiles(files ...string) Plan {
	return Plan{Dir: path.Dir(files[0]), Files: files, Entry: settings.Stack{Files: files}, format: l.defaultFormat()}
}

func (l *Loader) defaultFormat() string { return l.defaultReader.Format().Name }

// planStacks finds the stacks of the tree.
func (l *Loader) planStacks() ([]Plan, error) {
	if len(l.opts.Files) > 0 {
		files := make([]string, len(l.opts.Files))
		for i, f := range l.opts.Files {
			files[i] = path.Clean(f)
		}
		return []Plan{{Dir: path.Dir(files[0]), Files: files, format: l.defaultFormat(), isDeclared: true}}, nil
	}
	var plans []Plan
	covered := map[string]bool{}
	for i, e := range l.settings.Stacks {
		if l.isObsolete(e) {
			l.problems = append(l.problems, manifest.Problem{
				Severity: manifest.Notice, Rule: stackPathRule, File: l.settings.Path, Line: l.settings.Line("stacks", i),
				Message: fmt.Sprintf("path %q is not in the repository, so its entry has no effect; remove it", e.Path),
			})
		} else if e.HasLocation() {
			plans = append(plans, l.planEntry(i, covered))
		}
	}
	discovers := l.settings.Discover == nil || *l.settings.Discover
	if discovers {
		var err error
		if plans, err = l.discover(plans, covered); err != nil {
			return nil, err
		}
	}
	if plans = l.applyListings(plans); discovers {
		plans = append(plans, l.planUnknownEntries(plans)...)
	}
	if len(plans) == 0 && !l.hasBadSettings {
		l.problems = append(l.problems, manifest.Problem{
			Severity: manifest.Notice, Rule: "layout-none",
			Message: fmt.Sprintf("no stacks found; name a file %s, or list it under stacks: in %s",
				l.defaultReader.Format().FileNames, settings.FileName),
		})
	}
	if len(plans) > l.opts.Limits.Stacks {
		return nil, fmt.Errorf("the repository has %d stacks, more than the limit of %d; split it into several sources",
			len(plans), l.opts.Limits.Stacks)
	}
	return plans, nil
}

// planUnknownEntries returns a failed plan for each entry of gitops.yaml that configures none of the stacks.
func (l *Loader) planUnknownEntries(plans []Plan) (out []Plan) {
	isMatched := map[string]bool{}
	for i := range plans {
		isMatched[plans[i].Entry.Name] = true
	}
	for i, e := range l.settings.Stacks {
		if !e.HasLocation() && !isMatched[e.Name] {
			out = append(out, Plan{
				Name: e.Name, Dir: l.base, Entry: e, format: l.defaultFormat(), isDeclared: true,
				Problem: l.settingsError(l.settings.Line("stacks", i), "stack-unknown",
					fmt.Sprintf("stack %q not found; add path or files to the entry", e.Name)),
			})
		}
	}
	return out
}

// isObsolete reports whether an entry only repeats what discovery would find, and its directory is gone. With settings,
// or where discovery does not look, a missing directory is an error: the stack must not be lost to a typo.
func (l *Loader) isObsolete(e settings.Stack) bool {
	hasOnlyPath := e.Path != "" && reflect.DeepEqual(e, settings.Stack{Path: e.Path})
	if !hasOnlyPath || l.settings.Discover != nil && !*l.settings.Discover {
		return false
	}
	for dir := path.Clean(e.Path); dir != "." && dir != "/"; dir = path.Dir(dir) {
		if name := path.Base(dir); strings.HasPrefix(name, ".") || foreignDirs[name] || l.settings.Excludes(dir) {
			return false
		}
	}
	return l.tree.IsAbsent(path.Join(l.base, e.Path))
}

// planEntry plans an entry of gitops.yaml that has a path or files. It adds the entry's directories to covered.
func (l *Loader) planEntry(index int, covered map[string]bool) Plan {
	e := l.settings.Stacks[index]
	p := Plan{
		Name: e.Name, Dir: path.Join(l.base, e.Path), Entry: e, Line: l.settings.Line("stacks", index),
		format: cmp.Or(e.Format, l.defaultFormat()), isDeclared: true,
	}
	if dir, err := l.tree.Resolve(p.Dir); err == nil {
		p.Dir = dir
	} else {
		p.Problem = l.settingsError(p.Line, stackPathRule, fmt.Sprintf(
			"path %q of stack %s is not a directory in the repository; correct it, or remove the entry",
			e.Path, cmp.Or(e.Name, path.Base(e.Path))))
	}
	if e.Chart != nil { // the entry is all that the stack has in the repository
		p.Files = []string{l.settings.Path}
		return p
	}
	covered[p.Dir] = true
	if len(e.Files) > 0 {
		for _, f := range e.Files {
			name := path.Join(p.Dir, f)
			p.Files = append(p.Files, name)
			covered[path.Dir(name)] = true
		}
		p.Dir = path.Dir(p.Files[0])
	} else if p.Problem == nil {
		l.detectFiles(&p)
	}
	return p
}

const stackPathRule = "stack-path"

// detectFiles lets the plan's reader select the files of its directory.
func (l *Loader) detectFiles(p *Plan) {
	reader := l.readers[p.format]
	if entries, err := l.tree.ReadDir(p.Dir); err == nil {
		p.Files, p.Problem = reader.Detect(Dir{Tree: l.tree, Path: p.Dir, Entries: entries})
	}
	if len(p.Files) == 0 && p.Problem == nil {
		p.Problem = l.settingsError(p.Line, stackPathRule, fmt.Sprintf(
			"directory %q has no %s file; list the stack's files under files:", p.Entry.Path, reader.Format().Title))
	}
}
