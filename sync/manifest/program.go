package manifest

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// This file holds programs without an image, templates, dynamic ports and gangs. All of it needs log format 6.

// ScratchImage is Docker's name for no image. Each node generates an almost empty one for it.
const ScratchImage = "docker.io/library/scratch:latest"

// FileTemplate is a file that a task's node renders, and renders again when its input changes.
type FileTemplate struct {
	Target     string    `json:"target"`
	Text       string    `json:"text"`
	Delimiters [2]string `json:"delimiters,omitzero"`
	Mode       uint32    `json:"mode,omitzero"`
	UID        string    `json:"uid,omitempty"`
	GID        string    `json:"gid,omitempty"`
	Env        bool      `json:"env,omitzero"`       // its NAME=VALUE lines are also variables of the container
	OnChange   string    `json:"onChange,omitempty"` // [ChangeRestart], [ChangeNothing] or a signal

	// Nomad selects Nomad's rules for the lines of Env and for split. It is set only if the template uses either.
	Nomad bool `json:"nomad,omitzero" since:"7"`

	Services  []string                     `json:"services,omitempty"`  // those that it names, sorted
	Variables map[string]string            `json:"variables,omitempty"` // those that it names and that are set
	Stored    map[string]map[string]string `json:"stored,omitempty"`    // the keys of each secret that it names
	// JSONKeys lists the sorted keys of each secret whose values are JSON; see [Variable.JSON].
	JSONKeys map[string][]string `json:"jsonKeys,omitempty" since:"7"`
}

// Values of [FileTemplate.OnChange].
const (
	ChangeRestart = ""
	ChangeNothing = "none"
)

// TemplateValuesTarget is like [ValuesTarget], for the templates that change without a restart.
const TemplateValuesTarget = "/sealed-templates"

// IsLive reports whether the file changes while its container runs.
func (t FileTemplate) IsLive() bool { return t.OnChange != ChangeRestart }

// MapSealable returns a copy with f applied to each text that may hold placeholders.
func (t FileTemplate) MapSealable(f func(string) string) FileTemplate {
	mapValues := func(in map[string]string) (out map[string]string) {
		if in != nil {
			out = make(map[string]string, len(in))
		}
		for _, key := range sortedKeys(in) {
			out[key] = f(in[key])
		}
		return out
	}
	stored := t.Stored
	t.Text, t.Variables = f(t.Text), mapValues(t.Variables)
	if stored != nil {
		t.Stored = make(map[string]map[string]string, len(stored))
	}
	for _, path := range sortedKeys(stored) {
		t.Stored[path] = mapValues(stored[path])
	}
	return t
}

// changesLiveTemplate reports whether a changed field only gives a live template other content.
func changesLiveTemplate(s *Service, path string) bool {
	for i := 0; i < len(s.Containers) && !s.Job(); i++ {
		c := &s.Containers[i]
		rest, isOwn := strings.CutPrefix(path, "containers["+c.Name+"].")
		if !isOwn || c.InitContainer {
			continue
		}
		return rest == "secrets["+TemplateValuesTarget+"].ref" || slices.ContainsFunc(c.Templates, func(t FileTemplate) bool {
			field, isOwn := strings.CutPrefix(rest, "templates["+t.Target+"].")
			field = strings.FieldsFunc(field+".-", func(r rune) bool { return r == '.' || r == '[' })[0]
			return isOwn && t.IsLive() &&
				slices.Contains([]string{"text", "services", "variables", "stored", "jsonKeys"}, field)
		})
	}
	return false
}

// DiscoveryDomain ends the name of a [Frontend] that templates of other stacks can look up.
const DiscoveryDomain = ".service.consul"

// DynamicPort is a TCP and UDP port of the node that is allocated for each task.
type DynamicPort struct {
	Name   string `json:"name"`
	Target uint16 `json:"target,omitzero"` // in the task; 0 = the allocated number
}

// PortField returns the field that stands for the number of a dynamic port; see [FieldTaskIP].
func PortField(name string) string { return "[[task.port." + name + "]]" }

// EnvField returns the field that stands for a variable which a template sets, or else for the text ${NAME}.
func EnvField(name string) string { return "[[task.env." + name + "]]" }

// EnvFieldPattern matches the result of [EnvField], and captures the name.
var EnvFieldPattern = regexp.MustCompile(`\[\[task\.env\.(\w+)\]\]`)

// MaxGangTasks limits the tasks of a gang, which one decision must place.
const MaxGangTasks = 100

// checkGang refuses what would let one member of a gang start while another waits.
func (v *validator) checkGang(s *Service) {
	gang, tasks, dependencies := s.JobLimit.Gang, 0, map[string]bool{}
	if gang == "" {
		return
	}
	never := func(is bool, why string) {
		if is {
			v.report("job", s.Name, s.Name+".jobLimit", "a job of gang %s %s", gang, why)
		}
	}
	samePriority := true
	for i := range v.stack.Services {
		if other := &v.stack.Services[i]; other.JobLimit.Gang == gang {
			tasks += other.Replicas
			dependencies[Hash(other.DependsOn)] = true
			samePriority = samePriority && other.Placement.Priority == s.Placement.Priority
		}
	}
	isPinned := func(m Mount) bool { return m.Kind != MountBind && m.Kind != MountAnonymous && v.stack.IsLocalData(m) }
	p := &s.Placement
	never(s.Mode != ReplicatedJob || s.Schedule != nil, "needs mode: replicated-job, and cannot have a schedule")
	never(s.JobLimit.Parallelism > 0 || s.Single(), "starts all its tasks at once; remove parallelism, stateful, exclusive and fixed addresses")
	never(len(dependencies) > 1 || !samePriority, "needs the same depends_on, wave and priority as the others")
	never(p.Preempt || len(p.Affinity) > 0 || s.JoinedService() != "", "cannot have preempt or affinity, or share another service's namespaces")
	never(tasks > MaxGangTasks, "exceeds the limit of 100 tasks in one gang; lower the replicas")
	never(slices.ContainsFunc(s.Containers, func(c Container) bool { return slices.ContainsFunc(c.Mounts, isPinned) }),
		"cannot have a local volume, which would tie its tasks to one node; use shared storage or a host path")
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
