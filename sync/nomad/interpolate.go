package nomad

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file provides the variables that Nomad sets and interpolates on the node.

var (
	reference     = regexp.MustCompile(`\$\{([\w.-]+)\}`)
	notInVariable = regexp.MustCompile(`\W`)
)

func (t *task) setRuntime(name, value string) {
	t.k.Env[notInVariable.ReplaceAllString(name, "_")], t.runtime[name] = value, value
}

func (t *task) addRuntimeVariables() {
	job, centers := t.job.Label(), append(t.job.Sealables("datacenters"), "dc1")
	t.k.Env, t.runtime = map[string]string{}, map[string]string{
		"attr.unique.hostname": manifest.FieldNodeName, "node.unique.name": manifest.FieldNodeName, "attr.kernel.name": "linux",
		"attr.unique.network.ip-address": manifest.FieldNodeIP, "node.datacenter": centers[0],
		"attr.cpu.arch": t.architecture(), "node.region": cmp.Or(t.job.Get("region").Sealable(), "global"),
		"JOB": job, "TASKGROUP": t.node.Label(), "TASK": t.at.Label(),
	}
	for name, value := range map[string]string{
		"ALLOC_DIR": allocDir, "TASK_DIR": localDir, "SECRETS_DIR": secretsDir, "JOB_ID": job, "JOB_NAME": cmp.Or(t.job.Get("name").Sealable(), job),
		"GROUP_NAME": t.node.Label(), "TASK_NAME": t.at.Label(), "ALLOC_ID": manifest.FieldTaskID,
		"SHORT_ALLOC_ID": manifest.FieldTaskID, "ALLOC_INDEX": manifest.FieldOrdinal, "DC": centers[0],
		"ALLOC_NAME": job + "." + t.node.Label() + "[" + manifest.FieldOrdinal + "]",
		"REGION":     cmp.Or(t.job.Get("region").Sealable(), "global"), "NAMESPACE": cmp.Or(t.job.Get("namespace").Sealable(), "default"),
		"MEMORY_LIMIT": strconv.FormatInt(int64(t.k.Resources.ReserveMemory>>20), 10),
	} {
		t.setRuntime("NOMAD_"+name, value)
	}
	for _, p := range t.ports {
		outer := manifest.PortField(p.label)
		if p.static != 0 {
			outer = strconv.Itoa(int(p.static))
		}
		inner := outer
		if p.to != 0 {
			inner = strconv.Itoa(int(p.to))
		}
		for kind, value := range map[string]string{
			"PORT": inner, "IP": manifest.FieldTaskIP, "ADDR": manifest.FieldTaskIP + ":" + inner, "ALLOC_PORT": inner,
			"HOST_PORT": outer, "HOST_IP": manifest.FieldNodeIP, "HOST_ADDR": manifest.FieldNodeIP + ":" + outer,
		} {
			t.setRuntime("NOMAD_"+kind+"_"+p.label, value)
		}
	}
	t.addUpstreams()
	for _, owner := range []*fields.Node{t.job, t.node, t.at} {
		for _, n := range owner.Entries("meta") {
			value := t.expand(n)
			t.setRuntime("NOMAD_META_"+n.Key, value)
			t.stack.Out.AddMetadata(t.k.Name, manifest.Metadata{Labels: map[string]string{n.Key: value}})
		}
	}
	maps.Copy(t.runtime, t.k.NomadEnv()) // the node adds them to the environment
	for _, n := range t.at.Entries("env") {
		t.k.Env[n.Key] = t.expand(n)
		t.stack.Track(t.k.Name+".env["+n.Key+"]", n)
	}
}

// architecture returns the one that the group's constraints require, or else the field for that of the node.
func (t *task) architecture() string {
	for _, constraint := range t.Placement.Constraints {
		if arch, ok := strings.CutPrefix(constraint, "node.platform.arch=="); ok && slices.Contains(architectures, arch) {
			return arch
		}
	}
	return manifest.FieldNodeArch
}

func (t *task) lookUp(written string) (name, value string, ok bool) {
	name = strings.TrimPrefix(written[2:len(written)-1], "env.")
	if value, ok = t.k.Env[name]; !ok {
		value, ok = t.runtime[name]
	}
	return name, value, ok
}

// expand fills in the references of a text. Like Nomad, it leaves an unknown variable for a shell.
func (t *task) expand(n *fields.Node) string {
	return reference.ReplaceAllStringFunc(n.Sealable(), func(written string) string {
		name, value, ok := t.lookUp(written)
		switch root, _, isNested := strings.Cut(name, "."); {
		case !t.stack.Charge(diag.Weight{Bytes: len(value)}, n.Pos()):
		case ok:
			return value
		case isNested && (root == "attr" || root == "node" || root == "meta"):
			n.Refuse("uses %s, which nodes do not provide here; write its value, or use a variable", written)
		case !isNested && t.hasEnvTemplate && !strings.Contains(name, "-"):
			return manifest.EnvField(name)
		}
		return written
	})
}

// constant is like expand for a field that must be the same for all tasks.
func (t *task) constant(n *fields.Node) string {
	text := n.Plain(t.expand(n))
	if strings.Contains(text, manifest.FieldNodeArch) {
		n.Refuse("must be the same on all nodes; add a constraint that ${attr.cpu.arch} equals one value, or write a group for each")
	} else if manifest.HasFields(text) {
		n.Refuse("must be the same for all tasks; only env, args and templates can differ")
	}
	return text
}

var nodeVariable = regexp.MustCompile(`\benv\s+["` + "`" + `]([\w.-]+)["` + "`]")

// addTemplateVariables gives a template the names that it reads with env but that the environment lacks.
func (t *task) addTemplateVariables(text string, from *fields.Node) {
	for _, m := range nodeVariable.FindAllStringSubmatch(text, -1) {
		value, ok := t.runtime[m[1]]
		label, isLabel := strings.CutPrefix(nodeKey(m[1]), "node.labels.")
		switch {
		case t.k.Env[m[1]] != "":
		case ok:
			t.k.Env[m[1]] = value
		case isLabel:
			t.k.Env[m[1]] = manifest.LabelField(label)
		case strings.HasPrefix(m[1], "attr."), strings.HasPrefix(m[1], "node."):
			from.Notice("reads %s, which nodes do not provide here, so it is empty; label them, and read meta.LABEL", m[1])
		}
	}
}
