package yamlfile

import "go.yaml.in/yaml/v4"

// IsNull reports whether a node is null.
func IsNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// Deref returns the node that an alias refers to, or the node itself.
func Deref(n *yaml.Node) *yaml.Node {
	if n != nil && n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// Entry finds a key of a mapping, through merge keys. It returns the nodes of the key and of the value.
func Entry(n *yaml.Node, key string) (k, v *yaml.Node) {
	n = Deref(n)
	if n == nil || n.Kind != yaml.MappingNode {
		return nil, nil
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		if Deref(n.Content[i]).Value == key {
			return n.Content[i], n.Content[i+1]
		}
	}
	for _, m := range mergeSources(n) {
		if k, v := Entry(m, key); k != nil {
			return k, v
		}
	}
	return nil, nil
}

// Child returns the value of a key with its alias resolved, or nil.
func Child(n *yaml.Node, key string) *yaml.Node {
	_, v := Entry(n, key)
	return Deref(v)
}

// mergeSources lists the mappings that the merge key (<<) refers to, in order of precedence.
func mergeSources(n *yaml.Node) []*yaml.Node {
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i].ShortTag() != "!!merge" {
			continue
		}
		v := Deref(n.Content[i+1])
		if v.Kind == yaml.SequenceNode {
			var out []*yaml.Node
			for _, e := range v.Content {
				out = append(out, Deref(e))
			}
			return out
		}
		return []*yaml.Node{v}
	}
	return nil
}

// Pairs lists the keys and values of a mapping, merge keys resolved, in the order of the file.
func Pairs(n *yaml.Node) [][2]*yaml.Node {
	n = Deref(n)
	if n == nil || n.Kind != yaml.MappingNode {
		return nil
	}
	var out [][2]*yaml.Node
	have := map[string]bool{}
	var collect func(n *yaml.Node)
	collect = func(n *yaml.Node) {
		for i := 0; i+1 < len(n.Content); i += 2 {
			k := Deref(n.Content[i])
			if k.ShortTag() != "!!merge" && !have[k.Value] {
				have[k.Value] = true
				out = append(out, [2]*yaml.Node{k, n.Content[i+1]})
			}
		}
		for _, m := range mergeSources(n) {
			if m.Kind == yaml.MappingNode {
				collect(m)
			}
		}
	}
	collect(n)
	return out
}

// Items lists the elements of a list; a plain value stands for a list of one.
func Items(n *yaml.Node) []*yaml.Node {
	n = Deref(n)
	switch {
	case n == nil || IsNull(n) || n.Tag == "!reset":
		return nil
	case n.Kind == yaml.SequenceNode:
		out := make([]*yaml.Node, len(n.Content))
		for i, e := range n.Content {
			out[i] = Deref(e)
		}
		return out
	}
	return []*yaml.Node{n}
}

// ToValue converts a node to maps, slices and scalars. It resolves aliases and merge keys, omits values that are
// tagged !reset, and passes each string through text.
func ToValue(n *yaml.Node, text func(n *yaml.Node) string) any {
	n = Deref(n)
	switch n.Kind {
	case yaml.MappingNode:
		out := map[string]any{}
		fillMap(out, n, text)
		return out
	case yaml.SequenceNode:
		out := make([]any, 0, len(n.Content))
		for _, e := range n.Content {
			if Deref(e).Tag != "!reset" {
				out = append(out, ToValue(e, text))
			}
		}
		return out
	}
	if n.ShortTag() == "!!str" || n.Tag == "!override" {
		return text(n)
	}
	var v any
	if err := n.Decode(&v); err != nil {
		return n.Value
	}
	switch v.(type) {
	case bool, int, int64, uint64, float64:
		return v
	case nil:
		return nil
	}
	return text(n) // other types, such as dates, become strings
}

func fillMap(out map[string]any, n *yaml.Node, text func(n *yaml.Node) string) {
	sources := mergeSources(n)
	for i := len(sources) - 1; i >= 0; i-- {
		if sources[i].Kind == yaml.MappingNode {
			fillMap(out, sources[i], text)
		}
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := Deref(n.Content[i]), n.Content[i+1]
		if key.ShortTag() == "!!merge" || Deref(value).Tag == "!reset" {
			continue
		}
		out[key.Value] = ToValue(value, text)
	}
}
