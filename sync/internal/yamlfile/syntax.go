package yamlfile

import (
	"bytes"
	"cmp"
	"errors"
	"regexp"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
)

// syntaxHints translates the parser's messages for common mistakes.
var syntaxHints = []struct {
	parser, hint string
	atStart      bool // report the line where the construct starts, as for an unclosed quote
}{
	{parser: "found unexpected end of stream", hint: "unterminated string; add the closing quote", atStart: true},
	{parser: "could not find expected ':'", hint: "expected KEY: VALUE; add the colon or fix the indentation",
		atStart: true},
	{parser: "mapping values are not allowed", hint: "unexpected key; " +
		"check the indentation and the colon on the previous line, and quote strings that contain \": \""},
	{parser: "did not find expected ',' or", hint: "missing comma or closing bracket"},
	{parser: "did not find expected key",
		hint: "unexpected content; check the indentation, and remove anything after a closing quote"},
	{parser: "did not find expected '-'", hint: "expected a list entry; indent it like the entries above"},
	{parser: "tab character", hint: "indent with spaces, not with tabs"},
	{parser: "cannot start any token", hint: "an unquoted string cannot start with @, ` or %; quote it"},
	{parser: "unknown anchor",
		hint: "unknown alias; define its anchor with & first, or quote a string that starts with *"},
	{parser: "comment without preceding whitespace", hint: "add a space before the # of the comment"},
	{parser: "unknown escape", hint: `unknown escape sequence; use \\ for a backslash, or single quotes`},
	{parser: "control characters", hint: "the file contains a control character; remove it"},
}

// Explain converts an error of the YAML library to a fault with a line and a hint.
func Explain(err error, data []byte) *diag.Fault {
	text, line, first := strings.TrimPrefix(err.Error(), "yaml: "), 0, 0
	if e, ok := errors.AsType[*yaml.LoadError](err); ok {
		text, line = e.Message, e.Mark.Line
		if e.Stage == yaml.ReaderStage { // it knows no lines
			line = diag.LineAt(data, e.Mark.Index)
		}
		first = cmp.Or(e.ContextMark.Line, line) // the start of the enclosing construct
	}
	lines := bytes.Split(data, []byte("\n"))
	if strings.Contains(text, "cannot start any token") && line > 0 && line <= len(lines) &&
		bytes.HasPrefix(bytes.TrimLeft(lines[line-1], " "), []byte("\t")) {
		text = "tab character"
	}
	for _, p := range syntaxHints {
		if strings.Contains(text, p.parser) {
			text = p.hint
			if p.atStart {
				line = first
			}
			break
		}
	}
	// The parser stops on the line with such a character, or on the next one with content.
	for at := min(line, len(lines)); at > 0; at-- {
		if fault := findInvisible(lines, at); fault != nil {
			return fault
		}
		if content := bytes.TrimSpace(lines[at-1]); at < line && len(content) > 0 && content[0] != '#' {
			break
		}
	}
	return diag.Faultf(line, "yaml-syntax", "invalid YAML: %s", text)
}

// BlameInvisible replaces a fault if its line has a character that only looks like a space. Such a line can be valid YAML
// with another meaning.
func BlameInvisible(fault *diag.Fault, data []byte) *diag.Fault {
	return cmp.Or(findInvisible(bytes.Split(data, []byte("\n")), fault.Line), fault)
}

func findInvisible(lines [][]byte, line int) *diag.Fault {
	if line < 1 || line > len(lines) {
		return nil
	}
	m := invisible.FindSubmatch(lines[line-1])
	if m == nil {
		return nil
	}
	r, _ := utf8.DecodeRune(m[1])
	return diag.Faultf(line, "yaml-syntax", "invalid YAML: the line has the invisible character %U, "+
		"such as a no-break space from a web page; replace it with a plain space", r)
}

// invisible matches a character that only looks like a space, in the indentation or after a dash, a key or its colon.
var invisible = regexp.MustCompile(`^ *(?:- *)?(?:[\w./-]+:?)?([\x{a0}\x{2000}-\x{200d}\x{202f}\x{205f}\x{2060}\x{3000}])`)
