package yamlfile

import (
	"reflect"
	"strconv"
	"strings"
)

// Schema returns the JSON schema of the documents that [Check] accepts for a type, without choices.
func Schema(t reflect.Type) map[string]any {
	switch t.Kind() {
	case reflect.Pointer:
		return Schema(t.Elem())
	case reflect.Struct:
		props := map[string]any{}
		for i := range t.NumField() {
			f := t.Field(i)
			if !Choices(nil).Has(f) {
				continue
			}
			p := Schema(f.Type)
			if doc := f.Tag.Get("doc"); doc != "" {
				p["description"] = doc
			}
			if enum := strings.Fields(f.Tag.Get("enum")); len(enum) > 0 {
				p["enum"] = enum
			}
			for tag, key := range map[string]string{"min": "minimum", "max": "maximum"} {
				if v, err := strconv.Atoi(f.Tag.Get(tag)); err == nil {
					p[key] = v
				}
			}
			props[f.Tag.Get("yaml")] = p
		}
		var kind any = "object"
		if t.Implements(reflect.TypeFor[Shorthand]()) {
			kind = []string{"string", "object"}
		}
		return map[string]any{"type": kind, "properties": props, "additionalProperties": false,
			"patternProperties": map[string]any{"^x-": map[string]any{}}}
	case reflect.Map:
		return map[string]any{"type": "object", "additionalProperties": Schema(t.Elem())}
	case reflect.Slice:
		return map[string]any{"type": "array", "items": Schema(t.Elem())}
	case reflect.Interface:
		return map[string]any{}
	case reflect.Bool:
		return map[string]any{"type": "boolean"}
	case reflect.Int, reflect.Int64:
		return map[string]any{"type": "integer"}
	}
	if t == reflect.TypeFor[Scalar]() {
		return map[string]any{"type": []string{"string", "number", "boolean", "null"}}
	}
	return map[string]any{"type": "string"}
}
