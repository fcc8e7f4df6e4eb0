package yamlfile

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
)

// Limits of one YAML file. Real files have at most a few thousand values and about ten levels.
const (
	MaxNodes   = 100_000 // values as compose-go counts them
	MaxDepth   = 100
	MaxEntries = 5000    // of one mapping or list; the decoder compares all keys with each other
	MaxBytes   = 8 << 20 // with aliases expanded; see diag.Weight
)

// levelBytes is the cost of one level of nesting for each value below it.
const levelBytes = 8

// AddChildWeight adds the weight of parent.Content[i]. A key counts once for each value below it, because
// compose-go builds the full path of every value.
func AddChildWeight(w *diag.Weight, parent *yaml.Node, i int, child diag.Weight) {
	prefix := levelBytes
	if parent.Kind == yaml.MappingNode && i%2 == 1 {
		prefix += len(Deref(parent.Content[i-1]).Value)
	}
	w.Values += child.Values
	w.Bytes += child.Bytes + prefix*child.Values
	w.Depth = max(w.Depth, child.Depth+1)
}

// inspector checks the limits and the keys of a document, without expanding its aliases.
type inspector struct {
	nodes int
	sizes map[*yaml.Node]diag.Weight // of anchors; zero while it is being computed
}

func (in *inspector) inspect(root *yaml.Node) *diag.Fault {
	_, f := in.measure(root, 0)
	return f
}

func (in *inspector) measure(n *yaml.Node, depth int) (diag.Weight, *diag.Fault) {
	if depth+in.sizes[n.Alias].Depth > MaxDepth {
		return diag.Weight{}, diag.Faultf(n.Line, "yaml-limit",
			"the file is nested more than %d levels deep; flatten it", MaxDepth)
	}
	if n.Kind == yaml.AliasNode {
		size, seen := in.sizes[n.Alias]
		if seen && size.Values == 0 {
			return diag.Weight{}, diag.Faultf(n.Line, "yaml-cycle",
				"alias *%s refers to a value that contains it; remove the cycle", n.Value)
		}
		if !seen {
			return diag.Weight{}, diag.Faultf(n.Line, "yaml-syntax",
				"unknown alias *%s; define its anchor first", n.Value)
		}
		return size, nil
	}
	if in.nodes++; in.nodes > MaxNodes {
		return diag.Weight{}, diag.Faultf(n.Line, "yaml-limit",
			"the file has more than %d values; split the stack", MaxNodes)
	}
	if f := checkTag(n); f != nil {
		return diag.Weight{}, f
	}
	if f := checkEntries(n); f != nil {
		return diag.Weight{}, f
	}
	if n.Anchor != "" {
		in.sizes[n] = diag.Weight{}
	}
	total := diag.Weight{Values: 1, Bytes: len(n.Value)}
	keys := map[string]int{}
	for i, child := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 0 {
			if f := checkKey(child, keys); f != nil {
				return diag.Weight{}, f
			}
			if child.ShortTag() == "!!merge" && !isMergeable(n.Content[i+1], true) {
				return diag.Weight{}, diag.Faultf(child.Line, "yaml-syntax",
					"<< needs a mapping or a list of mappings, as in <<: *NAME")
			}
		}
		size, f := in.measure(child, depth+1)
		if f != nil {
			return diag.Weight{}, f
		}
		if AddChildWeight(&total, n, i, size); total.Values > MaxNodes {
			return diag.Weight{}, diag.Faultf(n.Line, "yaml-limit",
				"aliases expand to more than %d values; use fewer aliases", MaxNodes)
		}
		if total.Bytes > MaxBytes {
			return diag.Weight{}, diag.Faultf(child.Line, "yaml-limit",
				"the file expands to more than %d MiB; use fewer aliases, or move long values into mounted files",
				MaxBytes>>20)
		}
	}
	if n.Anchor != "" {
		in.sizes[n] = total
	}
	return total, nil
}

func checkEntries(n *yaml.Node) *diag.Fault {
	limit := MaxEntries
	if n.Kind == yaml.MappingNode {
		limit *= 2 // keys and values
	}
	if len(n.Content) > limit {
		return diag.Faultf(n.Content[limit].Line, "yaml-limit",
			"a list or mapping has more than %d entries; use fewer", MaxEntries)
	}
	return nil
}

func checkKey(key *yaml.Node, seen map[string]int) *diag.Fault {
	if key.Kind == yaml.AliasNode {
		key = key.Alias
	}
	if key.Kind != yaml.ScalarNode {
		return diag.Faultf(key.Line, "yaml-syntax", "a key must be a string; quote values that start with { or [")
	}
	if tag := key.ShortTag(); tag != "!!str" && tag != "!!merge" {
		return diag.Faultf(key.Line, "yaml-syntax",
			"key %s is not a string (%s); quote it", key.Value, strings.TrimPrefix(tag, "!!"))
	}
	if first, twice := seen[key.Value]; twice {
		return diag.Faultf(key.Line, "yaml-duplicate",
			"duplicate key %q, first defined on line %d; remove one", key.Value, first)
	}
	seen[key.Value] = key.Line
	return nil
}

// checkTag refuses a value that does not match its explicit tag.
func checkTag(n *yaml.Node) *diag.Fault {
	if n.Kind != yaml.ScalarNode || n.Style&yaml.TaggedStyle == 0 || !strings.HasPrefix(n.ShortTag(), "!!") {
		return nil
	}
	if err := n.Decode(new(any)); err != nil {
		return diag.Faultf(n.Line, "yaml-syntax",
			"%q is not a valid %s; correct the value or remove %[2]s", diag.Shorten(n.Value), n.ShortTag())
	}
	return nil
}

// isMergeable reports whether a node is a valid value of the merge key (<<).
func isMergeable(n *yaml.Node, list bool) bool {
	n = Deref(n)
	return n.Kind == yaml.MappingNode || list && n.Kind == yaml.SequenceNode &&
		!slices.ContainsFunc(n.Content, func(e *yaml.Node) bool { return !isMergeable(e, false) })
}
