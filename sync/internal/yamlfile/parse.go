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
)

// Parse parses a file that has one document with a mapping at the top. For an empty file it returns nil and no
// fault.
func Parse(data []byte) (root *yaml.Node, f *diag.Fault) {
	// The library is fuzzed by its authors, but a panic on hostile bytes must not end the agent.
	defer func() {
		if r := recover(); r != nil {
			root, f = nil, diag.Faultf(0, "yaml-syntax", "invalid YAML: the parser failed on this file")
		}
	}()
	if f := checkText(data); f != nil {
		return nil, f
	}
	dec := yaml.NewDecoder(bytes.NewReader(data))
	var doc, second yaml.Node
	if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		return nil, Explain(err, data)
	}
	if err := dec.Decode(&second); err == nil {
		return nil, diag.Faultf(second.Line, "yaml-documents",
			"the file has more than one YAML document; use one file per stack, or remove the --- line")
	} else if !errors.Is(err, io.EOF) {
		return nil, Explain(err, data)
	}
	if len(doc.Content) == 0 || IsNull(doc.Content[0]) {
		return nil, nil
	}
	root = doc.Content[0]
	if f := (&inspector{sizes: map[*yaml.Node]diag.Weight{}}).inspect(root); f != nil {
		return nil, f
	}
	if root.Kind != yaml.MappingNode {
		return nil, diag.Faultf(root.Line, "yaml-syntax", "the top level must be a mapping (KEY: VALUE)")
	}
	return root, nil
}

// IsUTF16 reports whether a file starts with a UTF-16 byte order mark.
func IsUTF16(data []byte) bool {
	return bytes.HasPrefix(data, []byte{0xff, 0xfe}) || bytes.HasPrefix(data, []byte{0xfe, 0xff})
}

// checkText finds NUL bytes, invalid UTF-8 and merge conflict markers.
func checkText(data []byte) *diag.Fault {
	if IsUTF16(data) {
		return nil
	}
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
