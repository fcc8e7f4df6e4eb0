package yamlfile

import (
	"bytes"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Splice returns data with a value set below a mapping, or nil if that needs a larger rewrite.
func Splice(data []byte, n *yaml.Node, keys []string, value string) []byte {
	if len(keys) == 0 {
		return spliceScalar(data, n, value)
	}
	if n.Kind != yaml.MappingNode {
		return nil
	}
	for pair := range slices.Chunk(n.Content, 2) {
		if pair[0].Value == keys[0] {
			return Splice(data, pair[1], keys[1:], value)
		}
	}
	if len(keys) > 1 && Child(n, keys[0]) != nil {
		return nil // a new key would hide the whole mapping that a merge key supplies
	}
	return spliceKey(data, n, keys, value)
}

func spliceScalar(data []byte, n *yaml.Node, value string) []byte {
	start, old := offsetOfNode(data, n), n.Value
	line, _, _ := strings.Cut(string(data[start:]), "\n")
	for strings.HasPrefix(line, "&") || strings.HasPrefix(line, "!") { // an anchor or a tag
		_, rest, _ := strings.Cut(line, " ")
		start, line = start+len(line)-len(rest), rest
	}
	if n.Kind == yaml.AliasNode {
		old = "*" + old
	}
	at := strings.Index(line, old)
	if at < 0 || old == "" {
		return nil
	}
	return slices.Concat(data[:start+at], []byte(value), data[start+at+len(old):])
}

// spliceKey inserts a key at the start of a mapping, above the comments of its first key.
func spliceKey(data []byte, n *yaml.Node, keys []string, value string) []byte {
	if n.Style&yaml.FlowStyle != 0 {
		at := offsetOfNode(data, n)
		at += bytes.IndexByte(data[at:], '{') + 1
		text := strings.Join(keys, ": {") + ": " + value + strings.Repeat("}", len(keys)-1)
		if len(n.Content) > 0 {
			text += ", "
		}
		return slices.Concat(data[:at], []byte(text), data[at:])
	}
	newline, first := "\n", n.Content[0]
	if bytes.Contains(data, []byte("\r\n")) {
		newline = "\r\n"
	}
	var added []string
	for depth, key := range keys {
		added = append(added, strings.Repeat(" ", first.Column-1+2*depth)+key+":")
	}
	lines := slices.Collect(strings.Lines(string(data)))
	at := min(first.Line-1, len(lines))
	for at > 0 && strings.HasPrefix(strings.TrimSpace(lines[at-1]), "#") {
		at--
	}
	return []byte(strings.Join(slices.Insert(lines, at, strings.Join(added, newline)+" "+value+newline), ""))
}

// offsetOfNode converts a node's line and column, which counts characters, to a byte offset.
func offsetOfNode(data []byte, n *yaml.Node) int {
	line, column := 1, 1
	for offset, r := range string(data) {
		switch {
		case offset == 0 && r == '\ufeff':
		case line == n.Line && column == n.Column:
			return offset
		case r == '\n':
			line, column = line+1, 1
		default:
			column++
		}
	}
	return len(data)
}
