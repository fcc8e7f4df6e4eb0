package compose

import (
	"fmt"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports the Compose files that belong to no stack.

const maxSkippedNotices = 20

var (
	topServices = regexp.MustCompile(`(?m)^\x{FEFF}?(\{\s*)?["']?services["']?[ \t]*:\s*(#.*\s*)*[^-\[\s#]`)
	topInclude  = regexp.MustCompile(`(?m)^include[ \t]*:`)
	otherTopKey = regexp.MustCompile(`(?m)^([a-zA-Z][\w-]*)[ \t]*:`)
	nestedKey   = regexp.MustCompile(`[ {,"'](\w+)["']?[ \t]*:`)

	topKeys = strings.Fields("version name include services networks volumes configs secrets models jobs sops")
)

// isComposeFile recognizes a Compose file by its text, so that one with a syntax error counts too.
func isComposeFile(t *checkout, file string) bool {
	if !slices.Contains(endings, strings.ToLower(path.Ext(file))) {
		return false
	}
	data, err := t.read(file)
	t.bytesRead = 0 // the limit is for the files of one stack
	switch {
	case strings.Contains(path.Base(file), "compose"):
		return err != nil || topServices.Match(data) || topInclude.Match(data)
	case strings.Contains(string(data), "services") && topServices.Match(data):
		return hasOnlyComposeKeys(data) && hasServiceKey(data)
	case !strings.Contains(string(data), "include") || !topInclude.Match(data):
		return false
	}
	return !strings.HasPrefix(path.Base(file), ".") && hasOnlyComposeKeys(data) // CI systems have include: too
}

func hasOnlyComposeKeys(data []byte) bool {
	return !slices.ContainsFunc(otherTopKey.FindAllStringSubmatch(string(data), -1), func(m []string) bool {
		return !slices.Contains(topKeys, m[1]) && !strings.HasPrefix(m[1], "x-")
	})
}

func hasServiceKey(data []byte) bool {
	keys := map[string]bool{}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[types.ServiceConfig]()) {
		key, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		keys[key] = key != "name"
	}
	return slices.ContainsFunc(nestedKey.FindAllSubmatch(data, -1), func(m [][]byte) bool { return keys[string(m[1])] })
}

// candidate is a Compose file that discovery saw.
type candidate struct {
	file    string
	foreign string // the hidden, vendored or submodule directory that holds it, or ""
}

// collect records the Compose files of a directory.
func (w *walker) collect(d *directory, foreign string) {
	for _, file := range slices.Concat(d.files, d.others) {
		if path.Base(file) != ".env" && !w.settings.excluded(w.below(file)) {
			w.seenFiles = append(w.seenFiles, candidate{file, foreign})
		}
	}
}

// walkForeign looks for Compose files where no stacks are discovered. It never fails the load.
func (w *walker) walkForeign(dir, top string) {
	if w.settings.excluded(w.below(dir)) {
		return
	}
	if w.seenForeign++; w.seenForeign > w.opts.Limits.Directories {
		return
	}
	d, err := w.list(dir)
	if err != nil {
		return
	}
	w.dirs[dir] = d
	w.collect(d, top)
	for _, name := range slices.Concat(d.subdirs, d.foreign) {
		w.walkForeign(name, top)
	}
}

// unusedFiles returns the Compose files that no rendering uses in any cluster.
func (l *loading) unusedFiles(plans []plan, rendered []*rendering) []candidate {
	used := make(map[string]bool, len(rendered))
	for i, r := range rendered {
		for _, file := range slices.Concat(r.found.Files, r.reads) {
			used[file] = true
		}
		for _, cluster := range plans[i].entry.Clusters {
			for _, file := range cluster.Files {
				used[path.Join(plans[i].dir, file)] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(l.seenFiles), func(c candidate) bool { return used[c.file] })
}

// skippedNotices reports unused files, but only the first of each foreign directory.
func (l *loading) skippedNotices(unused []candidate) []manifest.Problem {
	if l.broken {
		return nil
	}
	unused = slices.CompactFunc(unused, func(a, b candidate) bool { return a.foreign != "" && a.foreign == b.foreign })
	var out []manifest.Problem
	for i, c := range unused[:min(len(unused), maxSkippedNotices)] {
		what, file := "this Compose file is not deployed", l.below(c.file)
		if c.foreign != "" {
			what = "Compose files in " + c.foreign + " are not deployed"
		}
		message := fmt.Sprintf("%s; add `- {files: [%s]}` under stacks: in %s, list it under exclude:, "+
			"or run `gitopsctl init`", what, file, settingsFile)
		if more := len(unused) - maxSkippedNotices; i == maxSkippedNotices-1 && more > 0 {
			message += fmt.Sprintf(" (%d more are not listed)", more)
		}
		out = append(out,
			manifest.Problem{Severity: manifest.Notice, Rule: "layout-skipped", File: c.file, Message: message})
	}
	return out
}
