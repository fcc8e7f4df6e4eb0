package ingress

import (
	"net/http"
	"slices"
	"strings"
)

// site holds the routes of one host or virtual IP port. They are sorted by path, and those with
// more header conditions come first.
type site struct {
	routes  []*route
	longest int // length of the longest path
}

func (s *site) search(path string) int {
	i, _ := slices.BinarySearchFunc(s.routes, path, func(r *route, p string) int { return strings.Compare(r.Path, p) })
	return i
}

func (s *site) add(r *route) {
	i := s.search(r.Path)
	for i < len(s.routes) && s.routes[i].Path == r.Path && len(s.routes[i].Headers) >= len(r.Headers) {
		i++
	}
	s.routes, s.longest = slices.Insert(s.routes, i, r), max(s.longest, len(r.Path))
}

// match returns the matching route with the longest path, or nil. The site may be nil.
func (s *site) match(path string, header http.Header) *route {
	if s == nil {
		return nil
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
