package envfile

import (
	"bytes"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
)

// RawFormat is the format of `docker run --env-file`: values have no quotes, escapes, references or comments.
const RawFormat = "raw"

// ParseRaw reads a file in [RawFormat]. A name without = takes its value from lookup, if that has one.
func ParseRaw(data []byte, into map[string]string, lookup Lookup) (list []Assignment, _ *diag.Fault) {
	number := 0
	for line := range bytes.Lines(data) {
		number++
		text := strings.TrimSuffix(strings.TrimSuffix(string(line), "\n"), "\r")
		text = strings.TrimLeftFunc(text, unicode.IsSpace)
		name, value, isSet := strings.Cut(text, "=")
		switch {
		case !utf8.ValidString(text) || strings.ContainsRune(name, 0):
			return nil, diag.Faultf(number, "env-file", "the line is not valid UTF-8; save the file as UTF-8")
		case text == "" || text[0] == '#':
			continue
		case name == "" || strings.ContainsAny(name, " \t"):
			return nil, diag.Faultf(number, "env-file", "expected NAME=VALUE, without export or spaces around the name")
		}
		a := Assignment{Name: name, Line: number}
		if !isSet {
			a.Uses = []string{name}
			value, isSet = lookup(name)
		}
		if isSet {
			into[name], list = value, append(list, a)
		}
	}
	return list, nil
}
