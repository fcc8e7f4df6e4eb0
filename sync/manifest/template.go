package manifest

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
)

// TemplateFields are the fields, such as {{.Task.Slot}}, that Go templates in a host name or the environment can use.
// They are filled in for each task, and follow Swarm ("Create services using templates" on docs.docker.com).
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
	Pod struct {
		Ordinal    string // the slot, counted from 0
		Generation string // unique among the tasks of a service
	}
}

// Templated reports whether a text uses one of the [TemplateFields]. Other text in double braces, such as a program's
// own templates, is left alone.
func Templated(text string) bool {
	for rest := text; ; {
		_, after, open := strings.Cut(rest, "{{")
		inside, next, closed := strings.Cut(after, "}}")
		if !open || !closed {
			return false
		}
		if strings.Contains(inside, ".Service.") || strings.Contains(inside, ".Node.") ||
			strings.Contains(inside, ".Task.") || inside == ".Pod.Ordinal" || inside == ".Pod.Generation" {
			return true
		}
		rest = next
	}
}

const (
	maxTemplateActions = 100     // in one text
	maxTemplateLabel   = 1 << 10 // bytes of a label that templates can use
)

// SetService fills in the fields of the service. It omits labels that are longer than 1 KiB.
func (f *TemplateFields) SetService(stack, service string, labels map[string]string) {
	f.Service.Name = stack + "_" + service
	f.Service.ID, f.Service.Labels = f.Service.Name, map[string]string{}
	maps.Copy(f.Service.Labels, labels)
	maps.DeleteFunc(f.Service.Labels, func(_, value string) bool { return len(value) > maxTemplateLabel })
	f.Service.Labels["com.docker.stack.namespace"] = stack
}

// templateAction matches what may follow {{, up to its }}: fields, conditions and comparisons.
var templateAction = regexp.MustCompile(`^(?:[\s()|-]|"[^"\\\n]*"|\d+|(?:if|else|end|and|or|not|eq|ne|lt|le|gt|ge)\b|index\s+\.Service\.Labels\s+"[^"\\\n]*"|` +
	`\.(?:Service\.(?:ID|Name|Labels\.\w+)|Node\.(?:ID|Hostname|Platform\.(?:OS|Architecture))|Task\.(?:ID|Name|Slot)|` +
	`Pod\.(?:Ordinal|Generation))\b)*\}\}`)

// CheckTemplate rejects a template whose run time or output could be unbounded. Anyone who can commit a file can write
// a template, and Go templates can loop forever.
func CheckTemplate(text string) error {
	for n, rest := 0, text; ; n++ {
		_, after, open := strings.Cut(rest, "{{")
		if !open {
			return nil
		}
		if n == maxTemplateActions {
			return fmt.Errorf("more than %d template actions", maxTemplateActions)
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
