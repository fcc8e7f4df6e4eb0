package compose

import (
	"errors"
	"io/fs"
	"maps"
	"path"
	"regexp"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var remotePath = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9+.-]*://|^git@|\.git(#|$)`)

// followIncludes reads the files of `include`.
func (s *scanner) followIncludes(u *unit, trail []string) {
	for _, n := range yamlfile.Items(yamlfile.Child(u.root, "include")) {
		pathNode := n
		if n.Kind == yaml.MappingNode {
			pathNode = yamlfile.Child(n, "path")
		}
		dirNode, envNode := yamlfile.Child(n, "project_directory"), yamlfile.Child(n, "env_file")
		if len(trail) > 1 && (dirNode != nil || envNode != nil) {
			s.Errorf("include",
				u.pos(n), "project_directory and env_file are not supported in a nested include; "+
					"put a .env next to the included file")
			continue
		}
		var files []string
		var by []manifest.Pos
		for _, p := range u.completeItems(pathNode) {
			name := u.text(p)
			if remotePath.MatchString(name) {
				s.Errorf("include-remote",
					u.pos(p), "include: remote file %s is not supported; copy it into the repository", name)
				continue
			}
			before := len(s.Problems)
			s.confine(u, "", "include", p)
			if len(s.Problems) == before && name != "" {
				files, by = append(files, path.Join(u.base, name)), append(by, u.pos(p))
			}
		}
		if len(files) == 0 || s.Stopped() {
			continue
		}
		dir := path.Dir(files[0])
		if dirNode != nil {
			before := len(s.Problems)
			s.confine(u, "", "include.project_directory", dirNode)
			if len(s.Problems) > before {
				continue
			}
			dir = path.Join(u.base, u.text(dirNode))
		}
		vars, ok := s.includeVars(u, dir, envNode)
		if !ok {
			continue
		}
		for i, f := range files {
			s.reads[f] = true
			inc := s.visit(f, dir, vars, trail, by[i])
			if inc == nil {
				continue
			}
			if u.files += inc.files; u.files > s.Tree.Limits.Units {
				if !s.full {
					s.Errorf("limit", by[i],
						"the stack includes more than %d files, counting repeats; remove duplicate includes",
						s.Tree.Limits.Units)
				}
				s.full = true
				return
			}
			u.includes = append(u.includes, inc)
		}
	}
}

// includeVars returns the variables of an included file: those of the including file, then those of its own .env or
// env_file.
func (s *scanner) includeVars(u *unit, dir string, envNode *yaml.Node) (*variables.Set, bool) {
	values := map[string]string{}
	lookup := func(k string) (string, bool) {
		if v, ok := u.vars.Lookup(k); ok {
			return v, true
		}
		v, ok := values[k]
		return v, ok
	}
	load := func(file string, by manifest.Pos, needed bool) bool {
		data, err := s.Tree.Read(file)
		if errors.Is(err, fs.ErrNotExist) && !needed {
			return true
		}
		if err != nil {
			s.Unreadable(file, err, by)
			return false
		}
		s.EnvUser = "include:" + stackvalues.ScopeFile(s.EnvDir, u.file)
		defer func() { s.EnvUser = "" }()
		_, ok := s.LoadEnv(file, data, values, "", lookup, by)
		return ok
	}
	ok := true
	if envNode == nil {
		ok = load(path.Join(dir, dotenv.DotEnv), u.pos(yamlfile.Child(u.root, "include")), false)
	}
	for _, e := range u.completeItems(envNode) {
		if u.text(e) == "/dev/null" {
			continue
		}
		before := len(s.Problems)
		s.confine(u, "", "include.env_file", e)
		ok = ok && len(s.Problems) == before && load(path.Join(u.base, u.text(e)), u.pos(e), true)
	}
	if len(values) == 0 {
		return u.vars, ok
	}
	maps.Copy(values, u.vars.Values)
	return u.vars.WithValues(values), ok
}

// substituteCommitted is substitute without the variables that compose-go found by itself in the
// ignored .env of an included file.
func (s *scanner) substituteCommitted(text string, lookup template.Mapping) (string, error) {
	if len(s.Tree.Hidden) == 0 {
		return s.substitute(text, lookup)
	}
	return s.substitute(text, func(name string) (string, bool) {
		for _, u := range s.units {
			if _, ok := u.vars.Lookup(name); ok {
				return lookup(name)
			}
		}
		return "", false
	})
}
