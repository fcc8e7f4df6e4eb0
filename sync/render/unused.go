package render

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RuleIgnored is the rule of the notice that names the files left out by [Options.Ignored].
const RuleIgnored = "file-ignored"

const (
	maxUnusedNotices = 20
	maxListedPaths   = 10 // in one message
)

// Candidate is a file of the default format that discovery saw.
type Candidate struct {
	File    string
	Foreign string // the hidden, vendored or submodule directory that holds it, or ""
}

// UnusedFiles returns the candidates that no stack uses in any cluster.
func (l *Loader) UnusedFiles(plans []Plan, rendered []*Rendering) []Candidate {
	used := make(map[string]bool, len(rendered))
	for i, r := range rendered {
		for _, file := range slices.Concat(r.Found.Files, r.Includes) {
			used[file] = true
		}
		for _, cluster := range plans[i].Entry.Clusters {
			for _, file := range cluster.Files {
				used[path.Join(plans[i].Dir, file)] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(l.candidates), func(c Candidate) bool { return used[c.File] })
}

// sourceProblems returns the problems that concern no single stack.
func (l *Loader) sourceProblems(plans []Plan, rendered []*Rendering) []manifest.Problem {
	unused := l.unusedNotices(l.UnusedFiles(plans, rendered))
	return slices.Concat(l.problems, unused, l.unlistedNotices(plans, rendered), ignoredNotice(l.ignoredByDiscovery()))
}

// unusedNotices reports unused files, but only the first of each foreign directory.
func (l *Loader) unusedNotices(unused []Candidate) []manifest.Problem {
	if l.hasBadSettings {
		return nil
	}
	isProposal := func(c Candidate) bool { return strings.HasPrefix(l.relativeToBase(c.File), "gitops-init/") }
	unused = slices.DeleteFunc(slices.Clone(unused), isProposal)
	unused = slices.CompactFunc(unused, func(a, b Candidate) bool { return a.Foreign != "" && a.Foreign == b.Foreign })
	title := l.defaultReader.Format().Title
	var out []manifest.Problem
	for i, c := range unused[:min(len(unused), maxUnusedNotices)] {
		what := "this " + title + " file is not deployed"
		if c.Foreign != "" {
			what = title + " files in " + c.Foreign + " are not deployed"
		}
		message := fmt.Sprintf("%s; add `- {files: [%s]}` under stacks: in %s, list it under exclude:, "+
			"or run `gitopsctl init`", what, l.relativeToBase(c.File), settings.FileName)
		if more := len(unused) - maxUnusedNotices; i == maxUnusedNotices-1 && more > 0 {
			message += fmt.Sprintf(" (%d more are not listed)", more)
		}
		out = append(out,
			manifest.Problem{Severity: manifest.Notice, Rule: "layout-skipped", File: c.File, Message: message})
	}
	return out
}

// ignoredByDiscovery lists the paths that discovery would have used if Git did not ignore them.
func (l *Loader) ignoredByDiscovery() []string {
	return slices.DeleteFunc(l.tree.HiddenPaths(), func(name string) bool {
		entries, _ := os.ReadDir(l.tree.Abs(name)) // nil for a file
		files, _ := l.defaultReader.Detect(Dir{Tree: l.tree, Path: name, Entries: entries})
		return len(files) == 0 && name != l.settings.Path && !l.defaultReader.IsStackFile(l.tree.WithIgnored(), name)
	})
}

func ignoredNotice(paths []string) []manifest.Problem {
	if len(paths) == 0 {
		return nil
	}
	list := strings.Join(paths[:min(len(paths), maxListedPaths)], ", ")
	if len(paths) > maxListedPaths {
		list += fmt.Sprintf(" and %d more", len(paths)-maxListedPaths)
	}
	return []manifest.Problem{{
		Severity: manifest.Notice, Rule: RuleIgnored, File: paths[0],
		Message: "ignored by Git and left out, as in a commit: " + list,
	}}
}
