package compose

import (
	"path"
	"regexp"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// bareReference matches a reference without a default. $lowercase is left out: in an env file it is
// more often part of a password, which no message may quote.
var bareReference = regexp.MustCompile(`\$\$|\\\$|\$\{([A-Za-z_]\w*)\}|\$([A-Z_][A-Z0-9_]+)\b`)

// withoutDefault lists the variables that a value of an env file needs.
func withoutDefault(value []byte) (names []string) {
	for _, m := range bareReference.FindAllSubmatch(value, -1) {
		if name := string(m[1]) + string(m[2]); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// recordMisses returns a lookup that adds the names it does not find to missed.
func recordMisses(lookup dotenv.LookupFn, missed map[string]bool) dotenv.LookupFn {
	return func(name string) (string, bool) {
		value, ok := lookup(name)
		if !ok {
			missed[name] = true
		}
		return value, ok
	}
}

// reportUnset reports the references of an env file that became empty.
func (s *scanner) reportUnset(file string, list []assignment, missed map[string]bool) {
	vars := newVariables(nil)
	for _, a := range list {
		for _, name := range a.needs {
			if missed[name] {
				record(vars.unset, name, lack{pos: manifest.Pos{File: file, Line: a.line}})
			}
		}
	}
	s.problems = append(s.problems, s.variableProblems(vars)...)
}

// variableProblems reports the variables without a value.
func (s *scanner) variableProblems(vars *variables) []manifest.Problem {
	s.needs.addMissing(vars)
	return vars.problems(s.stack, s.unsetLevel)
}

// checkHostRoot warns if a mount source is absolute only because it starts with an unset variable.
func (s *scanner) checkHostRoot(u *unit, service string, mount *yaml.Node, source string) {
	if mount.Kind == yaml.MappingNode {
		mount = child(mount, "source")
	}
	first, _, _ := strings.Cut(mount.Value, "/")
	vars := newVariables(u.vars.values)
	if text, _ := vars.expand(first, u.pos(mount)); text != "" || len(vars.unset) == 0 {
		return
	}
	name, hint := sortedKeys(vars.unset)[0], "set it"
	if file := envFileAbove(s.tree, s.envDir, name); file != "" {
		hint = file + " sets it, but is read only if the stack's envFiles in " + settingsFile + " list it"
	}
	s.add(manifest.Warn, "variable-unset", u.pos(mount), service,
		"%s is not set, so the host path %s is mounted; %s", name, source, hint)
}

// envFileAbove returns the nearest .env above a directory that sets a variable, or "".
func envFileAbove(t *checkout, dir, variable string) string {
	for dir != path.Dir(dir) {
		dir = path.Dir(dir)
		file := path.Join(dir, dotenv.DotEnv)
		if data, _ := t.read(file); lineOf(data, variable) > 0 {
			return file
		}
	}
	return ""
}
