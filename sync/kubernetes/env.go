package kubernetes

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// readEnvironment converts the variables of a container, and its command, which can refer to them.
func (c *converter) readEnvironment(w *workload, k *manifest.Container, n node) {
	env := map[string]string{}
	lookup := func(name string) (string, bool) { value, ok := env[name]; return value, ok }
	// text finishes a value. Its placeholder is named after its use, because generated values differ between renderings.
	text := func(from node, use, value string) string {
		if c.hasGenerated(value) {
			value = c.in.Values.Seal("generated:"+k.Name, use, value, from.pos())
		}
		k.UsesFields = k.UsesFields || manifest.HasFields(value)
		c.report.Charge(diag.Weight{Values: 1, Bytes: len(value)}, from.pos())
		return value
	}
	for _, from := range n.get("envFrom").items() {
		kind, ref := "ConfigMap", from.get("configMapRef")
		if from.get("secretRef").exists() {
			kind, ref = "Secret", from.get("secretRef")
		}
		prefix, d := from.get("prefix").str(), c.findData(kind, ref, ref.get("name"), "")
		for _, name := range slices.Sorted(maps.Keys(d.values)) {
			if !slices.Contains(c.binaryKeys[d.reference], name) {
				env[prefix+name] = text(from, prefix+name, c.variableOf(d, name, from))
			}
		}
	}
	if index, ok := w.annotations[indexAnnotation]; ok {
		env["JOB_COMPLETION_INDEX"] = text(n, "", index)
	}
	for _, variable := range n.get("env").items() {
		name, value, isSet := variable.get("name").str(), expand(variable.get("value").str(), lookup), true
		if from := variable.get("valueFrom"); from.exists() {
			value, isSet = c.valueFrom(w, k, from)
		}
		if isSet && !c.report.Stopped() {
			env[name] = text(variable, name, value)
		}
	}
	words := func(key string) *[]string {
		var out []string
		for i, word := range n.get(key).strings() {
			if !c.report.Stopped() {
				out = append(out, text(n.get(key), key+strconv.Itoa(i), expand(word, lookup)))
			}
		}
		if out == nil {
			return nil
		}
		return &out
	}
	k.Entrypoint, k.Command = words("command"), words("args")
	if len(env) > 0 {
		k.Env = env
	}
}

var variableReference = regexp.MustCompile(`\$\$|\$\([^)]*\)`)

// maxExpanded bounds a value whose references double its size at each step.
const maxExpanded = 1 << 20

// expand substitutes $(NAME) as Kubernetes does: an unknown name stays, and $$ is one $.
func expand(text string, lookup func(string) (string, bool)) string {
	size := 0
	return variableReference.ReplaceAllStringFunc(text, func(match string) string {
		if match == "$$" {
			return "$"
		}
		if value, ok := lookup(match[2 : len(match)-1]); ok && size < maxExpanded {
			size += len(value)
			return value
		}
		return match
	})
}

func (c *converter) valueFrom(w *workload, k *manifest.Container, from node) (value string, isSet bool) {
	for kind, key := range map[string]string{"ConfigMap": "configMapKeyRef", "Secret": "secretKeyRef"} {
		if ref := from.get(key); ref.exists() {
			name := ref.get("key").str()
			d := c.findData(kind, ref, ref.get("name"), name)
			_, isSet = d.values[name]
			return c.variableOf(d, name, ref), isSet
		}
	}
	if ref := from.get("resourceFieldRef"); ref.exists() {
		return resourceField(k.Resources, ref), true
	}
	return w.podField(from.get("fieldRef")), true
}

var metadataField = regexp.MustCompile(`^metadata\.(labels|annotations)\['(.+)'\]$`)

// podField returns the value of a downward API field.
func (w *workload) podField(ref node) string {
	ref.get("apiVersion").str()
	path, name := ref.get("fieldPath").str(), manifest.FieldHostname
	if w.NetworkMode == "host" {
		name = w.Name + "-" + manifest.FieldOrdinal
	}
	if m := metadataField.FindStringSubmatch(path); m != nil {
		switch {
		case m[1] == "annotations":
			return w.annotations[m[2]]
		case m[2] == podIndexLabel:
			return manifest.FieldOrdinal
		case m[2] == podNameLabel:
			return name
		}
		return w.labels[m[2]]
	}
	value, isKnown := map[string]string{
		"metadata.name": name, "metadata.namespace": w.obj.namespace, "metadata.uid": manifest.FieldTaskID,
		"spec.nodeName": manifest.FieldNodeName, "spec.serviceAccountName": w.account,
		"status.podIP": manifest.FieldTaskIP, "status.podIPs": manifest.FieldTaskIP,
		"status.hostIP": manifest.FieldNodeIP, "status.hostIPs": manifest.FieldNodeIP,
		"metadata.labels": formatMetadata(w.labels), "metadata.annotations": formatMetadata(w.annotations),
	}[path]
	if !isKnown {
		ref.get("fieldPath").refuse("is %q, which is not a field of the downward API", path)
	}
	return value
}

// The labels that Kubernetes gives the pods of a StatefulSet.
const (
	podIndexLabel = "apps.kubernetes.io/pod-index"
	podNameLabel  = "statefulset.kubernetes.io/pod-name"
)

func formatMetadata(values map[string]string) string {
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		lines = append(lines, name+"="+strconv.Quote(values[name]))
	}
	return strings.Join(lines, "\n")
}

// resourceField returns a limit or request of the container. A missing limit is the node's capacity.
func resourceField(r manifest.Resources, ref node) string {
	ref.get("containerName").str()
	resource := ref.get("resource").oneOf("limits.cpu", "limits.memory", "requests.cpu", "requests.memory")
	amount := map[string]int64{
		"limits.cpu": int64(r.CPU), "limits.memory": int64(r.Memory),
		"requests.cpu": int64(r.ReserveCPU), "requests.memory": int64(r.ReserveMemory),
	}[resource]
	unit, capacity := int64(1), manifest.FieldNodeMemory
	if strings.HasSuffix(resource, "cpu") {
		unit, capacity = 1e9, manifest.FieldNodeCPU
	}
	divisor := cmp.Or(ref.get("divisor").quantity(unit), unit)
	if amount > 0 || strings.HasPrefix(resource, "requests") {
		return strconv.FormatInt((amount+divisor-1)/divisor, 10)
	}
	if divisor != unit {
		ref.get("divisor").refuse("needs the container to have %s; set that limit", resource)
	}
	return capacity
}
