// Package variables substitutes ${NAME} references by the rules of the Compose specification, within limits, and
// reports the variables that have no value. It never reads the environment of the process.
package variables

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Set holds the values of variables, and records the references to variables without a value.
type Set struct {
	Values        map[string]string
	Missing       map[string]Reference // required, as in ${X:?}
	Unset         map[string]Reference // replaced by an empty string, as in ${X}
	HasDefault    map[string]bool      // replaced by a default, as in ${X:-1}
	expandedBytes *int                 // bytes that all texts expanded to so far
}

// Reference is the first use of a variable that has no value.
type Reference struct {
	Pos    manifest.Pos
	reason string // the message of ${X:?message}
}

func (l Reference) isBefore(m Reference) bool {
	if l.Pos.File != m.Pos.File {
		return l.Pos.File < m.Pos.File
	}
	return l.Pos.Line < m.Pos.Line
}

// New returns a set with the given values, which may be nil.
func New(values map[string]string) *Set {
	return &Set{
		Values: values, Missing: map[string]Reference{}, Unset: map[string]Reference{}, HasDefault: map[string]bool{},
		expandedBytes: new(int),
	}
}

// WithValues returns a set with other values that shares the recorded references and the size limit.
func (v *Set) WithValues(values map[string]string) *Set {
	other := *v
	other.Values = values
	return &other
}

// Lookup returns the value of a variable, and whether it is set.
func (v *Set) Lookup(name string) (string, bool) {
	s, ok := v.Values[name]
	return s, ok
}

// Record adds a reference unless an earlier one to that variable is known.
func Record(in map[string]Reference, name string, l Reference) {
	if old, ok := in[name]; !ok || l.isBefore(old) {
		in[name] = l
	}
}

// Expand substitutes the variables of a text. A variable without a value is recorded and becomes empty. It returns
// an error for invalid syntax or an exceeded limit.
func (v *Set) Expand(s string, pos manifest.Pos) (string, error) {
	if !strings.Contains(s, "$") {
		return s, nil
	}
	if *v.expandedBytes > MaxExpanded {
		return "", ErrTooLarge
	}
	x := expander{vars: v, pos: pos, text: s}
	out, err := x.expand(s)
	if *v.expandedBytes += len(out); errors.Is(err, ErrTooLarge) || *v.expandedBytes > MaxExpanded {
		*v.expandedBytes = MaxExpanded + 1
		return "", ErrTooLarge
	}
	return out, err
}

// Problems returns one error for all required variables without a value, and one problem of the given severity for
// the other unset variables.
func (v *Set) Problems(stack string, unsetLevel manifest.Severity) []manifest.Problem {
	var out []manifest.Problem
	if len(v.Missing) > 0 {
		names := SortedNames(v.Missing)
		var list []string
		for _, n := range names {
			l := v.Missing[n]
			item := fmt.Sprintf("%s (%s:%d", n, l.Pos.File, l.Pos.Line)
			if l.reason != "" {
				item += ", " + strconv.Quote(diag.Shorten(l.reason))
			}
			list = append(list, item+")")
		}
		first := v.Missing[names[0]].Pos
		out = append(out, manifest.Problem{
			Severity: manifest.Error, Rule: "variable-required", Stack: stack, File: first.File, Line: first.Line,
			Message: fmt.Sprintf("%s not set: %s; run `gitopsctl var import .` for an ignored .env, or set %s under vars: "+
				"in gitops.yaml or with `gitopsctl var set --stack %s NAME`",
				diag.Plural(len(list), "required variable", "required variables"), strings.Join(list, ", "),
				diag.Plural(len(list), "it", "them"), cmp.Or(stack, "STACK")),
		})
	}
	unset := map[string]Reference{}
	for n, l := range v.Unset {
		if _, worse := v.Missing[n]; !worse {
			unset[n] = l
		}
	}
	if len(unset) > 0 {
		names := SortedNames(unset)
		first := unset[names[0]].Pos
		out = append(out, manifest.Problem{
			Severity: unsetLevel, Rule: "variable-unset", Stack: stack, File: first.File, Line: first.Line,
			Message: fmt.Sprintf("unset variables default to an empty string: %s; run `gitopsctl var import .` for an "+
				"ignored .env or `gitopsctl var set --stack %s NAME`, add a default with ${NAME:-value}, or use $$ for a literal $",
				strings.Join(names, ", "), cmp.Or(stack, "STACK")),
		})
	}
	return out
}

// SortedNames returns the names of variables in the order of their first use.
func SortedNames(m map[string]Reference) []string {
	return slices.SortedFunc(maps.Keys(m), func(a, b string) int {
		if m[a].isBefore(m[b]) {
			return -1
		}
		if m[b].isBefore(m[a]) {
			return 1
		}
		return strings.Compare(a, b)
	})
}
