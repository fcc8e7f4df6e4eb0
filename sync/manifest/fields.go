package manifest

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
)

// TemplateFields are what a host name and the environment can name in templates, as {{.Task.Slot}}: they are filled in for each task. Names and meaning are Swarm's (docs.docker.com,
// "Create services using templates"); the templates are those of Go.
type TemplateFields struct {
	Service struct {
		ID, Name string // stack_service
		Labels   map[string]string
	}
	Node struct {
		ID, Hostname string
		Platform     struct{ Architecture, OS string }
	}
	Task struct {
		ID, Name string // stack_service.slot.generation
		Slot     string
	}
}

// Templated says whether a text names one of the [TemplateFields]. Other texts in double braces, as the program's own templates, are nobody's but the program's.
func Templated(text string) bool {
	for rest := text; ; {
		_, after, open := strings.Cut(rest, "{{")
		inside, next, closed := strings.Cut(after, "}}")
		if !open || !closed {
			return false
		}
		if strings.Contains(inside, ".Service.") || strings.Contains(inside, ".Node.") || strings.Contains(inside, ".Task.") {
			return true
		}
		rest = next
	}
}

const (
	maxActions = 100     // of one text with templates
	maxLabel   = 1 << 10 // bytes of a label that templates can name
)

// SetService says which service a text is of. Labels of more than 1 KiB are left out.
func (f *TemplateFields) SetService(stack, service string, labels map[string]string) {
	f.Service.Name = stack + "_" + service
	f.Service.ID, f.Service.Labels = f.Service.Name, map[string]string{}
	maps.Copy(f.Service.Labels, labels)
	maps.DeleteFunc(f.Service.Labels, func(_, value string) bool { return len(value) > maxLabel })
	f.Service.Labels["com.docker.stack.namespace"] = stack
}

// templateAction is what may follow {{, up to its }}: the fields, conditions and comparisons.
var templateAction = regexp.MustCompile(`^(?:[\s()|-]|"[^"\\\n]*"|\d+|(?:if|else|end|and|or|not|eq|ne|lt|le|gt|ge)\b|index\s+\.Service\.Labels\s+"[^"\\\n]*"|` +
	`\.(?:Service\.(?:ID|Name|Labels\.\w+)|Node\.(?:ID|Hostname|Platform\.(?:OS|Architecture))|Task\.(?:ID|Name|Slot))\b)*\}\}`)

// CheckTemplate refuses a template that might not be filled in soon, or into a text of any length: whoever can write a file can write one, and Go's templates have endless loops.
func CheckTemplate(text string) error {
	for n, rest := 0, text; ; n++ {
		_, after, open := strings.Cut(rest, "{{")
		if !open {
			return nil
		}
		if n == maxActions {
			return fmt.Errorf("more than %d template actions", maxActions)
		}
		end := templateAction.FindStringIndex(after)
		if end == nil {
			inside, _, _ := strings.Cut(after, "}}")
			return fmt.Errorf("{{%.60s}} is not supported; use Swarm's fields, such as {{.Task.Slot}}, "+
				"and if with comparisons", inside)
		}
		rest = after[end[1]:]
	}
}
