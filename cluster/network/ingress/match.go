package ingress

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// site holds the routes of one host or virtual IP port. They are sorted by path, and those with
// more header conditions come first.
type site struct {
	routes []*route //inplace:ok it is complete before the site serves
	//inplace:ok it is complete before the site serves
	special []*route // with an exact path or an expression, which come before all others, in order of precedence
	guarded []*route // those with access rules
	longest int      // length of the longest path
}

func (s *site) search(path string) int {
	i, _ := slices.BinarySearchFunc(s.routes, path, func(r *route, p string) int { return strings.Compare(r.Path, p) })
	return i
}

func (s *site) add(r *route) {
	if slices.ContainsFunc(r.rules, (*route).restrictsAccess) {
		s.guarded = append(s.guarded, r)
	}
	if r.Exact || r.pattern != nil {
		i, _ := slices.BinarySearchFunc(s.special, r, func(a, b *route) int {
			return cmp.Or(b.rank()-a.rank(), strings.Compare(a.PathRegex, b.PathRegex), compareConditions(a, b))
		})
		s.special = slices.Insert(s.special, i, r)
		return
	}
	i := s.search(r.Path)
	for i < len(s.routes) && s.routes[i].Path == r.Path && compareConditions(s.routes[i], r) <= 0 {
		i++
	}
	s.routes, s.longest = slices.Insert(s.routes, i, r), max(s.longest, len(r.Path))
}

// compareConditions orders the routes of one path by precedence.
func compareConditions(a, b *route) int {
	return cmp.Or(len(b.Headers)-len(a.Headers), a.Order-b.Order)
}

func (r *route) restrictsAccess() bool {
	return r.IsClosed || r.BasicAuth != "" || r.ForwardAuth != nil || len(r.AllowFrom) > 0
}

// rank is higher for the route that wins on one host: an exact path, the longest expression, then the longest prefix.
func (r *route) rank() int {
	const step = 1 << 16 // longer than any path
	switch {
	case r.Exact:
		return 2 * step
	case r.pattern != nil:
		return step + len(r.PathRegex)
	}
	return len(r.Path)
}

func (r *route) compilePattern() (err error) {
	if r.PathRegex == "" {
		return nil
	}
	if r.pattern, err = regexp.Compile(r.PathRegex); err == nil {
		r.loosePattern, err = regexp.Compile("(?is)" + r.PathRegex)
	}
	return err
}

// guards reports whether a lenient server could read the path as that of a route with access rules that would win over
// match. The site may be nil.
func (s *site) guards(path string, header http.Header, match *route) bool {
	return s != nil && slices.ContainsFunc(s.guarded, func(r *route) bool {
		isTie := r.pattern != nil && r.rank() == match.rank() && r.PathRegex < match.PathRegex
		wouldWin := r.Host != match.Host || r.rank() > match.rank() || isTie
		return wouldWin && r.resembles(path) && r.matchesHeaders(header)
	})
}

// resembles reports whether the route matches a path if case and a final slash are ignored.
func (r *route) resembles(path string) bool {
	bare := strings.TrimSuffix(path, "/")
	switch {
	case r.Exact:
		return strings.EqualFold(bare, strings.TrimSuffix(r.Path, "/"))
	case r.pattern != nil:
		return r.loosePattern.MatchString(bare) || r.loosePattern.MatchString(bare+"/")
	}
	depth := strings.Count(r.Path, "/") + 1
	segments := strings.SplitN(path, "/", depth+1)
	return strings.EqualFold(strings.Join(segments[:min(depth, len(segments))], "/"), r.Path)
}

// match returns the matching route with the highest rank, or nil. The site may be nil.
func (s *site) match(path string, header http.Header) *route {
	if s == nil {
		return nil
	}
	for _, r := range s.special {
		if ((r.Exact && r.Path == path) || (r.pattern != nil && r.pattern.MatchString(path))) && r.matchesHeaders(header) {
			return r
		}
	}
	for end := min(len(path), s.longest+1); end >= 0; end = strings.LastIndexByte(path[:end], '/') {
		for i := s.search(path[:end]); i < len(s.routes) && s.routes[i].Path == path[:end]; i++ {
			if s.routes[i].matchesHeaders(header) {
				return s.routes[i]
			}
		}
	}
	return nil
}

func (r *route) matchesHeaders(header http.Header) bool {
	for name, value := range r.Headers {
		if !slices.Contains(header[name], value) {
			return false
		}
	}
	return true
}

// hostOf normalizes a Host header.
func hostOf(header string) string {
	host, _, _ := strings.Cut(header, ":") // IP addresses match no route
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

func wildcardOf(host string) string {
	_, domain, _ := strings.Cut(host, ".")
	return "*." + domain
}

// lenientPath returns a decoded path as the most lenient server reads it: with backslashes as
// separators, and without empty segments or parameters. ok is false if it has a dot segment.
func lenientPath(path string) (lenient string, ok bool) {
	if !strings.ContainsAny(path, `\;`) && !strings.Contains(path, "//") && !strings.Contains(path, "/.") {
		return path, true
	}
	var out strings.Builder
	for segment := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' || r == '\\' }) {
		switch segment, _, _ = strings.Cut(segment, ";"); segment {
		case ".", "..":
			return "", false
		case "":
		default:
			out.WriteString("/" + segment)
		}
	}
	return out.String(), true
}

// escapeInvalid escapes the bytes that may not appear in a path. Given one of them, net/url would encode the whole path
// again and lose the difference between / and %2F.
func escapeInvalid(rawPath string) string {
	var out strings.Builder
	for _, c := range []byte(rawPath) {
		if c <= ' ' || c > '~' || strings.IndexByte("\"#<>\\^`{|}", c) >= 0 {
			fmt.Fprintf(&out, "%%%02X", c)
		} else {
			out.WriteByte(c)
		}
	}
	return out.String()
}

// trimEscaped removes from an escaped path the prefix that decodes to n bytes.
func trimEscaped(path string, n int) string {
	for ; n > 0; n-- {
		if path[0] == '%' {
			path = path[2:]
		}
		path = path[1:]
	}
	return path
}
