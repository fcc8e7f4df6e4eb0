package kubernetes

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

var serviceName = regexp.MustCompile(`([a-z0-9][a-z0-9-]*\.[a-z0-9][a-z0-9-]*\.svc)(\.cluster\.local|[^\w.-]|$)`)

// unknownServices warns about each variable or argument that names a Service which no stack of the source defines, as
// happens when a stack has lost its namespace.
func unknownServices(stacks []manifest.Stack) (out []manifest.Problem) {
	var known []string
	for i := range stacks {
		for k := range stacks[i].Services {
			s := &stacks[i].Services[k]
			known = slices.AppendSeq(known, maps.Keys(s.DNS.Aliases))
			for _, f := range s.Frontends {
				known = append(known, f.Name)
			}
		}
	}
	for i := range stacks {
		for k := range stacks[i].Services {
			s := &stacks[i].Services[k]
			if s.DNS.Domain == "" {
				continue
			}
			for _, name := range namedServices(s) {
				if !slices.ContainsFunc(known, func(full string) bool { return strings.HasPrefix(full, name+".") }) {
					pos := stacks[i].Origin(s.Name)
					out = append(out, manifest.Problem{
						Severity: manifest.Warn, Rule: RuleMissing, Stack: stacks[i].Name, File: pos.File, Line: pos.Line,
						Message: s.Name + " uses " + name + ", but no stack of this source has that Service; " +
							"check the namespaces, which default to each stack's name",
					})
				}
			}
		}
	}
	return out
}

func namedServices(s *manifest.Service) (names []string) {
	for i := range s.Containers {
		s.Containers[i].MapSealable(func(text string) string {
			for _, m := range serviceName.FindAllStringSubmatch(text, -1) {
				names = append(names, m[1])
			}
			return text
		})
	}
	slices.Sort(names)
	return slices.Compact(names)
}
