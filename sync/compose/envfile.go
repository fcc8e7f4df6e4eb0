package compose

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"

	"github.com/gitopsd/gitopsd/sync/compose/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of an env file. The parser has none.
const (
	maxEnvLines = 20_000
	// maxEnvWork bounds substitution: the parser scans the rest of the line again for each ${...}.
	maxEnvWork = 2 << 20
	// referenceWork is the fixed cost of one variable reference, in bytes scanned.
	referenceWork = 40
	// envByteCost weights a byte of an env file in the size of a stack: it is parsed for each service.
	envByteCost = 2
)

// ParseVars reads a file in the syntax of .env into vars. Values may refer to earlier lines and to
// entries that vars already has. Errors name the file and line, and never quote a value.
func ParseVars(file string, data []byte, vars map[string]string) error {
	defer silence()()
	if sops.HasCiphertext(data) {
		return encryptedFileError(file)
	}
	if f := parseEnv(file, data, vars, "", func(string) (string, bool) { return "", false }); f != nil {
		return fmt.Errorf("%s:%d: %s", file, f.line, f.msg)
	}
	return nil
}

func encryptedFileError(file string) error {
	return fmt.Errorf("%s is encrypted with SOPS; commit it as it is, or decrypt it first", file)
}

// ParseEnvFile is like [ParseVars], but returns only the file's own variables, sorted. References are
// resolved in outer first. It also returns the lines that refer to an unset variable.
func ParseEnvFile(file string, data []byte, outer map[string]string) ([]manifest.Variable, []int, error) {
	defer silence()()
	if sops.HasCiphertext(data) {
		return nil, nil, encryptedFileError(file)
	}
	values, missed := map[string]string{}, map[string]bool{}
	lookup := recordMisses(orMap(newVariables(outer).lookup, values), missed)
	if f := parseEnv(file, data, values, "", lookup); f != nil {
		return nil, nil, fmt.Errorf("%s:%d: %s", file, f.line, f.msg)
	}
	var variables []manifest.Variable
	for _, name := range sortedKeys(values) {
		variables = append(variables, manifest.Variable{Name: name, Value: values[name]})
	}
	var unset []int
	for _, a := range assignments(data) {
		if slices.ContainsFunc(a.uses, func(name string) bool { return missed[name] }) {
			unset = append(unset, a.line)
		}
	}
	return variables, unset, nil
}

// parseEnv reads NAME=VALUE lines. References are resolved by lookup first, then by earlier lines.
func parseEnv(file string, data []byte, into map[string]string, format string, lookup dotenv.LookupFn) *fault {
	if _, f := checkEnvSize(data); f != nil {
		return f
	}
	expanded, last := 0, ""
	bounded := func(name string) (string, bool) {
		if expanded > maxExpanded {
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
	case expanded > maxExpanded:
		clear(into) // the partial values would cause further errors
		return faultf(lineUsing(data, last), "env-file", "%v", errExpanded)
	case err == nil:
		return nil
	case format != "" && format != dotenv.DotEnv:
		return faultf(0, "env-file", "env_file %s: unsupported format %q; remove format", file, format)
	}
	return envFault(err, data)
}

// loadEnv parses an env file that the stack names at by, and counts it toward the stack's size.
func (s *scanner) loadEnv(
	file string, data []byte, into map[string]string, format string, lookup dotenv.LookupFn, by manifest.Pos,
) ([]assignment, bool) {
	if sops.HasCiphertext(data) {
		return s.loadEncryptedEnv(file, data, into, lookup)
	}
	missed := map[string]bool{}
	work, f := checkEnvSize(data)
	if f == nil {
		if !s.charge(weight{bytes: envByteCost * (len(data) + work)}, by) {
			return nil, false
		}
		f = parseEnv(file, data, into, format, recordMisses(orMap(lookup, into), missed))
	}
	if f != nil {
		s.errorf(f.rule, manifest.Pos{File: file, Line: f.line}, "%s", f.msg)
		return nil, false
	}
	list, size := assignments(data), 0
	for _, value := range into {
		size += len(value)
	}
	s.taint.addEnvFile(list)
	s.reportUnset(file, list, missed)
	return list, s.charge(weight{values: len(into), bytes: size}, by)
}

// checkEnvSize applies the limits of an env file and estimates the work of its substitutions.
func checkEnvSize(data []byte) (int, *fault) {
	if utf16(data) || bytes.IndexByte(data[:min(len(data), 2)], 0) >= 0 {
		return 0, faultf(1, "env-file", "the file is encoded in UTF-16; save it as UTF-8")
	}
	number, work := 0, 0
	for line := range bytes.Lines(data) {
		if number++; number > maxEnvLines {
			return 0, faultf(number, "limit", "the file has more than %d lines; remove unused variables", maxEnvLines)
		}
		rescans := bytes.Count(line, []byte("${")) + bytes.Count(line, []byte(`\0`)) // an escape can spell ${
		if work += rescans*len(line) + bytes.Count(line, []byte("$"))*referenceWork; work > maxEnvWork {
			return 0,
				faultf(number, "limit", "the file has too many variable references; use fewer, or shorten this line")
		}
	}
	return work, nil
}

var dotenvLine = regexp.MustCompile(`line (\d{1,9})`)

// envFault describes an error of the parser, whose own message quotes values.
func envFault(err error, data []byte) *fault {
	var missing *template.MissingRequiredError
	var invalid *template.InvalidTemplateError
	lineWith := func(text string) int { return lineAt(data, max(0, bytes.Index(data, []byte(text)))) }
	switch {
	case errors.As(err, &missing):
		return faultf(lineUsing(data, missing.Variable), "env-file",
			"required variable %s is not set; set it on an earlier line or under vars: in gitops.yaml",
			shorten(missing.Variable))
	case errors.As(err, &invalid):
		return faultf(lineWith(invalid.Template), "env-file", "%v", errSubstitution)
	}
	if _, value, ok := strings.Cut(err.Error(), "unterminated quoted value "); ok { // the parser names the last line
		return faultf(lineWith(value), "env-file", "unterminated quoted value; add the closing quote")
	}
	line := lineAt(data, len(data))
	if m := dotenvLine.FindStringSubmatch(err.Error()); m != nil {
		reported, _ := strconv.Atoi(m[1]) // at most nine digits
		line = min(line, reported)
	}
	return faultf(line, "env-file", "invalid line; use NAME=VALUE")
}

var (
	envName = regexp.MustCompile(`^[\s\x{FEFF}]*(?:export\s+)?([\pL\pN_.\[\]-]+)\s*[=:]`)
	envUse  = regexp.MustCompile(`\$\{?([A-Za-z_][A-Za-z0-9_]*)`)
)

// assignment is one NAME=VALUE of an env file.
type assignment struct {
	name  string
	line  int
	uses  []string // variables that the value refers to
	needs []string // those without a default
}

// assignments lists the assignments of an env file in one pass.
func assignments(data []byte) []assignment {
	var out []assignment
	for rest, number := data, 1; len(rest) > 0; {
		end := lineEnd(rest, 0)
		if m := envName.FindSubmatchIndex(rest[:end]); m != nil {
			end = valueEnd(rest, m[1])
			a := assignment{name: string(rest[m[2]:m[3]]), line: number, needs: withoutDefault(rest[m[1]:end])}
			for _, use := range envUse.FindAllSubmatch(rest[m[1]:end], -1) {
				a.uses = append(a.uses, string(use[1]))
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

// lineOf returns the line that sets a variable, or 0.
func lineOf(data []byte, name string) int {
	for _, a := range slices.Backward(assignments(data)) {
		if a.name == name {
			return a.line
		}
	}
	return 0
}

// lineUsing returns the first line that refers to a variable, or 1.
func lineUsing(data []byte, name string) int {
	for _, a := range assignments(data) {
		if slices.Contains(a.uses, name) {
			return a.line
		}
	}
	return 1
}
