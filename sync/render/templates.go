package render

import (
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkTemplateServices warns about the names in templates that will always give an empty list. It is silent while a
// stack has errors, because that stack may have the service.
func checkTemplateServices(b *manifest.Bundle) (out []manifest.Problem) {
	if len(b.Stacks) < len(b.Found) {
		return nil
	}
	discovered := sync.OnceValue(func() map[string]bool { return discoveryNames(b) })
	for i := range b.Stacks {
		s := &b.Stacks[i]
		exists := func(name string) bool { return s.Service(name) != nil || discovered()[name] }
		for j := range s.Services {
			for k := range s.Services[j].Containers {
				out = append(out, checkTemplates(s, &s.Services[j].Containers[k], exists)...)
			}
		}
	}
	return out
}

func checkTemplates(s *manifest.Stack, c *manifest.Container, exists func(string) bool) (out []manifest.Problem) {
	for _, t := range c.Templates {
		pos := s.Origin(c.Name + ".templates[" + t.Target + "]")
		for _, name := range t.Services {
			if !exists(name) {
				out = append(out, problemAt(manifest.Warn, "template-service", s.Name, pos,
					"template %s: there is no service %q, so its list is empty; correct the name", t.Target, name))
			}
		}
	}
	return out
}

// discoveryNames returns the names that the templates of every stack of the source may use.
func discoveryNames(b *manifest.Bundle) map[string]bool {
	names := map[string]bool{}
	for i := range b.Stacks {
		for j := range b.Stacks[i].Services {
			for _, f := range b.Stacks[i].Services[j].Frontends {
				if name, ok := strings.CutSuffix(f.Name, manifest.DiscoveryDomain); ok {
					names[name] = true
				}
			}
		}
	}
	return names
}
