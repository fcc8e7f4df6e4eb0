package yamlfile

import (
	"cmp"
	"math"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
	"go.yaml.in/yaml/v4"
	"golang.org/x/text/language"
	"golang.org/x/text/message"
)

// SchemaErrors flattens a JSON schema error to its causes, in a stable order. Among alternatives it selects the one
// that matched most deeply, which is probably what the author meant.
func SchemaErrors(e *jsonschema.ValidationError) []*jsonschema.ValidationError {
	if len(e.Causes) == 0 {
		return []*jsonschema.ValidationError{e}
	}
	branches := make([][]*jsonschema.ValidationError, len(e.Causes))
	for i, c := range e.Causes {
		branches[i] = SchemaErrors(c)
		slices.SortFunc(branches[i], compareErrors)
	}
	slices.SortFunc(branches, func(a, b []*jsonschema.ValidationError) int {
		return cmp.Or(cmp.Compare(errorDepth(b), errorDepth(a)), slices.CompareFunc(a, b, compareErrors))
	})
	switch e.ErrorKind.(type) {
	case *kind.OneOf, *kind.AnyOf:
		if errorDepth(branches[0]) == len(e.InstanceLocation) {
			return []*jsonschema.ValidationError{mergeAlternatives(e, slices.Concat(branches...))}
		}
		return branches[0]
	}
	return slices.Concat(branches...)
}

// errorDepth returns the length of the longest path among the errors.
func errorDepth(all []*jsonschema.ValidationError) int {
	deepest := 0
	for _, e := range all {
		deepest = max(deepest, len(e.InstanceLocation))
	}
	return deepest
}

func compareErrors(a, b *jsonschema.ValidationError) int {
	if order := slices.Compare(a.InstanceLocation, b.InstanceLocation); order != 0 {
		return order
	}
	return cmp.Compare(SchemaErrorText(a), SchemaErrorText(b))
}

// mergeAlternatives combines the type errors of alternatives into one that lists all accepted types.
func mergeAlternatives(e *jsonschema.ValidationError, all []*jsonschema.ValidationError) *jsonschema.ValidationError {
	want := &kind.Type{}
	for _, l := range all {
		k, ok := l.ErrorKind.(*kind.Type)
		if !ok {
			return l
		}
		want.Got = k.Got
		for _, w := range k.Want {
			if !slices.Contains(want.Want, w) {
				want.Want = append(want.Want, w)
			}
		}
	}
	return &jsonschema.ValidationError{InstanceLocation: e.InstanceLocation, ErrorKind: want}
}

var english = message.NewPrinter(language.English)

// SchemaErrorText returns the library's description of a schema error.
func SchemaErrorText(e *jsonschema.ValidationError) string {
	return e.ErrorKind.LocalizedString(english)
}

var typeNames = map[string]string{"object": "a mapping",
	"array": "a list", "string": "a string", "number": "a number", "integer": "an integer",
	"boolean": "true or false", "null": "null"}

// TypeName describes a JSON schema type in the terms of YAML.
func TypeName(t string) string {
	if n, ok := typeNames[t]; ok {
		return n
	}
	return t
}

// FindNonFinite returns the first .inf or .nan, which JSON cannot represent, or nil.
func FindNonFinite(n *yaml.Node) *yaml.Node {
	var v float64
	isFloat := n.Kind == yaml.ScalarNode && n.ShortTag() == "!!float"
	if isFloat && n.Decode(&v) == nil && (math.IsNaN(v) || math.IsInf(v, 0)) {
		return n
	}
	for _, c := range n.Content { // the target of an alias is visited where it is defined
		if found := FindNonFinite(c); found != nil {
			return found
		}
	}
	return nil
}
