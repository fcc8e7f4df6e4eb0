package yamlfile

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
)

// Scalar is a YAML string, number or boolean, kept as it is written.
type Scalar string

// UnmarshalYAML accepts any scalar.
func (s *Scalar) UnmarshalYAML(n *yaml.Node) error {
	n = Deref(n)
	if n.Kind != yaml.ScalarNode {
		return errors.New("must be a single value")
	}
	*s = ""
	if !IsNull(n) {
		*s = Scalar(n.Value)
	}
	return nil
}

// Choices holds the valid values of the fields that have a choices tag, by the value of that tag. A field without
// an entry does not exist: its key is unknown. Nil choices accept any value.
type Choices map[string][]string

// Toggle is implemented by a struct that can also be written as true or false.
type Toggle interface {
	// ExampleMapping returns an example of the long form, for messages.
	ExampleMapping() string
}

// Shorthand is implemented by a struct that can also be written as a string.
type Shorthand interface {
	// ShortForm describes that string, for messages.
	ShortForm() string
}

// Check compares a node with a Go type before it is decoded. It reports unknown keys, values of the wrong kind, and
// values that violate the tags enum, choices, min and max. at is the path of the node. choices may be nil.
func Check(n *yaml.Node, t reflect.Type, at string, choices Choices) []*diag.Fault {
	n = Deref(n)
	if IsNull(n) {
		return nil
	}
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if want, ok := checkKind(n, t); !ok {
		return []*diag.Fault{diag.Faultf(n.Line, "settings-type", "%s must be %s", PathOrFile(at), want).At(at)}
	}
	var out []*diag.Fault
	switch t.Kind() {
	case reflect.Struct:
		if n.Kind == yaml.MappingNode {
			return checkStruct(n, t, at, choices)
		}
	case reflect.Map:
		for i := 0; i+1 < len(n.Content); i += 2 {
			out = append(out, Check(n.Content[i+1], t.Elem(), JoinPath(at, n.Content[i].Value), choices)...)
		}
	case reflect.Slice:
		for i, e := range n.Content {
			out = append(out, Check(e, t.Elem(), fmt.Sprintf("%s[%d]", at, i), choices)...)
		}
	}
	return out
}

// checkKind describes the values of a type, and reports whether a node is one.
func checkKind(n *yaml.Node, t reflect.Type) (want string, ok bool) {
	switch t.Kind() {
	case reflect.Struct, reflect.Map:
		if n.Kind == yaml.MappingNode {
			return "a mapping", true
		}
		if toggle, ok := reflect.Zero(t).Interface().(Toggle); ok {
			return "true or false, or a mapping such as " + toggle.ExampleMapping(), n.ShortTag() == "!!bool"
		}
		if short, ok := reflect.Zero(t).Interface().(Shorthand); ok {
			return short.ShortForm() + " or a mapping", n.Kind == yaml.ScalarNode
		}
		return "a mapping", false
	case reflect.Interface:
		return "", true
	case reflect.Slice:
		return "a list", n.Kind == yaml.SequenceNode
	case reflect.Bool:
		return "true or false", n.Kind == yaml.ScalarNode && n.ShortTag() == "!!bool"
	case reflect.Int, reflect.Int64:
		return "an integer", n.Kind == yaml.ScalarNode && n.ShortTag() == "!!int"
	}
	return "a string", n.Kind == yaml.ScalarNode
}

// Has reports whether a struct field is a key of the document.
func (c Choices) Has(f reflect.StructField) bool {
	name := f.Tag.Get("choices")
	return f.IsExported() && !f.Anonymous && f.Tag.Get("yaml") != "-" && (name == "" || c == nil || len(c[name]) > 0)
}

// enum returns the valid values of a field, or nil if they are not enumerated.
func (c Choices) enum(f reflect.StructField) []string {
	return append(strings.Fields(f.Tag.Get("enum")), c[f.Tag.Get("choices")]...)
}

func checkStruct(n *yaml.Node, t reflect.Type, at string, choices Choices) []*diag.Fault {
	fields := map[string]reflect.StructField{}
	for _, f := range reflect.VisibleFields(t) {
		if choices.Has(f) {
			fields[f.Tag.Get("yaml")] = f
		}
	}
	var out []*diag.Fault
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], Deref(n.Content[i+1])
		path := JoinPath(at, key.Value)
		switch f, isKnown := fields[key.Value]; {
		case key.ShortTag() == "!!merge":
			out = append(out, diag.Faultf(key.Line, "settings-key",
				"merge keys (<<) are not supported in gitops.yaml; repeat the keys instead"))
		case isKnown:
			faults := Check(value, f.Type, path, choices)
			if len(faults) == 0 && !IsNull(value) {
				faults = checkBounds(value, f, path, choices.enum(f))
			}
			out = append(out, faults...)
		case !strings.HasPrefix(key.Value, "x-"):
			hint := diag.Suggest(key.Value, slices.Sorted(maps.Keys(fields)))
			out = append(out, diag.Faultf(key.Line, "settings-key", "unknown key %s; %s", path, hint).At(path))
		}
	}
	return out
}

// checkBounds checks a value against an enumeration, and the min and max tags of its field.
func checkBounds(n *yaml.Node, f reflect.StructField, at string, enum []string) []*diag.Fault {
	if len(enum) > 0 && !slices.Contains(enum, n.Value) {
		return []*diag.Fault{diag.Faultf(n.Line, "settings-value",
			"%s is %q; use one of %s", at, n.Value, strings.Join(enum, ", ")).At(at)}
	}
	low, err1 := strconv.ParseInt(f.Tag.Get("min"), 10, 64)
	high, err2 := strconv.ParseInt(f.Tag.Get("max"), 10, 64)
	if err1 == nil && err2 == nil {
		if v, err := strconv.ParseInt(n.Value, 0, 64); err != nil || v < low || v > high {
			return []*diag.Fault{diag.Faultf(n.Line, "settings-value",
				"%s is %s; use a number from %d to %d", at, n.Value, low, high).At(at)}
		}
	}
	return nil
}

// PathOrFile names a path in a message. The empty path is the whole file.
func PathOrFile(at string) string {
	if at == "" {
		return "the file"
	}
	return at
}

// JoinPath appends a key to a dotted path.
func JoinPath(at, key string) string {
	if at == "" {
		return key
	}
	return at + "." + key
}

// Keys returns the YAML keys of a struct type, in order.
func Keys(t reflect.Type) []string {
	out := make([]string, t.NumField())
	for i := range out {
		out[i] = t.Field(i).Tag.Get("yaml")
	}
	return out
}
