package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Fields compares two JSON objects field by field. List elements are matched by their identifying field (name, target,
// network, service or secret), or else by position.
func Fields(old, new []byte) []Change {
	var out []Change
	diffValues(&out, "", decodeJSON(old), decodeJSON(new))
	return out
}

func decodeJSON(b []byte) any {
	if len(b) == 0 {
		return nil
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	var v any
	if err := d.Decode(&v); err != nil {
		panic(fmt.Sprintf("manifest: compare invalid JSON: %v", err))
	}
	return v
}

func diffValues(out *[]Change, path string, a, b any) {
	if am, ok := a.(map[string]any); ok {
		if bm, ok := b.(map[string]any); ok {
			diffMaps(out, path, am, bm, func(k string) string {
				if path == "" {
					return k
				}
				return path + "." + k
			})
			return
		}
	}
	if al, ok := a.([]any); ok {
		if bl, ok := b.([]any); ok {
			am, bm := matchElements(al, bl)
			if strings.HasSuffix(path, "autoscale.metrics") { // their target is a value, not a name
				am, bm = byIndex(al), byIndex(bl)
			}
			at, from := func(k string) string { return path + "[" + k + "]" }, len(*out)
			diffMaps(out, path, am, bm, at)
			if len(*out) == from {
				return
			}
			for _, n := range slices.Concat(SecretArguments(al), SecretArguments(bl)) {
				if i := slices.IndexFunc((*out)[from:], func(c Change) bool {
					return c.Path == at(strconv.Itoa(n))
				}); i >= 0 {
					(*out)[from+i] = (*out)[from+i].hide()
				}
			}
			return
		}
	}
	secret, isHidden := a.(hidden)
	if as, bs := jsonText(a), jsonText(b); as != bs || (isHidden && b != secret) {
		*out = append(*out, Change{Path: path, Old: as, New: bs})
	}
}

func diffMaps(out *[]Change, path string, a, b map[string]any, at func(string) string) {
	keys := slices.Sorted(maps.Keys(a))
	for _, k := range slices.Sorted(maps.Keys(b)) {
		if _, both := a[k]; !both {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	for _, k := range keys {
		av, inA := a[k]
		bv, inB := b[k]
		if inA && inB {
			diffValues(out, at(k), av, bv)
			continue
		}
		*out = append(*out, Change{Path: at(k), Old: jsonText(av), New: jsonText(bv)})
	}
}

// identityFields lists the fields that identify a list element, in order of preference.
var identityFields = []string{"name", "target", "network", "service", "secret"}

// matchElements converts two lists to maps with matching keys. The key is an identity field that all elements have and
// that is unique in each list, or else the index.
func matchElements(a, b []any) (map[string]any, map[string]any) {
	for _, id := range identityFields {
		am, okA := byField(a, id)
		bm, okB := byField(b, id)
		if okA && okB {
			return am, bm
		}
	}
	return byIndex(a), byIndex(b)
}

func byField(list []any, id string) (map[string]any, bool) {
	m := make(map[string]any, len(list))
	for _, e := range list {
		o, ok := e.(map[string]any)
		if !ok {
			return nil, false
		}
		key := jsonText(o[id])
		if s, isString := o[id].(string); isString {
			key = s
		}
		if _, twice := m[key]; key == "" || twice {
			return nil, false
		}
		m[key] = e
	}
	return m, true
}

func byIndex(list []any) map[string]any {
	m := make(map[string]any, len(list))
	for i, e := range list {
		m[strconv.Itoa(i)] = e
	}
	return m
}

func jsonText(v any) string {
	if v == nil {
		return ""
	}
	return string(Canonical(v))
}
