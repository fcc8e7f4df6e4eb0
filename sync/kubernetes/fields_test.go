package kubernetes_test

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
)

// TestEveryFieldOfTheAPIIsKnown sets each field that k8s.io/api declares for an accepted kind. A field that is not
// read gets a message, so the only failure is to call it misspelled.
func TestEveryFieldOfTheAPIIsKnown(t *testing.T) {
	const (
		renderer = "../../cmd/gitops-render"
		pod      = `{"containers": [{"name": "c", "image": "x"}], "volumes": [{"name": "v"}]}`
		template = `"selector": {"matchLabels": {"a": "x"}}, "template": {"metadata": {"labels": {"a": "x"}}, "spec": ` + pod + `}`
		other    = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: x}, spec: {` + template + `}}`
		claim    = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c}, spec: {volumeName: o}}`
	)
	types := rendertest.ReadTypes(t, "json", map[string]string{
		"k8s.io/api":          rendertest.ModuleDir(t, renderer, "k8s.io/api"),
		"k8s.io/apimachinery": rendertest.ModuleDir(t, renderer, "k8s.io/apimachinery"),
	})
	unknown, count := map[string]bool{}, 0
	for _, kind := range []struct{ version, name, spec string }{
		{"v1", "Pod", pod}, {"v1", "ConfigMap", ""}, {"v1", "Secret", ""}, {"v1", "PersistentVolumeClaim", "{}"},
		{"v1", "PersistentVolume", `{"hostPath": {"path": "/srv"}}`},
		{"v1", "Service", `{"selector": {"a": "x"}, "ports": [{"port": 80}]}`},
		{"apps/v1", "Deployment", "{" + template + "}"}, {"apps/v1", "StatefulSet", "{" + template + "}"},
		{"apps/v1", "DaemonSet", "{" + template + "}"}, {"apps/v1", "ReplicaSet", "{" + template + "}"},
		{"batch/v1", "Job", "{" + template + "}"},
		{"batch/v1", "CronJob", `{"schedule": "@daily", "jobTemplate": {"spec": {` + template + `}}}`},
		{"networking.k8s.io/v1", "Ingress", "{}"}, {"networking.k8s.io/v1", "NetworkPolicy", `{"podSelector": {}}`},
		{"autoscaling/v2", "HorizontalPodAutoscaler", `{"maxReplicas": 2, "scaleTargetRef": {"kind": "Deployment", "name": "x"}}`},
		{"policy/v1", "PodDisruptionBudget", `{"selector": {"matchLabels": {"a": "x"}}}`},
	} {
		base := `{"apiVersion": "` + kind.version + `", "kind": "` + kind.name + `", "metadata": {"name": "o"}`
		if kind.spec != "" {
			base += `, "spec": ` + kind.spec
		}
		dir := strings.Replace(kind.version, ".k8s.io", "", 1)
		if dir == "v1" {
			dir = "core/v1"
		}
		for _, field := range types.Fields("k8s.io/api/" + dir + "." + kind.name) {
			isRepeated := strings.Contains(field.String(), "template.spec.") // as in a Pod
			if first := field.Path[0]; isRepeated || first == "apiVersion" || first == "kind" || first == "status" {
				continue
			}
			var object any
			if err := json.Unmarshal([]byte(base+"}"), &object); err != nil {
				t.Fatal(err)
			}
			text, _ := json.Marshal(field.Set(object))
			_, problems := renderAfter(t, nil, string(text), other, claim)
			for line := range strings.Lines(problems) {
				if before, _, isUnknown := strings.Cut(line, "check its spelling"); isUnknown {
					unknown[before] = true
				}
			}
			count++
		}
	}
	for _, line := range slices.Sorted(maps.Keys(unknown)) {
		t.Error(line)
	}
	if count < 1000 {
		t.Errorf("tried only %d fields", count)
	}
}
