package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/textproto"
	"path"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

// pathKind orders the kinds of path conditions as the ingress does.
type pathKind int

const (
	prefixPath pathKind = iota
	regexPath
	exactPath
)

// match is one alternative of a rule. An empty host stands for every host.
type match struct {
	host, path  text
	kind        pathKind
	headers     map[string]text
	unsupported string // a further condition
}

var (
	routePath  = regexp.MustCompile(`^(/[\w.~@:+=,-]+)*/?$`)
	headerName = regexp.MustCompile(`^[\w.-]+$`)
)

// parseRule returns the alternatives of a rule.
func parseRule(rule text, expand func(string, manifest.Pos) text) (all []match, err error) {
	alternatives, err := proxyrule.Parse(rule.raw)
	if errors.Is(err, proxyrule.ErrSyntax) {
		return nil, errors.New("its rule cannot be parsed, or is a variable; write the route by hand")
	}
	for _, matchers := range alternatives {
		product := []match{{}}
		for _, matcher := range matchers {
			var next []match
			for _, a := range product[:min(len(product), proxyrule.MaxAlternatives+1)] {
				for _, b := range callAlternatives(matcher, func(raw string) text { return expand(raw, rule.pos) }) {
					next = append(next, a.and(b))
				}
			}
			product = next
		}
		all = append(all, product...)
	}
	if err != nil || len(all) > proxyrule.MaxAlternatives {
		return nil, fmt.Errorf("its rule has more than %d alternatives; split the router", proxyrule.MaxAlternatives)
	}
	return all, nil
}

func callAlternatives(call proxyrule.Matcher, expand func(string) text) (all []match) {
	name := cmp.Or(call.Name, "a negation")
	var args []text
	for _, raw := range call.Args {
		args = append(args, expand(raw))
	}
	kinds := map[string]pathKind{"pathprefix": prefixPath, "path": exactPath, "pathregexp": regexPath}
	kind, isPath := kinds[strings.ToLower(name)]
	if strings.EqualFold(strings.TrimSuffix(name, "s"), "header") && len(args) == 2 && headerName.MatchString(args[0].raw) {
		return []match{{headers: map[string]text{textproto.CanonicalMIMEHeaderKey(args[0].raw): args[1]}}}
	}
	for _, arg := range args {
		switch {
		case strings.EqualFold(name, "Host") || strings.EqualFold(name, "HostHeader"):
			arg.value = strings.ToLower(strings.TrimSuffix(arg.value, "."))
			if !manifest.IsRouteHost(arg.value) || arg.value[0] == '*' {
				return []match{{unsupported: "a host that is not a DNS name"}}
			}
			all = append(all, match{host: arg})
		case isPath && isValidPath(kind, arg.value):
			all = append(all, match{path: arg, kind: kind})
		case isPath:
			return []match{{unsupported: name + " with a pattern or special characters"}}
		}
	}
	if len(all) == 0 {
		return []match{{unsupported: name}}
	}
	return all
}

func isValidPath(kind pathKind, value string) bool {
	if kind == regexPath {
		_, err := regexp.Compile(value)
		return err == nil && value != ""
	}
	return routePath.MatchString(value) && path.Clean(value) == path.Join("/", value) && !strings.Contains(value+"/", "./")
}

func (m match) and(other match) match {
	switch {
	case m.host.value != "" && other.host.value != "":
		m.unsupported = "two hosts at once"
	case m.path.value != "" && other.path.value != "":
		m.unsupported = "two paths at once"
	case other.unsupported != "":
		m.unsupported = other.unsupported
	}
	if m.host.value == "" {
		m.host = other.host
	}
	if m.path.value == "" {
		m.path, m.kind = other.path, other.kind
	}
	headers := map[string]text{}
	maps.Copy(headers, m.headers)
	if maps.Copy(headers, other.headers); len(headers) < len(m.headers)+len(other.headers) {
		m.unsupported = "two values of a header at once"
	}
	m.headers = headers
	return m
}

// prefix returns how every matching path begins.
func (m match) prefix() string {
	if m.path.isUnknown() {
		return ""
	}
	if m.kind != regexPath {
		return m.path.value
	}
	rest, isAnchored := strings.CutPrefix(m.path.value, "^")
	pattern, err := regexp.Compile(rest)
	if !isAnchored || err != nil || strings.Contains(rest, "|") {
		return ""
	}
	prefix, _ := pattern.LiteralPrefix()
	return prefix
}

// overlaps reports whether some request may satisfy both matches.
func (m match) overlaps(other match) bool {
	if m.host.value != other.host.value && m.host.value != "" && other.host.value != "" {
		return false
	}
	if other.kind == exactPath {
		m, other = other, m
	}
	a, b := m.prefix(), other.prefix()
	switch {
	case m.kind != exactPath || m.path.isUnknown() || other.path.isUnknown():
		return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
	case other.kind == exactPath:
		return a == b
	case other.kind == regexPath:
		return regexp.MustCompile(other.path.value).MatchString(a)
	}
	return strings.HasPrefix(a, b)
}

// rank is higher for the match that the ingress prefers.
func (m match) rank() []int {
	length := len(m.path.value)
	if m.kind == prefixPath {
		length = len(strings.TrimSuffix(m.path.value, "/"))
	}
	return []int{int(m.kind), length, len(m.headers)}
}

// key is equal for matches that become the same route.
func (m match) key() string {
	headers := map[string]string{}
	for name, value := range m.headers {
		headers[name] = value.value
	}
	return fmt.Sprint(m.host.value, m.rank(), strings.TrimSuffix(m.path.value, "/"), headers)
}
