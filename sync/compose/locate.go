package compose

import (
	"path"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Locate returns the position of the longest prefix of a path of the merged model, in the last file that
// sets it, and whether that prefix is the whole path.
func (s *scanner) Locate(parts ...string) (manifest.Pos, bool) {
	if len(parts) > 1 && parts[0] == "services" {
		if step, isStep := s.steps[parts[1]]; isStep {
			return s.locateInStep(step, parts[2:])
		}
	}
	best, depth := manifest.Pos{}, -1
	for i := len(s.tops) - 1; i >= 0; i-- {
		if pos, d := s.tops[i].locate(parts, 0); d > depth {
			best, depth = pos, d
		}
	}
	return best, depth == len(parts)
}

func (u *unit) locate(parts []string, hops int) (manifest.Pos, int) {
	best, depth := u.descend(parts)
	better := func(pos manifest.Pos, d int) {
		if d > depth {
			best, depth = pos, d
		}
	}
	if hops > maxExtendsDepth {
		return best, depth
	}
	if len(parts) > 2 && parts[0] == "services" && depth < len(parts) {
		if ext, ok := u.extends[parts[1]]; ok && ext.unit != nil {
			pos, d := ext.unit.locate(slices.Concat([]string{"services", ext.service}, parts[2:]), hops+1)
			// A base only counts for more than its name: else the extending service itself is the better place.
			if d > 2 {
				better(pos, d)
			}
		}
	}
	for i := len(u.includes) - 1; i >= 0 && depth < len(parts); i-- {
		better(u.includes[i].locate(parts, hops+1))
	}
	return best, depth
}

func (u *unit) descend(parts []string) (manifest.Pos, int) {
	pos, n := manifest.Pos{File: u.file}, u.root
	for i, p := range parts {
		n = yamlfile.Deref(n)
		switch n.Kind {
		case yaml.MappingNode:
			pair := u.index(n)[p]
			k, v := pair[0], pair[1]
			if k == nil || yamlfile.Deref(v).Tag == "!reset" {
				return pos, i
			}
			pos, n = u.pos(k), v
		case yaml.SequenceNode:
			e := u.element(n, p, parts[i+1:])
			if e == nil {
				return pos, i
			}
			pos, n = u.pos(e), e
		default:
			return pos, i
		}
	}
	return pos, len(parts)
}

// element finds the list element that a part of a path refers to: by name, by position or by its keys.
func (u *unit) element(list *yaml.Node, part string, rest []string) *yaml.Node {
	if part == "[]" {
		for _, e := range list.Content {
			e = yamlfile.Deref(e)
			if len(rest) == 0 {
				return e
			}
			if k, _ := yamlfile.Entry(e, rest[0]); k != nil {
				return e
			}
		}
		return nil
	}
	if e := u.index(list)[part][1]; e != nil {
		return e
	}
	if i, err := strconv.Atoi(part); err == nil && i >= 0 && i < len(list.Content) {
		return yamlfile.Deref(list.Content[i])
	}
	return nil
}

// index maps the keys of a mapping to their key and value nodes, or the names in a list to the first
// element that has them. It is built once per node, so that locating every entry takes linear time.
func (u *unit) index(n *yaml.Node) map[string][2]*yaml.Node {
	if index, ok := u.indexes[n]; ok {
		return index
	}
	index := map[string][2]*yaml.Node{}
	for _, pair := range yamlfile.Pairs(n) {
		index[pair[0].Value] = pair
	}
	if n != nil && n.Kind == yaml.SequenceNode {
		for _, e := range slices.Backward(yamlfile.Items(n)) {
			for _, name := range u.names(e) {
				index[name], index[path.Clean(name)] = [2]*yaml.Node{e, e}, [2]*yaml.Node{e, e}
			}
		}
	}
	u.indexes[n] = index
	return index
}

// maxNames bounds the names of one list element; a port on an IPv6 address has the most.
const maxNames = 12

// names lists the names by which a path may refer to an element of a list.
func (u *unit) names(e *yaml.Node) []string {
	var out []string
	if e.Kind == yaml.ScalarNode {
		for field := range strings.FieldsFuncSeq(u.text(e), func(r rune) bool { return r == ':' || r == '=' }) {
			if out = append(out, field); len(out) == maxNames {
				break
			}
		}
		return append(out, u.text(e))
	}
	for _, key := range []string{"target", "source", "path", "name"} {
		if v := yamlfile.Child(e, key); v != nil && v.Kind == yaml.ScalarNode {
			out = append(out, u.text(v))
		}
	}
	return out
}

// service returns the node of a service that the file itself defines, or nil.
func (u *unit) service(name string) *yaml.Node {
	return u.index(yamlfile.Deref(u.index(u.root)["services"][1]))[name][1]
}
