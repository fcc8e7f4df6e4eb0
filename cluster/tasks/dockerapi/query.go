package dockerapi

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	maxFilterBytes  = 16 << 10
	maxPatternBytes = 256
)

// isCostlyPattern reports whether a name filter could compile to a large program.
func isCostlyPattern(pattern string) bool {
	return len(pattern) > maxPatternBytes || strings.Contains(pattern, "{")
}

// flag reads a boolean parameter as Docker does.
func (r *request) flag(name string) bool {
	return !slices.Contains([]string{"", "0", "no", "false", "none"}, strings.ToLower(r.FormValue(name)))
}

// timeRange reads the parameters since and until. A missing one is the zero time.
func (r *request) timeRange() (since, until time.Time, err error) {
	if since, err = parseTime(r.FormValue("since")); err == nil {
		until, err = parseTime(r.FormValue("until"))
	}
	return since, until, err
}

func parseTime(text string) (time.Time, error) {
	if text == "" || text == "0" {
		return time.Time{}, nil
	}
	whole, fraction, _ := strings.Cut(text, ".")
	seconds, err := strconv.ParseInt(whole, 10, 38) // within the years that JSON can hold
	nanos, fractionErr := strconv.ParseUint((fraction + "000000000")[:9], 10, 32)
	if err != nil || fractionErr != nil {
		return time.Time{}, api.Invalidf("invalid time %.40q; use Unix seconds", text)
	}
	return time.Unix(seconds, int64(nanos)), nil
}

// filters maps the filter names of one endpoint to their tests.
type filters[T any] map[string]func(object T, value string) bool

// parse returns the test for a request. All labels must match, and one value of every other filter.
func (f filters[T]) parse(r *request) (func(T) bool, error) {
	wanted, err := decodeFilters(r.FormValue("filters"))
	if err != nil {
		return nil, err
	}
	for name := range wanted {
		if f[name] == nil {
			return nil, api.Invalidf("invalid filter %.40q; use %s", name, strings.Join(state.Keys(f), ", "))
		}
	}
	if slices.ContainsFunc(wanted["name"], isCostlyPattern) {
		return nil, api.Invalidf("a name filter may have at most %d bytes and no counted repetition", maxPatternBytes)
	}
	return func(object T) bool {
		for name, values := range wanted {
			matched := 0
			for _, value := range values {
				if f[name](object, value) {
					matched++
				}
			}
			needsAll := strings.HasSuffix(name, "label")
			if matched < len(values) && (needsAll || matched == 0) {
				return false
			}
		}
		return true
	}, nil
}

// decodeFilters accepts both {"k":{"v":true}} and {"k":["v"]}.
func decodeFilters(text string) (map[string][]string, error) {
	if len(text) > maxFilterBytes {
		return nil, api.Invalidf("the filters exceed %d bytes", maxFilterBytes)
	}
	lists := map[string][]string{}
	if text == "" || json.Unmarshal([]byte(text), &lists) == nil {
		return lists, nil
	}
	var sets map[string]map[string]bool
	if json.Unmarshal([]byte(text), &sets) != nil {
		return nil, api.Invalidf(`invalid filters; use JSON such as {"label":["key=value"]}`)
	}
	for name, set := range sets {
		lists[name] = state.Keys(set)
	}
	return lists, nil
}

// sendList responds with the objects that pass the request's filters.
func sendList[T, Out any](r *request, all []T, f filters[T], convert func(T) Out) error {
	matches, err := f.parse(r)
	if err != nil {
		return err
	}
	limit, _ := strconv.Atoi(r.FormValue("limit"))
	out := make([]Out, 0, len(all))
	for _, object := range all {
		if (limit <= 0 || len(out) < limit) && matches(object) {
			out = append(out, convert(object))
		}
	}
	return r.send(out)
}

// identity names an object.
type identity struct{ id, name string }

func (i identity) identify() identity { return i }

// isCalled reports whether ref is the name or a prefix of the ID.
func (i identity) isCalled(ref string) bool { return i.name == ref || strings.HasPrefix(i.id, ref) }

type identified interface{ identify() identity }

// find looks an object up by name, then by a unique prefix of its ID.
func find[T identified](all []T, kind, ref string) (found T, err error) {
	matches := 0
	for _, object := range all {
		if object.identify().name == ref {
			return object, nil
		}
		if hasIDPrefix(object, ref) {
			found, matches = object, matches+1
		}
	}
	switch matches {
	case 0:
		err = &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("No such %s: %.100s", kind, ref)}
	case 1:
	default:
		err = api.Invalidf("%d %ss have the ID prefix %s; use more digits", matches, kind, ref)
	}
	return found, err
}

// sendOne responds with the object that the path names.
func sendOne[T identified, Out any](r *request, all []T, kind string, convert func(T) Out) error {
	object, err := find(all, kind, r.PathValue("id"))
	if err != nil {
		return err
	}
	return r.send(convert(object))
}

func hasIDPrefix[T identified](object T, prefix string) bool {
	return strings.HasPrefix(object.identify().id, prefix)
}

func hasNamePrefix[T identified](object T, prefix string) bool {
	return strings.HasPrefix(object.identify().name, prefix)
}

func matchesName[T identified](object T, pattern string) bool {
	name := object.identify().name
	re, err := regexp.Compile(pattern)
	return err == nil && (re.MatchString(name) || re.MatchString("/"+name))
}

// hasLabel tests for KEY or KEY=VALUE.
func hasLabel(labels map[string]string, filter string) bool {
	key, want, hasValue := strings.Cut(filter, "=")
	value, exists := labels[key]
	return exists && (!hasValue || value == want)
}
