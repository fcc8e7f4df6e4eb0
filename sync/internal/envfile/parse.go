// Package envfile parses files in the syntax of .env with the parser of Docker Compose. It adds limits, line
// numbers, and errors that never quote a value.
package envfile

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// Limits of an env file. The parser has none.
const (
	MaxLines = 20_000
	// MaxWork bounds substitution: the parser scans the rest of the line again for each ${...}.
	MaxWork = 2 << 20
	// referenceWork is the fixed cost of one variable reference, in bytes scanned.
	referenceWork = 40
	// ByteCost weights a byte of an env file in the size of a stack: it is parsed for each service.
	ByteCost = 2
)

// DefaultName is the env file that is read without being listed.
const DefaultName = ".env"

// Lookup returns the value of a variable, and whether it is set.
type Lookup = func(name string) (string, bool)

// ParseVars reads a file in the syntax of .env into vars. Values may refer to earlier lines and to
// entries that vars already has. Errors name the file and line, and never quote a value.
func ParseVars(file string, data []byte, vars map[string]string) error {
	defer SilenceLibrary()()
	data = plain.Text(data)
	if sops.HasCiphertext(data) {
		return encryptedFileError(file)
	}
	if f := Parse(file, data, vars, "", func(string) (string, bool) { return "", false }); f != nil {
		return fmt.Errorf("%s:%d: %s", file, f.Line, f.Message)
	}
	return nil
}

func encryptedFileError(file string) error {
	return fmt.Errorf("%s is encrypted with SOPS; commit it as it is, or decrypt it first", file)
}

// ParseSorted is like [ParseVars], but returns only the file's own variables, sorted. References are
// resolved in outer first. It also returns the lines that refer to an unset variable.
func ParseSorted(file string, data []byte, outer map[string]string) ([]manifest.Variable, []int, error) {
	defer SilenceLibrary()()
	data = plain.Text(data)
	if sops.HasCiphertext(data) {
		return nil, nil, encryptedFileError(file)
	}
	values, missed := map[string]string{}, map[string]bool{}
	lookup := RecordMisses(WithFallback(variables.New(outer).Lookup, values), missed)
	if f := Parse(file, data, values, "", lookup); f != nil {
		return nil, nil, fmt.Errorf("%s:%d: %s", file, f.Line, f.Message)
	}
	var list []manifest.Variable
	for _, name := range slices.Sorted(maps.Keys(values)) {
		list = append(list, manifest.Variable{Name: name, Value: values[name]})
	}
	var unset []int
	for _, a := range Assignments(data) {
		if slices.ContainsFunc(a.Uses, func(name string) bool { return missed[name] }) {
			unset = append(unset, a.Line)
		}
	}
	return list, unset, nil
}

// Parse reads NAME=VALUE lines. References are resolved by lookup first, then by earlier lines.
func Parse(file string, data []byte, into map[string]string, format string, lookup Lookup) *diag.Fault {
	if _, f := CheckSize(data); f != nil {
		return f
	}
	expanded, last := 0, ""
	bounded := func(name string) (string, bool) {
		if expanded > variables.MaxExpanded {
			return "", true
		}
		value, ok := lookup(name)
		if !ok {
			value, ok = into[name]
		}
		expanded, last = expanded+len(value), name
		return value, ok
	}
	err := dotenv.ParseWithFormat(bytes.NewReader(data), "", into, bounded, format)
	switch {
	case expanded > variables.MaxExpanded:
		clear(into) // the partial values would cause further errors
		return diag.Faultf(lineUsing(data, last), "env-file", "%v", variables.ErrTooLarge)
	case err == nil:
		return nil
	case format != "" && format != dotenv.DotEnv:
		return diag.Faultf(0, "env-file", "env_file %s: unknown format %q; use raw, or remove format", file, format)
	}
	return explain(err, data)
}

// bareCR matches a carriage return before further text. The parser does not take it for the end of a line.
var bareCR = regexp.MustCompile(`\r[ \t]*\S`)

// CheckSize applies the limits of an env file and estimates the work of its substitutions.
func CheckSize(data []byte) (int, *diag.Fault) {
	if at := bareCR.FindIndex(data); at != nil {
		return 0, diag.Faultf(diag.LineAt(data, at[0]), "env-file",
			"a line ends with CR alone, which hides what follows it; save the file with LF or CRLF line ends")
	}
	number, work := 0, 0
	for line := range bytes.Lines(data) {
		if number++; number > MaxLines {
			return 0, diag.Faultf(number, "limit", "the file has more than %d lines; remove unused variables", MaxLines)
		}
		rescans := bytes.Count(line, []byte("${")) + bytes.Count(line, []byte(`\0`)) // an escape can spell ${
		if work += rescans*len(line) + bytes.Count(line, []byte("$"))*referenceWork; work > MaxWork {
			return 0, diag.Faultf(number, "limit",
				"the file has too many variable references; use fewer, or shorten this line")
		}
	}
	return work, nil
}

var dotenvLine = regexp.MustCompile(`line (\d{1,9})`)

// explain describes an error of the parser, whose own message quotes values.
func explain(err error, data []byte) *diag.Fault {
	var missing *template.MissingRequiredError
	var invalid *template.InvalidTemplateError
	lineWith := func(text string) int { return diag.LineAt(data, max(0, bytes.Index(data, []byte(text)))) }
	switch {
	case bytes.IndexByte(data, 0) >= 0:
		return diag.Faultf(lineWith("\x00"), "env-file", "the file contains a NUL byte; save it as UTF-8 text")
	case errors.As(err, &missing):
		return diag.Faultf(lineUsing(data, missing.Variable), "env-file",
			"required variable %s is not set; set it on an earlier line or under vars: in gitops.yaml",
			diag.Shorten(missing.Variable))
	case errors.As(err, &invalid):
		return diag.Faultf(lineWith(invalid.Template), "env-file", "%v", variables.ErrSyntax)
	}
	if _, value, ok := strings.Cut(err.Error(), "unterminated quoted value "); ok { // the parser names the last line
		return diag.Faultf(lineWith(value), "env-file", "unterminated quoted value; add the closing quote")
	}
	line := diag.LineAt(data, len(data))
	if m := dotenvLine.FindStringSubmatch(err.Error()); m != nil {
		reported, _ := strconv.Atoi(m[1]) // at most nine digits
		line = min(line, reported)
	}
	return diag.Faultf(line, "env-file", "invalid line; use NAME=VALUE")
}

// WithFallback returns a lookup that falls back to values.
func WithFallback(lookup Lookup, values map[string]string) Lookup {
	return func(name string) (string, bool) {
		if v, ok := lookup(name); ok {
			return v, true
		}
		v, ok := values[name]
		return v, ok
	}
}

// RecordMisses returns a lookup that adds the names it does not find to missed.
func RecordMisses(lookup Lookup, missed map[string]bool) Lookup {
	return func(name string) (string, bool) {
		value, ok := lookup(name)
		if !ok {
			missed[name] = true
		}
		return value, ok
	}
}
