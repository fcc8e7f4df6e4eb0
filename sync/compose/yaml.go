package compose

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// The bounds of one YAML file. Real Compose files have at most a few thousand values and are some ten levels deep.
const (
	maxNodes   = 100_000 // values as compose-go counts them
	maxDepth   = 100
	maxEntries = 5000    // of one mapping or list; the decoder compares all keys with each other
	maxBytes   = 8 << 20 // with aliases expanded; see weight
)

// fault is something wrong in one file.
type fault struct {
	line int
	path string // of the value, where a path says more than the line
	rule string
	msg  string
}

func (f *fault) at(path string) *fault {
	f.path = path
	return f
}

func faultf(line int, rule, format string, args ...any) *fault {
	return &fault{line: line, rule: rule, msg: fmt.Sprintf(format, args...)}
}

var yamlLine = regexp.MustCompile(`line (\d+)(?:, column \d+)?:? ?`)

// parseYAML reads the one document of a file. It returns nil without a fault for a file that holds nothing.
func parseYAML(data []byte) (root *yaml.Node, f *fault) {
	// The library is fuzzed by its authors, but a panic on hostile bytes must not end the agent.
	defer func() {
		if r := recover(); r != nil {
			root, f = nil, faultf(0, "yaml-syntax", "invalid YAML: the parser failed on this file")
		}
	}()
	if f := unreadableText(data); f != nil {
		return nil, f
	}
	dec := yaml.NewDecoder(bytes.NewReader(data))
	var doc, second yaml.Node
	if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		return nil, yamlFault(err, data)
	}
	if err := dec.Decode(&second); err == nil {
		return nil, faultf(second.Line, "yaml-documents",
			"the file has more than one YAML document; use one file per stack, or remove the --- line")
	} else if !errors.Is(err, io.EOF) {
		return nil, yamlFault(err, data)
	}
	if len(doc.Content) == 0 || isNull(doc.Content[0]) {
		return nil, nil
	}
	root = doc.Content[0]
	if f := (&inspector{sizes: map[*yaml.Node]weight{}}).inspect(root); f != nil {
		return nil, f
	}
	if root.Kind != yaml.MappingNode {
		return nil, faultf(root.Line, "yaml-syntax", "the top level must be a mapping (KEY: VALUE)")
	}
	return root, nil
}

func utf16(data []byte) bool {
	return bytes.HasPrefix(data, []byte{0xff, 0xfe}) || bytes.HasPrefix(data, []byte{0xfe, 0xff})
}

// plainer has the sentences for what the parser says in the words of YAML's grammar, for the slips that people make.
var plainer = []struct {
	parser, plain string
	begin         bool // the line is where the thing began: where it went wrong is far below, as with a quote that is not closed
}{
	{parser: "found unexpected end of stream", plain: "unterminated string; add the closing quote", begin: true},
	{parser: "could not find expected ':'", plain: "expected KEY: VALUE; add the colon or fix the indentation",
		begin: true},
	{parser: "mapping values are not allowed", plain: "unexpected key; " +
		"check the indentation and the colon on the previous line, and quote strings that contain \": \""},
	{parser: "did not find expected ',' or", plain: "missing comma or closing bracket"},
	{parser: "did not find expected key",
		plain: "unexpected content; check the indentation, and remove anything after a closing quote"},
	{parser: "did not find expected '-'", plain: "expected a list entry; indent it like the entries above"},
	{parser: "tab character", plain: "indent with spaces, not with tabs"},
	{parser: "cannot start any token", plain: "an unquoted string cannot start with @, ` or %; quote it"},
	{parser: "unknown anchor",
		plain: "unknown alias; define its anchor with & first, or quote a string that starts with *"},
	{parser: "unknown escape", plain: `unknown escape sequence; use \\ for a backslash, or single quotes`},
	{parser: "control characters", plain: "the file contains a control character; remove it"},
}

var yamlOffset = regexp.MustCompile(`^offset (\d+): `)

// yamlFault makes a sentence with a line from a parser's error.
func yamlFault(err error, data []byte) *fault {
	text := strings.TrimPrefix(err.Error(), "yaml: ")
	text = strings.TrimPrefix(text, "load errors: ")
	text, _, _ = strings.Cut(text, "\n")
	// The first line has the number 0 in errors of the parser, which writes that as no position.
	text = strings.ReplaceAll(text, "<unknown position>", "line 0")
	line, first := 0, 0
	if m := yamlOffset.FindStringSubmatch(text); m != nil {
		at, _ := strconv.Atoi(m[1])
		line, text = lineAt(data, at), text[len(m[0]):]
	}
	// The parser writes where the surrounding thing began, then where it went wrong.
	if all := yamlLine.FindAllStringSubmatchIndex(text, -1); all != nil {
		m := all[len(all)-1]
		line, _ = strconv.Atoi(text[m[2]:m[3]])
		first, _ = strconv.Atoi(text[all[0][2]:all[0][3]])
		if strings.HasPrefix(text, "while parsing") {
			line++ // yaml v4.0.0-rc.4 counts from 0 in errors of its parser, from 1 in those of its scanner
		}
		if rest := strings.TrimSpace(text[m[1]:]); rest != "" {
			text = rest
		}
	}
	if lines := bytes.Split(data, []byte("\n")); strings.Contains(text, "cannot start any token") && line > 0 && line <= len(lines) &&
		bytes.HasPrefix(bytes.TrimLeft(lines[line-1], " "), []byte("\t")) {
		text = "tab character"
	}
	for _, p := range plainer {
		if strings.Contains(text, p.parser) {
			if text = p.plain; p.begin {
				line = first
			}
			break
		}
	}
	return faultf(line, "yaml-syntax", "invalid YAML: %s", text)
}

func lineAt(data []byte, offset int) int {
	return 1 + bytes.Count(data[:min(offset, len(data))], []byte("\n"))
}

// unreadableText finds what no parser has to be asked for.
func unreadableText(data []byte) *fault {
	if utf16(data) {
		return nil
	}
	if i := bytes.IndexByte(data, 0); i >= 0 {
		return faultf(lineAt(data, i), "yaml-syntax", "the file contains a NUL byte; save it as UTF-8 text")
	}
	if !utf8.Valid(data) {
		i := 0
		for r, size := utf8.DecodeRune(data); r != utf8.RuneError || size > 1; r, size = utf8.DecodeRune(data[i:]) {
			i += size
		}
		return faultf(lineAt(data, i), "yaml-syntax", "invalid UTF-8; save the file as UTF-8")
	}
	if m := conflict.FindIndex(data); m != nil {
		return faultf(lineAt(data, m[0]), "yaml-syntax",
			"unresolved Git merge conflict; resolve it and remove the <<<<<<<, ======= and >>>>>>> lines")
	}
	return nil
}

var conflict = regexp.MustCompile(`(?m)^<<<<<<< `)

// inspector checks the bounds and the keys of a document, and what its aliases would expand to.
type inspector struct {
	nodes int
	sizes map[*yaml.Node]weight // of anchors; zero while it is being computed
}

func (in *inspector) inspect(root *yaml.Node) *fault {
	_, f := in.size(root, 0)
	return f
}

func (in *inspector) size(n *yaml.Node, depth int) (weight, *fault) {
	if depth+in.sizes[n.Alias].depth > maxDepth {
		return weight{},
			faultf(n.Line, "yaml-limit", "the file is nested more than %d levels deep; flatten it", maxDepth)
	}
	if n.Kind == yaml.AliasNode {
		size, seen := in.sizes[n.Alias]
		if seen && size.values == 0 {
			return weight{},
				faultf(n.Line, "yaml-cycle", "alias *%s refers to a value that contains it; remove the cycle", n.Value)
		}
		if !seen {
			return weight{}, faultf(n.Line, "yaml-syntax", "unknown alias *%s; define its anchor first", n.Value)
		}
		return size, nil
	}
	if in.nodes++; in.nodes > maxNodes {
		return weight{}, faultf(n.Line, "yaml-limit", "the file has more than %d values; split the stack", maxNodes)
	}
	if f := checkTag(n); f != nil {
		return weight{}, f
	}
	if f := checkEntries(n); f != nil {
		return weight{}, f
	}
	if n.Anchor != "" {
		in.sizes[n] = weight{}
	}
	total := weight{values: 1, bytes: len(n.Value)}
	keys := map[string]int{}
	for i, child := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 0 {
			if f := checkKey(child, keys); f != nil {
				return weight{}, f
			}
			if child.ShortTag() == "!!merge" && !mergeable(n.Content[i+1], true) {
				return weight{},
					faultf(child.Line, "yaml-syntax", "<< needs a mapping or a list of mappings, as in <<: *NAME")
			}
		}
		size, f := in.size(child, depth+1)
		if f != nil {
			return weight{}, f
		}
		if total.addChild(n, i, size); total.values > maxNodes {
			return weight{},
				faultf(n.Line, "yaml-limit", "aliases expand to more than %d values; use fewer aliases", maxNodes)
		}
		if total.bytes > maxBytes {
			return weight{}, faultf(child.Line, "yaml-limit",
				"the file expands to more than %d MiB; use fewer aliases, or move long values into mounted files",
				maxBytes>>20)
		}
	}
	if n.Anchor != "" {
		in.sizes[n] = total
	}
	return total, nil
}

func checkEntries(n *yaml.Node) *fault {
	limit := maxEntries
	if n.Kind == yaml.MappingNode {
		limit *= 2 // keys and values
	}
	if len(n.Content) > limit {
		return faultf(n.Content[limit].Line, "yaml-limit",
			"a list or mapping has more than %d entries; use fewer", maxEntries)
	}
	return nil
}

func checkKey(key *yaml.Node, seen map[string]int) *fault {
	if key.Kind == yaml.AliasNode {
		key = key.Alias
	}
	if key.Kind != yaml.ScalarNode {
		return faultf(key.Line, "yaml-syntax", "a key must be a string; quote values that start with { or [")
	}
	if tag := key.ShortTag(); tag != "!!str" && tag != "!!merge" {
		return faultf(key.Line, "yaml-syntax",
			"key %s is not a string (%s); quote it", key.Value, strings.TrimPrefix(tag, "!!"))
	}
	if first, twice := seen[key.Value]; twice {
		return faultf(key.Line, "yaml-duplicate",
			"duplicate key %q, first defined on line %d; remove one", key.Value, first)
	}
	seen[key.Value] = key.Line
	return nil
}

// checkTag refuses a value that is not of the type that it is said to be.
func checkTag(n *yaml.Node) *fault {
	if n.Kind != yaml.ScalarNode || n.Style&yaml.TaggedStyle == 0 || !strings.HasPrefix(n.ShortTag(), "!!") {
		return nil
	}
	if err := n.Decode(new(any)); err != nil {
		return faultf(n.Line, "yaml-syntax",
			"%q is not a valid %s; correct the value or remove %[2]s", shorten(n.Value), n.ShortTag())
	}
	return nil
}

// mergeable says whether << can take a value in.
func mergeable(n *yaml.Node, list bool) bool {
	n = target(n)
	return n.Kind == yaml.MappingNode || list && n.Kind == yaml.SequenceNode &&
		!slices.ContainsFunc(n.Content, func(e *yaml.Node) bool { return !mergeable(e, false) })
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// target follows an alias.
func target(n *yaml.Node) *yaml.Node {
	if n != nil && n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// entry finds a key of a mapping, through merge keys. It returns the nodes of the key and of the value.
func entry(n *yaml.Node, key string) (k, v *yaml.Node) {
	n = target(n)
	if n == nil || n.Kind != yaml.MappingNode {
		return nil, nil
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		if target(n.Content[i]).Value == key {
			return n.Content[i], n.Content[i+1]
		}
	}
	for _, m := range merged(n) {
		if k, v := entry(m, key); k != nil {
			return k, v
		}
	}
	return nil, nil
}

// merged lists what `<<` brings into a mapping, first one first.
func merged(n *yaml.Node) []*yaml.Node {
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i].ShortTag() != "!!merge" {
			continue
		}
		v := target(n.Content[i+1])
		if v.Kind == yaml.SequenceNode {
			var out []*yaml.Node
			for _, e := range v.Content {
				out = append(out, target(e))
			}
			return out
		}
		return []*yaml.Node{v}
	}
	return nil
}

// plain turns a document into maps, lists and values, as a decoder would: aliases and merge keys are resolved, values marked !reset
// are left out. Each text goes through the function.
func plain(n *yaml.Node, text func(n *yaml.Node) string) any {
	n = target(n)
	switch n.Kind {
	case yaml.MappingNode:
		out := map[string]any{}
		fill(out, n, text)
		return out
	case yaml.SequenceNode:
		out := make([]any, 0, len(n.Content))
		for _, e := range n.Content {
			if target(e).Tag != "!reset" {
				out = append(out, plain(e, text))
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
	return text(n) // a date and the like: Compose knows only texts, numbers and truth values
}

func fill(out map[string]any, n *yaml.Node, text func(n *yaml.Node) string) {
	sources := merged(n)
	for i := len(sources) - 1; i >= 0; i-- {
		if sources[i].Kind == yaml.MappingNode {
			fill(out, sources[i], text)
		}
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := target(n.Content[i]), n.Content[i+1]
		if key.ShortTag() == "!!merge" || target(value).Tag == "!reset" {
			continue
		}
		out[key.Value] = plain(value, text)
	}
}
