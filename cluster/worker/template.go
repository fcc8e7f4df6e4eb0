package worker

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"text/template"

	"github.com/gitopsd/gitopsd/cluster/internal/reach"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// templateFields returns the fields that the task's templates can use.
func (j *job) templateFields() manifest.TemplateFields {
	var f manifest.TemplateFields
	t := &j.task
	f.SetService(t.Stack, t.Service, t.Spec.Labels)
	f.Node.ID, f.Node.Hostname = j.cfg.Node, cmp.Or(j.node.Hostname, j.node.Name)
	f.Node.Platform.OS, f.Node.Platform.Architecture, _ = strings.Cut(j.node.Platform, "/")
	f.Task.Slot = strconv.Itoa(t.Slot)
	f.Task.ID = fmt.Sprintf("%s.%d.%d", f.Service.Name, t.Slot, t.Gen)
	f.Task.Name = f.Task.ID
	f.Pod.Ordinal, f.Pod.Generation = strconv.Itoa(t.Slot-1), strconv.Itoa(t.Gen)
	return f
}

// taskFields substitutes the facts about the task. One on the host's network has the node's address.
func (j *job) taskFields() *strings.Replacer {
	fields, nodeIP := j.templateFields(), cmp.Or(j.node.Addr, j.cfg.Address, j.gateway())
	taskIP := nodeIP
	if addr := reach.FirstAddr(&j.task); addr.IsValid() {
		taskIP = addr.String()
	}
	const core = 1e9
	var pairs []string
	for name, port := range j.task.Ports {
		pairs = append(pairs, manifest.PortField(name), strconv.Itoa(int(port)))
	}
	for i := range j.task.Spec.Containers {
		for _, value := range j.task.Spec.Containers[i].Env { // only variables hold labels
			for _, m := range manifest.LabelFieldPattern.FindAllStringSubmatch(value, -1) {
				pairs = append(pairs, m[0], j.node.Labels[m[1]])
			}
		}
	}
	arch, _, _ := strings.Cut(fields.Node.Platform.Architecture, "/")
	return strings.NewReplacer(append(pairs, manifest.FieldNodeArch, arch,
		manifest.FieldTaskIP, taskIP, manifest.FieldHostname, j.hostname(), manifest.FieldTaskID, fields.Task.ID,
		manifest.FieldOrdinal, fields.Pod.Ordinal, manifest.FieldNodeIP, nodeIP, manifest.FieldNodeName, j.node.Name,
		manifest.FieldNodeCPU, fmt.Sprint((int64(j.node.CPU)+core-1)/core),
		manifest.FieldNodeMemory, fmt.Sprint(int64(j.node.Memory)))...)
}

// expandTemplates fills in the templates of a text. An invalid one stays as written; rendering has reported it.
func (j *job) expandTemplates(text string) string {
	if !manifest.Templated(text) || manifest.CheckTemplate(text) != nil {
		return text
	}
	t, err := template.New("").Option("missingkey=zero").Parse(text)
	if err != nil {
		return text
	}
	var out strings.Builder
	if err := t.Execute(&out, j.templateFields()); err != nil {
		return text
	}
	return out.String()
}

// environment returns a container's variables with their templates filled in.
func (j *job) environment(env map[string]string) map[string]string {
	out := maps.Clone(env)
	for name, value := range env {
		out[name] = j.expandTemplates(value)
	}
	return out
}
