package extension

import (
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Decode reads the x-gitops entry of extensions into a struct. owner is the path of the object that has it.
func (c *Converter) Decode(extensions map[string]any, into any, service string, owner ...string) {
	value, ok := extensions[Key]
	if !ok || value == nil {
		return
	}
	var n yaml.Node
	if err := n.Encode(value); err != nil {
		pos, _ := c.Locate(append(owner, Key)...)
		c.Add(manifest.Error, "extension", pos, service,
			"%s cannot be decoded; use only strings, numbers, lists and mappings", Key)
		return
	}
	faults := yamlfile.Check(&n, reflect.TypeOf(into).Elem(), Key, nil)
	if len(faults) == 0 {
		if err := n.Decode(into); err != nil {
			faults = append(faults, yamlfile.Explain(err, nil).At(Key))
		}
	}
	for _, f := range faults {
		key := strings.TrimPrefix(f.Path, Key+".")
		if f.Rule == "settings-key" {
			if home := properPlace(key); home != "" {
				f.Message = f.Path + " is not allowed here; move it to " + Key + " " + home
			}
		}
		parts := strings.FieldsFunc(f.Path, func(r rune) bool { return strings.ContainsRune(".[]", r) })
		pos, _ := c.Locate(append(append([]string{}, owner...), parts...)...)
		c.Add(manifest.Error, "extension", pos, service, "%s", f.Message)
	}
}

// properPlace describes where a misplaced key belongs. It returns "" for an unknown key.
func properPlace(key string) string {
	switch {
	case slices.Contains(yamlfile.Keys(reflect.TypeFor[Stack]()), key):
		return "at the top level, because it applies to the whole stack"
	case slices.Contains(yamlfile.Keys(reflect.TypeFor[Service]()), key):
		return "of a service"
	}
	return ""
}

// HasPath reports whether a decoded value has a path of keys and indexes.
func HasPath(v any, path []string) bool {
	if len(path) == 0 {
		return true
	}
	switch v := v.(type) {
	case map[string]any:
		child, ok := v[path[0]]
		return ok && HasPath(child, path[1:])
	case []any:
		i, err := strconv.Atoi(path[0])
		return err == nil && i < len(v) && HasPath(v[i], path[1:])
	}
	return false
}
