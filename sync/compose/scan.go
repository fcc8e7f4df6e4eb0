package compose

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// scanner reads the files of one stack before compose-go does. It reports errors with their line, and confines
// each path to the repository.
type scanner struct {
	*stackvalues.Resolver

	tops   []*unit          // the stack's own files, in order
	units  []*unit          // the files whose variables could be substituted
	known  map[string]*unit // all files, by path, base directory and variables
	reads  map[string]bool  // files that are included or extended
	unread []byte           // the text of the files that could not be parsed

	steps map[string]stepPlace // of pre_start, by the name of their container

	homes map[string]string // data path of each mount source with ~ or outside the repository, by its expansion in compose-go
	hosts map[string]bool   // absolute mount sources, as they are written
	dirs  map[string]bool   // repository paths that a mount marks as a directory, by a trailing slash
	ports int               // published by all services, including inherited ones
	full  bool              // the limit of files was reported
}

func newScanner(values *stackvalues.Resolver) *scanner {
	return &scanner{
		Resolver: values, known: map[string]*unit{}, reads: map[string]bool{}, steps: map[string]stepPlace{},
		homes: map[string]string{}, hosts: map[string]bool{}, dirs: map[string]bool{},
	}
}

// scan reads the stack's own files and all that they include and extend.
func (s *scanner) scan(files []string, dir string, vars *variables.Set) {
	for _, f := range files {
		if u := s.visit(f, dir, vars, nil, manifest.Pos{File: f}); u != nil {
			s.tops = append(s.tops, u)
		}
	}
	for _, u := range s.tops {
		s.checkExtends(u)
	}
	traceSecrets(s.Taint, s.units)
	for _, u := range s.units { // the expensive checks come after all limits
		if !s.Stopped() {
			s.checkUsed(u)
		}
	}
}

// checkUsed checks the parts of a file that the stack uses. Like Docker Compose, it ignores the rest of an extended file.
func (s *scanner) checkUsed(u *unit) {
	for _, kv := range u.services() {
		name := kv[0].Value
		if !u.isUsed(name) {
			continue
		}
		s.checkService(u, name, kv[1])
		for _, step := range yamlfile.Items(yamlfile.Child(kv[1], preStartKey)) {
			s.checkService(u, name, step)
		}
		if !u.isWhole {
			s.checkExtensions(u, kv[1], "services", name)
		}
	}
	s.validate(u)
	if u.isWhole {
		s.checkFiles(u)
		s.checkExtensions(u, u.root)
	}
}

// visit reads one file. trail holds the files that include it, and by is the position that names it.
func (s *scanner) visit(file, base string, vars *variables.Set, trail []string, by manifest.Pos) *unit {
	if s.Stopped() {
		return nil
	}
	if slices.Contains(trail, file) {
		s.Errorf("include-circle", by,
			"include cycle: %s; remove one include", strings.Join(append(slices.Clone(trail), file), " -> "))
		return nil
	}
	key := fmt.Sprintf("%s\x00%s\x00%p", file, base, vars)
	if u, ok := s.known[key]; ok {
		if u != nil && len(trail) > 0 && !s.Charge(u.total, by) { // compose-go loads a file each time it is included
			return nil
		}
		return u
	}
	if len(s.known) >= s.Tree.Limits.Units {
		if !s.full {
			s.Errorf("limit", by, "the stack has more than %d files; merge them or split the stack", s.Tree.Limits.Units)
		}
		s.full = true
		return nil
	}
	s.known[key] = nil
	data, err := s.Tree.Read(file)
	if err != nil {
		s.Unreadable(file, err, by)
		return nil
	}
	root, f := yamlfile.Parse(data)
	if f == nil && root == nil {
		if isOverride := len(s.tops) > 0 && by == (manifest.Pos{File: file}); isOverride {
			return nil
		}
		f = diag.Faultf(0, "yaml-empty", "the file is empty; add services or remove the file")
	}
	if f != nil {
		s.unread = append(s.unread, data...)
		s.Errorf(f.Rule, manifest.Pos{File: file, Line: f.Line}, "%s", f.Message)
		s.Exceeded = s.Exceeded || int64(len(s.unread)) > s.Tree.Limits.FileSize
		return nil
	}
	u := &unit{
		file: file, files: 1, root: root, base: base, vars: vars,
		extends: map[string]extendsRef{}, ports: map[string]int{},
		extended: map[string]bool{}, absent: map[string]*yaml.Node{},
	}
	s.known[key] = u
	u.texts, u.weights = map[*yaml.Node]string{}, map[*yaml.Node]diag.Weight{}
	u.indexes = map[*yaml.Node]map[string][2]*yaml.Node{}
	before, expanded := s.Spent, s.substituteAll(u)
	defer func() {
		u.total = diag.Weight{Values: s.Spent.Values - before.Values, Bytes: s.Spent.Bytes - before.Bytes}
		if s.Exceeded { // its includes may not have been followed
			s.unread = append(s.unread, data...)
		}
	}()
	if !s.Charge(u.weigh(root), u.pos(u.heaviest())) {
		return nil
	}
	if !s.checkSealed(u) {
		s.unread = append(s.unread, data...) // its includes are not followed
		return nil
	}
	if expanded {
		s.units = append(s.units, u)
		s.checkServices(u)
	}
	trail = append(slices.Clone(trail), file)
	s.followIncludes(u, trail)
	s.followExtends(u)
	return u
}

// substituteAll substitutes the variables of a file. It reports whether all references are valid.
func (s *scanner) substituteAll(u *unit) bool {
	ok := true
	forEachInterpolated(u.root, func(n *yaml.Node) {
		text, err := u.vars.Expand(n.Value, u.pos(n))
		if err != nil {
			s.Errorf("variable-syntax", u.pos(n), "%v", err)
			s.Exceeded = s.Exceeded || errors.Is(err, variables.ErrTooLarge)
			text, ok = n.Value, false
		}
		u.texts[n] = text
	})
	return ok
}
