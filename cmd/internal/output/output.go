// Package output writes command results to a terminal or pipe: JSON, YAML, aligned tables and a
// block of live progress. Control characters in the data never reach the terminal.
package output

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf16"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func indentedJSON(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(v); err != nil {
		return nil, fmt.Errorf("encode the output: %w", err)
	}
	return escapeJSON(b.Bytes()), nil
}

// JSON writes a value as indented JSON.
func JSON(w io.Writer, v any) error {
	b, err := indentedJSON(v)
	if err == nil {
		_, err = w.Write(b)
	}
	return err
}

// JSONLine writes a value as one line of JSON.
func JSONLine(w io.Writer, v any) error {
	b, err := json.Marshal(v)
	if err == nil {
		_, err = fmt.Fprintf(w, "%s\n", escapeJSON(b))
	}
	return err
}

// YAML writes a value as YAML, with the field names and order of its JSON form.
func YAML(w io.Writer, v any) error {
	b, err := indentedJSON(v)
	if err != nil {
		return err
	}
	var n yaml.Node
	if err := yaml.Unmarshal(b, &n); err != nil {
		return fmt.Errorf("encode YAML: %w", err)
	}
	blockStyle(&n)
	if b, err = yaml.Marshal(&n); err != nil {
		return fmt.Errorf("encode YAML: %w", err)
	}
	_, err = w.Write(escapeJSON(b))
	return err
}

// escapeJSON writes what a terminal might obey, and JSON (and YAML in double quotes) lets pass, as \u escapes.
func escapeJSON(b []byte) []byte {
	if !bytes.ContainsFunc(b, func(r rune) bool { return r != '\n' && report.IsUnsafe(r) }) {
		return b
	}
	var out bytes.Buffer
	for _, r := range string(b) {
		if r != '\n' && report.IsUnsafe(r) {
			for _, u := range utf16.AppendRune(nil, r) {
				fmt.Fprintf(&out, `\u%04x`, u)
			}
			continue
		}
		out.WriteRune(r)
	}
	return out.Bytes()
}

// blockStyle makes YAML of what was read as JSON: no braces but for what is empty, quotes only where they are needed.
func blockStyle(n *yaml.Node) {
	if len(n.Content) > 0 {
		n.Style &^= yaml.FlowStyle
	}
	// Escapes need double quotes. So does leading white space, which the library's block scalars can lose.
	if n.Kind == yaml.ScalarNode && strings.TrimLeft(n.Value, " \n") == n.Value &&
		!strings.ContainsFunc(n.Value, func(r rune) bool { return r != '\n' && report.IsUnsafe(r) }) {
		n.Style &^= yaml.DoubleQuotedStyle
	}
	for _, child := range n.Content {
		blockStyle(child)
	}
}

// Span formats a duration in its largest unit, such as 3m or 2d.
func Span(d time.Duration) string {
	switch {
	case d < 0: // log time may be ahead of this clock
		return "now"
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", int(d.Hours()))
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}
