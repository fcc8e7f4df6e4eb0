package compose

import (
	"path"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkHostRoot warns if a mount source is absolute only because it starts with an unset variable.
func (s *scanner) checkHostRoot(u *unit, service string, mount *yaml.Node, source string) {
	if mount.Kind == yaml.MappingNode {
		mount = yamlfile.Child(mount, "source")
	}
	first, _, _ := strings.Cut(mount.Value, "/")
	vars := variables.New(u.vars.Values)
	if text, _ := vars.Expand(first, u.pos(mount)); text != "" || len(vars.Unset) == 0 {
		return
	}
	name, hint := sortedKeys(vars.Unset)[0], "set it"
	if file := envFileAbove(s.Tree, s.EnvDir, name); file != "" {
		hint = file + " sets it, but is read only if the stack's envFiles in " + settings.FileName + " list it"
	}
	s.Add(manifest.Warn, "variable-unset", u.pos(mount), service,
		"%s is not set, so the host path %s is mounted; %s", name, source, hint)
}

// envFileAbove returns the nearest .env above a directory that sets a variable, or "".
func envFileAbove(t *checkout.Tree, dir, variable string) string {
	for dir != path.Dir(dir) {
		dir = path.Dir(dir)
		file := path.Join(dir, dotenv.DotEnv)
		if data, _ := t.Read(file); envfile.LineOf(data, variable) > 0 {
			return file
		}
	}
	return ""
}

// recordUnsetVariables records the variables that become empty in what the stack runs. That leaves out disabled services
// and the top-level extensions, whose anchors count where they are used.
func (c *converter) recordUnsetVariables() {
	if len(c.vars.Unset) == 0 {
		return
	}
	used := variables.New(nil)
	expand := func(u *unit, root *yaml.Node) {
		vars := used.WithValues(u.vars.Values)
		forEachInterpolated(root, func(n *yaml.Node) { _, _ = vars.Expand(n.Value, u.pos(n)) }) // substituteAll reports errors
	}
	for _, u := range c.units {
		for _, kv := range u.services() {
			if _, isDisabled := c.project.DisabledServices[kv[0].Value]; isDisabled || !u.isWhole {
				continue
			}
			seen := map[extendsRef]bool{}
			for at := (extendsRef{u, kv[0].Value}); at.unit != nil && !seen[at]; at = at.unit.extends[at.service] {
				seen[at] = true
				if service := yamlfile.Child(yamlfile.Child(at.unit.root, "services"), at.service); service != nil {
					expand(at.unit, service)
				}
			}
		}
		for _, kv := range yamlfile.Pairs(u.root) {
			isAnchors := strings.HasPrefix(kv[0].Value, "x-") && kv[0].Value != extension.Key
			if u.isWhole && kv[0].Value != "services" && !isAnchors {
				expand(u, kv[1])
			}
		}
	}
	for _, name := range variables.SortedNames(used.Unset) {
		if !used.HasDefault[name] {
			c.Lack(manifest.InputVariable, name)
		}
	}
}
