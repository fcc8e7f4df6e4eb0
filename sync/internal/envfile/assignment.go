package envfile

import (
	"bytes"
	"regexp"
	"slices"

	"github.com/gitopsd/gitopsd/sync/plain"
)

var (
	envName = regexp.MustCompile(`^\s*(?:export\s+)?([\pL\pN_.\[\]-]+)\s*[=:]`)
	envUse  = regexp.MustCompile(`\$\{?([A-Za-z_][A-Za-z0-9_]*)`)
)

// Assignment is one NAME=VALUE of an env file.
type Assignment struct {
	Name     string
	Line     int
	Uses     []string // variables that the value refers to
	Required []string // those without a default
}

// Assignments lists the assignments of an env file in one pass.
func Assignments(data []byte) []Assignment {
	var out []Assignment
	for rest, number := data, 1; len(rest) > 0; {
		end := lineEnd(rest, 0)
		if m := envName.FindSubmatchIndex(rest[:end]); m != nil {
			end = valueEnd(rest, m[1])
			a := Assignment{Name: string(rest[m[2]:m[3]]), Line: number, Required: withoutDefault(rest[m[1]:end])}
			for _, use := range envUse.FindAllSubmatch(rest[m[1]:end], -1) {
				a.Uses = append(a.Uses, string(use[1]))
			}
			out = append(out, a)
		}
		number += bytes.Count(rest[:end], []byte("\n"))
		rest = rest[end:]
	}
	return out
}

// lineEnd returns the offset after the line that contains the offset from.
func lineEnd(data []byte, from int) int {
	if i := bytes.IndexByte(data[from:], '\n'); i >= 0 {
		return from + i + 1
	}
	return len(data)
}

// valueEnd returns the offset after the last line of the value at from. Quoted values may span lines.
func valueEnd(data []byte, from int) int {
	from = len(data) - len(bytes.TrimLeft(data[from:], " \t"))
	if from == len(data) || (data[from] != '"' && data[from] != '\'') {
		return lineEnd(data, from)
	}
	for i := from + 1; i < len(data); i++ {
		switch data[i] {
		case '\\':
			i++
		case data[from]:
			return lineEnd(data, i)
		}
	}
	return len(data)
}

// LineOf returns the line that sets a variable, or 0.
func LineOf(data []byte, name string) int {
	for _, a := range slices.Backward(Assignments(plain.Text(data))) {
		if a.Name == name {
			return a.Line
		}
	}
	return 0
}

// lineUsing returns the first line that refers to a variable, or 1.
func lineUsing(data []byte, name string) int {
	for _, a := range Assignments(data) {
		if slices.Contains(a.Uses, name) {
			return a.Line
		}
	}
	return 1
}

// bareReference matches a reference without a default. $lowercase is left out: in an env file it is
// more often part of a password, which no message may quote.
var bareReference = regexp.MustCompile(`\$\$|\\\$|\$\{([A-Za-z_]\w*)\}|\$([A-Z_][A-Z0-9_]+)\b`)

// withoutDefault lists the variables that a value of an env file needs.
func withoutDefault(value []byte) (names []string) {
	for _, m := range bareReference.FindAllSubmatch(value, -1) {
		if name := string(m[1]) + string(m[2]); name != "" {
			names = append(names, name)
		}
	}
	return names
}
