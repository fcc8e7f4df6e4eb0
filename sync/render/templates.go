package render

import (
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkTemplateServices warns about the names in templates that will always give an empty list. It is silent while a
// stack has errors, because that stack may have the service.
func checkTemplateServices(b *manifest.Bundle) (out []manifest.Problem) {
	if len(b.Stacks) < len(b.Found) {
		return nil
	}
	var discovered map[string]bool // built on first use
	for i := range b.Stacks {
		s := &b.Stacks[i]
		for j := range s.Services {
			for k := range s.Services[j].Containers {
				c := &s.Services[j].Containers[k]
				for _, t := range c.Templates {
					if discovered == nil {
						discovered = discoveryNames(b)
					}
					for _, name := range t.Services {
						if !discovered[name] && s.Service(name) == nil {
							out = append(out, problemAt(manifest.Warn, "template-service", s.Name,
								s.Origin(c.Name+".templates["+t.Target+"]"),
								"template %s: there is no service %q, so its list is empty; correct the name", t.Target, name))
						}
					}
				}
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
