// Package yamlfile reads untrusted YAML. It parses within limits, explains syntax errors with their line, looks up
// nodes through aliases and merge keys, checks documents against struct tags, and edits single values in place.
package yamlfile

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// Parse parses a file that has one document with a mapping at the top. For an empty file it returns nil and no
// fault.
func Parse(data []byte) (*yaml.Node, *diag.Fault) {
	roots, f := parse(data, true)
	if len(roots) == 0 {
		return nil, f
	}
	return roots[0], nil
}

// ParseAll parses a file with any number of documents, each empty or a mapping. It returns the mappings.
func ParseAll(data []byte) ([]*yaml.Node, *diag.Fault) { return parse(data, false) }

func parse(data []byte, isSingle bool) (roots []*yaml.Node, f *diag.Fault) {
	// The library is fuzzed by its authors, but a panic on hostile bytes must not end the agent.
	defer func() {
		if r := recover(); r != nil {
			roots, f = nil, diag.Faultf(0, "yaml-syntax", "invalid YAML: the parser failed on this file")
		}
	}()
	data = plain.Text(data)
	if f := checkText(data); f != nil {
		return nil, f
	}
	dec := yaml.NewDecoder(bytes.NewReader(adaptJSON(data)))
	var docs []*yaml.Node
	for {
		doc := new(yaml.Node)
		if err := dec.Decode(doc); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, Explain(err, data)
		}
		if docs = append(docs, doc); isSingle && len(docs) > 1 {
			return nil, diag.Faultf(doc.Line, "yaml-documents",
				"the file has more than one YAML document; use one file per stack, or remove the --- line")
		}
	}
	all := &yaml.Node{Kind: yaml.SequenceNode} // the limits apply to the file
	for _, doc := range docs {
		if len(doc.Content) > 0 && !IsNull(doc.Content[0]) {
			all.Content = append(all.Content, doc.Content[0])
		}
	}
	if roots = all.Content; len(roots) == 1 {
		all = roots[0]
	}
	if f := (&inspector{sizes: map[*yaml.Node]diag.Weight{}}).inspect(all); f != nil {
		return nil, f
	}
	for _, root := range roots {
		if root.Kind != yaml.MappingNode {
			return nil, diag.Faultf(root.Line, "yaml-syntax", "the top level must be a mapping (KEY: VALUE)")
		}
	}
	return roots, nil
}

// checkText finds NUL bytes, invalid UTF-8 and merge conflict markers.
func checkText(data []byte) *diag.Fault {
	if i := bytes.IndexByte(data, 0); i >= 0 {
		return diag.Faultf(diag.LineAt(data, i), "yaml-syntax", "the file contains a NUL byte; save it as UTF-8 text")
	}
	if !utf8.Valid(data) {
		i := 0
		for r, size := utf8.DecodeRune(data); r != utf8.RuneError || size > 1; r, size = utf8.DecodeRune(data[i:]) {
			i += size
		}
		return diag.Faultf(diag.LineAt(data, i), "yaml-syntax", "invalid UTF-8; save the file as UTF-8")
	}
	if m := conflictMarker.FindIndex(data); m != nil {
		return diag.Faultf(diag.LineAt(data, m[0]), "yaml-syntax",
			"unresolved Git merge conflict; resolve it and remove the <<<<<<<, ======= and >>>>>>> lines")
	}
	return nil
}

var conflictMarker = regexp.MustCompile(`(?m)^<<<<<<< `)
