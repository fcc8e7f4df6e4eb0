package compose

import (
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// unit is one YAML file in its role for a stack: a main file, an override, an included file or an extended one.
type unit struct {
	file     string
	root     *yaml.Node
	base     string // directory that its relative paths start from
	vars     *variables.Set
	includes []*unit
	files    int                   // number of files that are read for it, counting repeated includes
	extends  map[string]extendsRef // by the service that has the key
	ports    map[string]int        // number of ports by service, without inherited ones
	// isWhole is set unless the file is read only through extends. Then only the services in extended count.
	isWhole  bool
	extended map[string]bool
	absent   map[string]*yaml.Node // extends.file by service, if that file does not exist

	total   diag.Weight           // of the file and all that it includes
	texts   map[*yaml.Node]string // scalars that have variables, substituted
	weights map[*yaml.Node]diag.Weight
	indexes map[*yaml.Node]map[string][2]*yaml.Node
}

// extendsRef is the service that another one extends.
type extendsRef struct {
	unit    *unit // nil if that file has an error
	service string
}

// text returns a scalar with its variables substituted.
func (u *unit) text(n *yaml.Node) string {
	if text, ok := u.texts[n]; ok {
		return text
	}
	return n.Value
}

func (u *unit) pos(n *yaml.Node) manifest.Pos { return manifest.Pos{File: u.file, Line: n.Line} }

// services lists the services of the file, in order.
func (u *unit) services() [][2]*yaml.Node { return yamlfile.Pairs(yamlfile.Child(u.root, "services")) }

// isUsed reports whether a service of the file becomes part of the stack.
func (u *unit) isUsed(service string) bool { return u.isWhole || u.extended[service] }

// findService returns the unit that defines a service: this one, or one that it includes.
func (u *unit) findService(service string) *unit {
	if u.service(service) != nil {
		return u
	}
	for _, inc := range u.includes {
		if h := inc.findService(service); h != nil {
			return h
		}
	}
	return nil
}

// forEachInterpolated calls f once for each value at or below a node that may refer to variables. Keys are never
// interpolated.
func forEachInterpolated(n *yaml.Node, f func(*yaml.Node)) {
	seen := map[*yaml.Node]bool{}
	var walk func(n *yaml.Node)
	walk = func(n *yaml.Node) {
		n = yamlfile.Deref(n)
		if seen[n] || n.Tag == "!reset" {
			return
		}
		seen[n] = true
		if n.Kind == yaml.ScalarNode && strings.Contains(n.Value, "$") {
			f(n)
		}
		for i, c := range n.Content {
			if n.Kind != yaml.MappingNode || i%2 == 1 {
				walk(c)
			}
		}
	}
	walk(n)
}

// lacksVariable reports whether a required variable at or below a node has no value. That has its own error, and
// errors about the remaining text would mislead.
func (u *unit) lacksVariable(n *yaml.Node) bool {
	if len(u.vars.Missing) == 0 {
		return false
	}
	own := variables.New(u.vars.Values)
	forEachInterpolated(n, func(n *yaml.Node) { _, _ = own.Expand(n.Value, u.pos(n)) }) // substituteAll reports errors
	return len(own.Missing) > 0
}

// lacksVariableAt is lacksVariable for the scalar at a path or, with below, for everything under the path.
func (u *unit) lacksVariableAt(at []string, below bool) bool {
	n := u.root
	for _, part := range at {
		if i, err := strconv.Atoi(part); err == nil && n.Kind == yaml.SequenceNode && i < len(n.Content) {
			n = yamlfile.Deref(n.Content[i])
		} else if n = yamlfile.Child(n, part); n == nil {
			return false
		}
	}
	return (below || n.Kind == yaml.ScalarNode) && u.lacksVariable(n)
}

// completeItems lists the elements of a list that lack no required variable.
func (u *unit) completeItems(n *yaml.Node) []*yaml.Node {
	return slices.DeleteFunc(yamlfile.Items(n), u.lacksVariable)
}
