package kubernetes

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// matchOrder gives a request to the first of an HTTPRoute's equally specific matches. It holds the earlier ones by their
// path and their number of headers.
type matchOrder map[string]*equalMatches

type equalMatches struct {
	headers map[string]bool // hashes of their header conditions
	names   map[string]bool // hashes of those conditions' names
}

// readMatches converts the matches of a rule. Only those that can tie with an earlier one get an order.
func (o matchOrder) readMatches(rule node, matches []node) (conditions []route) {
	for _, match := range matches {
		r := route{}
		readMatch(r, match)
		given, _ := r["headers"].(map[string]any)
		headers := map[string]any{}
		for name, value := range given {
			headers[strings.ToLower(name)] = value
		}
		path, _ := r["path"].(string)
		if r["exact"] == nil {
			path = strings.TrimSuffix(path, "/")
		}
		key := manifest.Hash([]any{path, r["exact"], r["pathRegex"], len(headers)})
		if o[key] == nil {
			o[key] = &equalMatches{headers: map[string]bool{}, names: map[string]bool{}}
		}
		equal := o[key]
		if equal.headers[manifest.Hash(headers)] {
			rule.notice("repeats an earlier match, which gets those requests")
			continue
		}
		equal.names[manifest.Hash(slices.Sorted(maps.Keys(headers)))] = true
		if len(equal.names) > 1 { // other values of the same headers exclude each other
			r["order"] = len(equal.headers)
		}
		equal.headers[manifest.Hash(headers)] = true
		conditions = append(conditions, r)
	}
	return conditions
}
