package sops

import (
	"bytes"
	"regexp"
	"strings"
)

// This file reads the line-based formats.

// emitLines sets the output to the concatenation of parts, which run after decryption.
func (f *File) emitLines(parts []func() string) {
	f.emit = func() ([]byte, error) {
		var out []byte
		for _, part := range parts {
			out = append(append(out, part()...), '\n')
		}
		return append(bytes.TrimRight(out, "\n"), '\n'), nil
	}
}

func splitLines(text string) []string {
	return strings.Split(strings.ReplaceAll(text, "\r\n", "\n"), "\n")
}

// Assignment returns the dotenv line of a value with the given text, as sops would print it.
func (v *Value) Assignment(text string) string {
	return v.Name + "=" + strings.ReplaceAll(text, "\n", `\n`)
}

// writtenBySOPS matches a dotenv file whose line ends no editor or checkout has converted.
var writtenBySOPS = regexp.MustCompile(`(?m)^sops_mac=[^\r\n]*$`)

// parseDotenv splits lines as SOPS does. Quotes and comments are part of a value.
func (f *File) parseDotenv(text string) error {
	f.Format = Dotenv
	var parts []func() string
	lines := splitLines(text)
	if writtenBySOPS.MatchString(text) { // then a carriage return is part of a value, and of the MAC
		lines = strings.Split(text, "\n")
	}
	for i, line := range lines {
		key, value, isAssignment := strings.Cut(line, "=")
		switch {
		case line == "" || line == "\r":
		case line[0] == '#':
			parts = append(parts, func() string { return f.openComments(line, ":", "#") })
		case !isAssignment || key == "":
			return damaged(i+1, "the line is not NAME=VALUE")
		case strings.HasPrefix(key, "sops_"):
			f.setMetadata(strings.TrimPrefix(key, "sops_"), value, i+1)
		default:
			v := f.add(Value{Name: key, Line: i + 1, path: key + ":", Stored: strings.ReplaceAll(value, `\n`, "\n")})
			parts = append(parts, func() string { return v.Assignment(v.Text) })
		}
	}
	f.emitLines(parts)
	return nil
}

const tripleQuote = `"""`

var iniKey = regexp.MustCompile("^(`[^`]+`|\"[^\"]+\"|[^=]+?) *= ?")

func (f *File) parseINI(text string) error {
	f.Format = INI
	var parts []func() string
	lines, section := splitLines(text), "DEFAULT:"
	owner := new(string) // the section of the comments since the last key or header
	for i := 0; i < len(lines); i++ {
		line, number := lines[i], i+1
		if line == "" || line[0] == ';' || line[0] == '#' {
			path := owner
			parts = append(parts, func() string { return f.openComments(line, *path, "; ") })
			continue
		}
		isHeader := line[0] == '[' && strings.HasSuffix(line, "]") && len(line) <= maxPath
		if isHeader {
			section = line[1:len(line)-1] + ":"
		}
		*owner, owner = section, new(string)
		if isHeader {
			if section != "sops:" {
				parts = append(parts, func() string { return line })
			}
			continue
		}
		m := iniKey.FindStringSubmatch(line)
		if m == nil {
			return damaged(number, "the line is not NAME = VALUE")
		}
		value, extra := iniValue(line[len(m[0]):], lines[i+1:])
		i += extra
		if section == "sops:" {
			f.setMetadata(m[1], value, number)
			continue
		}
		v := f.add(Value{Line: number, path: section + unquoteINI(m[1]) + ":", Stored: value})
		parts = append(parts, func() string { return m[0] + quoteINI(v.Text) })
	}
	f.emitLines(parts)
	return nil
}

// iniValue returns a value and how many of the following lines it spans.
func iniValue(first string, following []string) (string, int) {
	lines := []string{first}
	if strings.HasPrefix(first, tripleQuote) && strings.Count(first, tripleQuote) == 1 {
		for _, line := range following {
			lines = append(lines, line)
			if strings.Contains(line, tripleQuote) {
				break
			}
		}
	}
	return unquoteINI(strings.TrimSpace(strings.Join(lines, "\n"))), len(lines) - 1
}

func unquoteINI(text string) string {
	for _, quote := range []string{tripleQuote, "`", `"`} {
		rest, opens := strings.CutPrefix(text, quote)
		if inner, closes := strings.CutSuffix(rest, quote); opens && closes && !strings.Contains(inner, quote) {
			return inner
		}
	}
	return text
}

func quoteINI(text string) string {
	switch {
	case strings.ContainsAny(text, "\n`"):
		return tripleQuote + text + tripleQuote
	case strings.ContainsAny(text, "#;"):
		return "`" + text + "`"
	case strings.TrimSpace(text) != text:
		return `"` + text + `"`
	}
	return text
}
