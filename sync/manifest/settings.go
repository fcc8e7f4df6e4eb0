package manifest

import (
	"maps"
	"slices"
	"strings"
)

// CompareSettings is like [Fields] for settings, in which the order of a list means nothing. It reports a changed list
// as a whole, and takes null for an absent key.
func CompareSettings(old, new []byte) []Change {
	var out []Change
	diffValues(&out, "", withSets(decodeJSON(old)), withSets(decodeJSON(new)))
	return out
}

// valueSet is a sorted list that diffValues does not descend into.
type valueSet []any

func withSets(v any) any {
	switch v := v.(type) {
	case map[string]any:
		maps.DeleteFunc(v, func(_ string, value any) bool { return value == nil })
		for _, key := range slices.Sorted(maps.Keys(v)) {
			v[key] = withSets(v[key])
		}
	case []any:
		set := valueSet{}
		for _, element := range v {
			set = append(set, withSets(element))
		}
		slices.SortFunc(set, func(a, b any) int { return strings.Compare(jsonText(a), jsonText(b)) })
		return set
	}
	return v
}

// Key returns the top-level key in the path of a change.
func (c Change) Key() string {
	if at := strings.IndexAny(c.Path, ".["); at >= 0 {
		return c.Path[:at]
	}
	return c.Path
}

// IsWithin reports whether a quota allows no more than another one.
func (q Quota) IsWithin(other Quota) bool {
	isWithin := func(limit, other int64) bool { return other == 0 || limit > 0 && limit <= other }
	return isWithin(int64(q.Tasks), int64(other.Tasks)) && isWithin(int64(q.CPU), int64(other.CPU)) &&
		isWithin(int64(q.Memory), int64(other.Memory))
}
