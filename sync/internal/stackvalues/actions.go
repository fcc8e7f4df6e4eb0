package stackvalues

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// templateAction matches an action of a valid template for [manifest.TemplateFields].
var templateAction = regexp.MustCompile(`\{\{(?:"[^"]*"|[^"])*?\}\}`)

// checkEnvTemplates refuses a placeholder inside the actions of a variable's template. The node evaluates those before
// it fills in the values.
func (s *Sealer) checkEnvTemplates(k *manifest.Container) {
	for _, name := range slices.Sorted(maps.Keys(k.Env)) {
		text := k.Env[name]
		if !manifest.Templated(text) {
			continue
		}
		asPlain := text
		for _, placeholder := range s.Sealed.Find(text) {
			asPlain = strings.ReplaceAll(asPlain, placeholder, "0")
		}
		found := s.Sealed.Find(strings.Join(templateAction.FindAllString(text, -1), ""))
		if len(found) > 0 && manifest.CheckTemplate(asPlain) == nil { // an invalid template stays as text
			s.Errorf(RuleSealed, s.Out.Origin(k.Name+".env["+name+"]"), "variable %s is sealed, so the template in %s cannot "+
				"use it between {{ and }}; if the value is not secret, run `gitopsctl var set --stack %s --plain %[1]s=VALUE`",
				s.Sealed.Name(found[0]), name, s.Stack)
		}
	}
}
