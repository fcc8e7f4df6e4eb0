package kubernetes

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// Istio takes the first rule that matches a request, and the proxy the most specific route. This file reads the matches
// of a VirtualService, and checks that both choose the same.

const maxIstioMatches = 1000 // of one VirtualService

// istioMatch is one condition of a rule.
type istioMatch struct {
	at      node
	exact   string            // the whole path
	pattern *regexp.Regexp    // nil for an exact path, and for all paths
	prefix  string            // all its paths begin with this text
	headers map[string]string // by lowercase name
}

func readIstioMatches(rule node) (all []istioMatch) {
	for _, n := range rule.get("match").items() {
		m := istioMatch{at: n.as("IstioMatch"), headers: readIstioHeaders(n.get("headers"))}
		m.readURI(n.get("uri"))
		all = append(all, m)
	}
	if len(all) == 0 {
		return []istioMatch{{at: rule}}
	}
	return all
}

func (m *istioMatch) readURI(uri node) {
	m.exact = uri.get("exact").str()
	prefix := uri.get("prefix").str()
	regex := uri.get("regex").str()
	var err error
	switch {
	case len(slices.DeleteFunc([]string{m.exact, prefix, regex}, func(s string) bool { return s == "" })) > 1:
		uri.refuse("has several of exact, prefix and regex; keep one")
	case regex != "":
		var bare *regexp.Regexp
		if bare, err = regexp.Compile(regex); err == nil {
			m.prefix = literalPrefix(bare)
			m.pattern, err = regexp.Compile("^(?:" + regex + ")$")
		}
	case prefix != "" && prefix != "/": // it compares text, whereas a route's path compares segments
		m.prefix = prefix
		m.pattern, err = regexp.Compile("^" + regexp.QuoteMeta(prefix))
	}
	if err != nil {
		uri.refuse("is invalid (%.200v); use RE2 syntax", err)
	}
}

// literalPrefix returns a text with which all matches of an expression begin. A leading ^ would hide it.
func literalPrefix(expression *regexp.Regexp) string {
	if unanchored, err := regexp.Compile(strings.TrimPrefix(expression.String(), "^")); err == nil {
		expression = unanchored
	}
	prefix, _ := expression.LiteralPrefix()
	return prefix
}

func readIstioHeaders(n node) map[string]string {
	out := map[string]string{}
	for _, given := range n.keys() {
		condition := n.key(given)
		name := strings.ToLower(given)
		if slices.Contains([]string{"host", "uri", "scheme", "method", "authority"}, name) {
			condition.refuse("is not a header that routes can match; remove it")
		} else if !slices.Equal(condition.keys(), []string{"exact"}) {
			condition.refuse("supports only exact, not prefix or regex; write a match for each value")
		}
		out[name] = condition.get("exact").str()
	}
	return out
}

// keys returns the match as the keys of a route.
func (m istioMatch) keys() route {
	r := route{}
	if m.exact != "" {
		r["path"] = m.exact
		r["exact"] = true
	} else if m.pattern != nil {
		r["pathRegex"] = m.expression()
	}
	headers := map[string]any{}
	for name, value := range m.headers {
		headers[name] = value
		r["headers"] = headers
	}
	return r
}

func (m istioMatch) expression() string {
	if m.pattern == nil {
		return ""
	}
	return m.pattern.String()
}

func (m istioMatch) matchesAll() bool {
	return m.exact == "" && m.pattern == nil && len(m.headers) == 0
}

func (m istioMatch) matchesPath(path string) bool {
	if m.pattern != nil {
		return m.pattern.MatchString(path)
	}
	return m.exact == "" || m.exact == path
}

// mayOverlap reports whether one request may fulfill both. Two expressions are compared only by their prefixes.
func (m istioMatch) mayOverlap(other istioMatch) bool {
	for name, value := range m.headers {
		if required, isSet := other.headers[name]; isSet && required != value {
			return false
		}
	}
	if path := cmp.Or(m.exact, other.exact); path != "" {
		return m.matchesPath(path) && other.matchesPath(path)
	}
	return strings.HasPrefix(m.prefix, other.prefix) || strings.HasPrefix(other.prefix, m.prefix)
}

// winsOver reports whether the proxy prefers the match to one that it overlaps: an exact path, then the longest
// expression, then the most headers.
func (m istioMatch) winsOver(other istioMatch) bool {
	if m.expression() != other.expression() && m.exact == other.exact {
		return len(m.expression()) > len(other.expression())
	}
	return cmp.Or(len(m.exact)-len(other.exact), len(m.headers)-len(other.headers)) > 0
}

// checkOrder refuses the matches of a rule that could take requests from an earlier rule.
func checkOrder(earlier, matches []istioMatch) {
	for _, m := range matches {
		i := slices.IndexFunc(earlier, func(first istioMatch) bool { return first.mayOverlap(m) && !first.winsOver(m) })
		if i >= 0 {
			m.at.refuse("may match the same requests as %s; Istio takes the first, but the most specific one wins here, "+
				"so give the first a longer uri, or the same uri and more headers", earlier[i].at.path())
		}
	}
}
