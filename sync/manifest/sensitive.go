package manifest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// This file masks values by their origin; mask.go masks them by name and shape.

// freeText lists the JSON fields of a service that hold arbitrary strings.
var freeText = []string{
	"env", "labels", "headers", "command", "entrypoint", "test", "exec", "dump", "restore",
	"http", "prometheus", "query", "receiver",
}

// textField is one string in the JSON form of a service.
type textField struct {
	path  string // for example containers[web].env.STRIPE
	kind  string // the enclosing element of freeText
	key   string // the name of the variable or label; empty for other kinds
	value string
}

// rewriteText replaces, in place, every free-text string below v with the result of f.
func rewriteText(v any, at textField, f func(textField) any) any {
	switch v := v.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			next := at
			next.path = strings.TrimPrefix(at.path+"."+key, ".")
			if at.kind != "" {
				next.key = key
			} else if slices.Contains(freeText, key) {
				next.kind = key
			}
			v[key] = rewriteText(v[key], next, f)
		}
	case []any:
		for i, element := range v {
			object, _ := element.(map[string]any)
			name, _ := object["name"].(string)
			next := at
			next.path = at.path + "[" + cmp.Or(name, strconv.Itoa(i)) + "]"
			v[i] = rewriteText(element, next, f)
		}
	case string:
		if at.kind != "" && v != "" {
			at.value = v
			return f(at)
		}
	}
	return v
}

// MarkSensitive sets s.Sensitive to the fields for which isSecret reports true. The key is the name
// of an environment variable or label; it is empty for command arguments, URLs and queries.
func (s *Service) MarkSensitive(isSecret func(key, value string) bool) {
	s.Sensitive = nil
	rewriteText(decodeJSON(Canonical(s)), textField{}, func(f textField) any {
		if isSecret(f.key, f.value) {
			s.Sensitive = append(s.Sensitive, f.path)
		}
		return f.value
	})
	slices.Sort(s.Sensitive)
}

func (s *Service) isSensitive(path string) bool {
	_, found := slices.BinarySearch(s.Sensitive, path)
	return found
}

// hidden is a string that compares by its value and prints as [Masked].
type hidden string

// MarshalJSON implements json.Marshaler.
func (hidden) MarshalJSON() ([]byte, error) { return []byte(Masked), nil }

// decodeHidden decodes a service and hides the fields that any of the specs marks as sensitive.
func decodeHidden(canonical []byte, specs ...*Service) any {
	doc := decodeJSON(canonical)
	if !slices.ContainsFunc(specs, func(s *Service) bool { return len(s.Sensitive) > 0 }) {
		return doc
	}
	return rewriteText(doc, textField{}, func(f textField) any {
		if slices.ContainsFunc(specs, func(s *Service) bool { return s.isSensitive(f.path) }) {
			return hidden(f.value)
		}
		return f.value
	})
}

// Redacted returns the service with the fields in s.Sensitive masked. It does not modify s.
func (s *Service) Redacted() Service {
	if len(s.Sensitive) == 0 {
		return *s
	}
	var out Service
	if err := json.Unmarshal(Canonical(decodeHidden(Canonical(s), s)), &out); err != nil {
		panic(fmt.Sprintf("manifest: decode a redacted service: %v", err)) // only strings were replaced
	}
	return out
}

// sensitiveFields returns the fields in s.Sensitive, longest value first.
func (s *Service) sensitiveFields() []textField {
	if len(s.Sensitive) == 0 {
		return nil
	}
	var fields []textField
	rewriteText(decodeJSON(Canonical(s)), textField{}, func(f textField) any {
		if s.isSensitive(f.path) {
			fields = append(fields, f)
		}
		return f.value
	})
	slices.SortStableFunc(fields, func(a, b textField) int { return cmp.Compare(len(b.value), len(a.value)) })
	return fields
}

// MaskValues masks every occurrence of the value of a field in s.Sensitive, plain or JSON-escaped.
func (s *Service) MaskValues(text string) string {
	for _, f := range s.sensitiveFields() {
		quoted := string(Canonical(f.value))
		text = strings.NewReplacer(quoted[1:len(quoted)-1], stars, f.value, stars).Replace(text)
	}
	return text
}

// MaskJSON masks the fields in s.Sensitive in a JSON document derived from the service, such as an
// OCI spec. Variables and labels match by name, so unrelated fields with the same value stay visible.
func (s *Service) MaskJSON(doc []byte) []byte {
	fields := s.sensitiveFields()
	if len(fields) == 0 {
		return doc
	}
	if !json.Valid(doc) {
		return []byte(s.MaskValues(string(doc)))
	}
	keys, arguments := map[string]bool{}, map[string]bool{}
	for _, f := range fields {
		if f.key != "" {
			keys[f.key] = true
		} else {
			arguments[f.value] = true
		}
	}
	var mask func(key string, v any) any
	mask = func(key string, v any) any {
		switch v := v.(type) {
		case map[string]any:
			for _, k := range slices.Sorted(maps.Keys(v)) {
				v[k] = mask(k, v[k])
			}
		case []any:
			for i := range v {
				v[i] = mask("", v[i])
			}
		case string:
			name, _, isAssignment := strings.Cut(v, "=")
			isDocument := strings.IndexAny(v, "{[") == 0 && json.Valid([]byte(v))
			switch {
			case keys[key] || arguments[v]:
				return stars
			case isAssignment && keys[name]:
				return name + "=" + stars
			case isDocument: // container labels hold JSON
				return string(Canonical(mask("", decodeJSON([]byte(v)))))
			}
		}
		return v
	}
	return Canonical(mask("", decodeJSON(doc)))
}
