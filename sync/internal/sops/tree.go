package sops

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// This file reads the nested formats. JSON is converted to YAML nodes, which keep the order of keys.

const maxDepth = 100

// tree links the nodes of a file to its values.
type tree struct {
	file   *File
	values map[*yaml.Node]*Value
}

func (f *File) parseYAML(data []byte) (err error) {
	defer func() {
		if recover() != nil { // hostile input must not end the agent
			err = damaged(1, "the file is not valid YAML")
		}
	}()
	f.Format = YAML
	t := tree{f, map[*yaml.Node]*Value{}}
	var documents []*yaml.Node
	for dec := yaml.NewDecoder(bytes.NewReader(data)); ; {
		doc := new(yaml.Node)
		if err := dec.Decode(doc); errors.Is(err, io.EOF) {
			break
		} else if err != nil || len(doc.Content) != 1 {
			return damaged(1, "the file is not valid YAML")
		}
		if err := t.addDocument(doc.Content[0]); err != nil {
			return err
		}
		documents = append(documents, doc)
	}
	f.emit = func() ([]byte, error) {
		var out [][]byte
		for _, doc := range documents {
			t.fill(doc, "")
			text, err := yaml.Marshal(doc)
			if err != nil {
				return nil, damaged(doc.Line, "the decrypted values cannot be written as YAML")
			}
			out = append(out, text)
		}
		return bytes.Join(out, []byte("---\n")), nil
	}
	return nil
}

// addDocument removes the metadata from a document and collects its values.
func (t tree) addDocument(root *yaml.Node) error {
	if root.Kind != yaml.MappingNode {
		return damaged(root.Line, "the document is not a mapping")
	}
	for i := 0; i < len(root.Content); i += 2 {
		if root.Content[i].Value == "sops" {
			t.flatten(root.Content[i+1], "")
			root.Content = slices.Delete(slices.Clone(root.Content), i, i+2)
			break
		}
	}
	err := t.collect(root, "", 0)
	for i := 0; i < len(root.Content); i += 2 {
		if v := t.values[root.Content[i+1]]; v != nil {
			v.Name = root.Content[i].Value
		}
	}
	return err
}

func (t tree) flatten(n *yaml.Node, key string) {
	if len(key) > maxPath {
		return
	}
	if n.Kind == yaml.ScalarNode {
		t.file.setMetadata(strings.TrimPrefix(key, "__map_"), n.Value, n.Line)
	}
	for i, child := range n.Content {
		if n.Kind == yaml.SequenceNode {
			t.flatten(child, fmt.Sprintf("%s__list_%d", key, i))
		} else if i%2 == 1 {
			t.flatten(child, key+"__map_"+n.Content[i-1].Value)
		}
	}
}

func (t tree) collect(n *yaml.Node, path string, depth int) error {
	switch {
	case len(path) > maxPath || depth > maxDepth || len(t.values) > maxValues:
		return &Error{n.Line, "the file has too many values or levels; split it"}
	case n.Kind == yaml.AliasNode: // SOPS expands them
		return damaged(n.Line, "the file has a YAML alias")
	case n.Kind == yaml.ScalarNode:
		var value any
		if err := n.Decode(&value); err != nil {
			return damaged(n.Line, "the value is invalid")
		}
		_, isBool := value.(bool)
		t.values[n] = t.file.add(Value{Line: n.Line, path: path, Stored: macText(value), IsBool: isBool})
	}
	for i, child := range n.Content {
		if isKey := n.Kind == yaml.MappingNode && i%2 == 0; isKey {
			continue
		}
		if err := t.collect(child, childPath(n, i, path), depth+1); err != nil {
			return err
		}
	}
	return nil
}

func childPath(parent *yaml.Node, i int, path string) string {
	if parent.Kind == yaml.MappingNode && i%2 == 1 {
		return path + parent.Content[i-1].Value + ":"
	}
	return path
}

// fill writes the decrypted values into their nodes.
func (t tree) fill(n *yaml.Node, path string) {
	if v := t.values[n]; v != nil && v.IsEncrypted() {
		switch v.kind {
		case "bool":
			n.Tag, n.Style, n.Value = "", 0, strings.ToLower(v.Text)
		case "int", "float", "time":
			n.Tag, n.Style, n.Value = "", 0, v.Text
		default: // quoted, so that no YAML version reads it as another type
			n.Style = yaml.DoubleQuotedStyle
			n.SetString(v.Text)
		}
	}
	if v := t.values[n]; v != nil {
		v.Text = n.Value
	}
	// A comment in a list is stored as an element.
	n.Content = slices.DeleteFunc(slices.Clone(n.Content), func(child *yaml.Node) bool {
		return n.Kind == yaml.SequenceNode && t.values[child] != nil && t.values[child].kind == kindComment
	})
	for i, child := range n.Content {
		t.fill(child, childPath(n, i, path))
	}
	for _, comment := range []*string{&n.HeadComment, &n.LineComment, &n.FootComment} {
		*comment = t.file.openComments(*comment, path, "#")
	}
}

func (f *File) parseJSON(name string, data []byte) error {
	if !json.Valid(data) { // this also bounds the nesting
		return damaged(1, "the file is not valid JSON")
	}
	r := jsonReader{Decoder: json.NewDecoder(bytes.NewReader(data)), data: data, line: 1}
	r.UseNumber()
	root, t := r.node(), tree{f, map[*yaml.Node]*Value{}}
	if err := t.addDocument(root); err != nil {
		return err
	}
	if len(f.Values) == 1 && f.Values[0].Name == "data" && !strings.HasSuffix(name, ".json") {
		f.Format, f.emit = Binary, func() ([]byte, error) { return []byte(f.Values[0].Text), nil }
		return nil
	}
	f.Format, f.emit = JSON, func() ([]byte, error) {
		t.fill(root, "")
		var out bytes.Buffer
		if err := json.Indent(&out, append(appendJSON(nil, root), '\n'), "", "\t"); err != nil {
			return nil, damaged(1, "the decrypted values cannot be written as JSON")
		}
		return out.Bytes(), nil
	}
	return nil
}

// jsonReader converts valid JSON to nodes.
type jsonReader struct {
	*json.Decoder
	data   []byte
	offset int64
	line   int
}

func (r *jsonReader) node() *yaml.Node {
	token, _ := r.Token() // the input is valid
	r.line += bytes.Count(r.data[r.offset:r.InputOffset()], []byte("\n"))
	r.offset = r.InputOffset()
	n := &yaml.Node{Kind: yaml.ScalarNode, Line: r.line, Value: fmt.Sprint(token)}
	switch token := token.(type) {
	case nil:
		n.Value = "null"
	case string:
		n.Tag, n.Style = "!!str", yaml.DoubleQuotedStyle
	case json.Delim:
		n.Kind = yaml.SequenceNode
		if token == '{' {
			n.Kind = yaml.MappingNode
		}
		for r.More() {
			n.Content = append(n.Content, r.node())
		}
		_, _ = r.Token() // the closing delimiter
	}
	return n
}

func appendJSON(out []byte, n *yaml.Node) []byte {
	if n.Kind == yaml.ScalarNode {
		if n.Tag == "" {
			return append(out, n.Value...)
		}
		quoted, _ := json.Marshal(n.Value) // a string always encodes
		return append(out, quoted...)
	}
	brackets, separators := "[]", ",,"
	if n.Kind == yaml.MappingNode {
		brackets, separators = "{}", ",:"
	}
	out = append(out, brackets[0])
	for i, child := range n.Content {
		if i > 0 {
			out = append(out, separators[i%2])
		}
		out = appendJSON(out, child)
	}
	return append(out, brackets[1])
}
