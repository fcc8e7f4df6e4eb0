package taskrun

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"text/template"

	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// HostnameOf returns the host name that the task's own node gives it.
func HostnameOf(view *state.View, t endpoints.Task) string {
	node, _ := view.Nodes.Get(t.Node)
	j := Job{
		Host: &Host{cfg: Config{Node: t.Node}},
		Node: node.Value,
		Task: converge.Assignment{Task: *t.Task, Spec: *t.Manifest},
	}
	return j.Hostname()
}

// templateFields returns the fields that the task's templates can use.
func (j *Job) templateFields() manifest.TemplateFields {
	var f manifest.TemplateFields
	t := &j.Task
	f.SetService(t.Stack, t.Service, t.Spec.Labels)
	f.Node.ID, f.Node.Hostname = j.cfg.Node, cmp.Or(j.Node.Hostname, j.Node.Name)
	f.Node.Platform.OS, f.Node.Platform.Architecture, _ = strings.Cut(j.Node.Platform, "/")
	f.Task.Slot = strconv.Itoa(t.Slot)
	f.Task.ID = fmt.Sprintf("%s.%d.%d", f.Service.Name, t.Slot, t.Gen)
	f.Task.Name = f.Task.ID
	f.Pod.Ordinal, f.Pod.Generation = strconv.Itoa(t.Slot-1), strconv.Itoa(t.Gen)
	return f
}

// taskFields substitutes the facts about the task. One on the host's network has the node's address.
func (j *Job) taskFields() *strings.Replacer {
	fields, nodeIP := j.templateFields(), cmp.Or(j.Node.Addr, j.cfg.Address, j.gateway())
	taskIP := nodeIP
	if addr := reach.FirstAddr(&j.Task); addr.IsValid() {
		taskIP = addr.String()
	}
	const core = 1e9
	var pairs []string
	for name, port := range j.Task.Ports {
		pairs = append(pairs, manifest.PortField(name), strconv.Itoa(int(port)))
	}
	for i := range j.Task.Spec.Containers {
		for _, value := range j.Task.Spec.Containers[i].Env { // only variables hold labels
			for _, m := range manifest.LabelFieldPattern.FindAllStringSubmatch(value, -1) {
				pairs = append(pairs, m[0], j.Node.Labels[m[1]])
			}
		}
	}
	arch, _, _ := strings.Cut(fields.Node.Platform.Architecture, "/")
	return strings.NewReplacer(append(pairs, manifest.FieldNodeArch, arch,
		manifest.FieldTaskIP, taskIP, manifest.FieldHostname, j.Hostname(), manifest.FieldTaskID, fields.Task.ID,
		manifest.FieldOrdinal, fields.Pod.Ordinal, manifest.FieldNodeIP, nodeIP, manifest.FieldNodeName, j.Node.Name,
		manifest.FieldNodeCPU, fmt.Sprint((int64(j.Node.CPU)+core-1)/core),
		manifest.FieldNodeMemory, fmt.Sprint(int64(j.Node.Memory)))...)
}

// expandTemplates fills in the templates of a text. An invalid one stays as written; rendering has reported it.
func (j *Job) expandTemplates(text string) string {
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
func (j *Job) environment(env map[string]string) map[string]string {
	out := maps.Clone(env)
	for name, value := range env {
		out[name] = j.expandTemplates(value)
	}
	return out
}
