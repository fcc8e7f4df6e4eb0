package policy

import (
	"path"
	"regexp"

	"go.yaml.in/yaml/v4"
)

// The actions of a [ProgramRule].
const (
	ProgramsReport = "report"
	ProgramsStop   = "stop"
	ProgramsLearn  = "learn"
)

var serviceKeyPattern = regexp.MustCompile(`^[\w.-]+/[\w.-]+$`)

func (d *document) programRules(root *yaml.Node) map[string]ProgramRule {
	rules := map[string]ProgramRule{}
	d.fields(root, yamlFields{"services": func(n *yaml.Node) {
		for name, item := range d.pairs(n) {
			if !serviceKeyPattern.MatchString(name.Value) {
				d.fail(name, "invalid service %q; use STACK/SERVICE, such as shop/web", name.Value)
			}
			rule, before := ProgramRule{Action: ProgramsReport}, len(d.errs)
			d.fields(item, yamlFields{
				"action": func(n *yaml.Node) { rule.Action = d.oneOf(n, ProgramsReport, ProgramsStop, ProgramsLearn) },
				"programs": func(n *yaml.Node) {
					for _, program := range d.list(n) {
						if _, err := path.Match(d.text(program), ""); err != nil || program.Value == "" {
							d.fail(program, "invalid program %q; use a path such as /usr/sbin/nginx or /app/bin/*",
								program.Value)
						}
						rule.Programs = append(rule.Programs, path.Clean(program.Value))
					}
				},
			})
			if len(rule.Programs) == 0 && rule.Action != ProgramsLearn && len(d.errs) == before {
				d.fail(name, "%s has no programs; list them, or use `action: learn`", name.Value)
			}
			rules[name.Value] = rule
		}
	}})
	return rules
}
