//go:build acceptance

package kubernetes_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const overriddenFiles = `-- gitops.yaml --
clusters: {eu: {vars: {TAG: "7"}}, us: {}}
stacks: [{name: s, path: s, %s, clusters: {eu: {files: [eu.yaml]}, us: {files: [us.yaml]}}}]
-- s/app.yaml --
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 6
  template:
    spec:
      priorityClassName: high
      volumes: [{name: v, configMap: {name: files, defaultMode: 0440}}]
      containers:
        - {name: app, image: "app:1", env: [{name: A, value: "on"}, {name: B, value: "010"}]}
        - {name: side, image: "side:1", volumeMounts: [{name: v, mountPath: /v}]}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: files}, data: {a: b}}
-- s/us.yaml --
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 2}}
-- s/base/kustomization.yaml --
resources: [../app.yaml]
-- s/flux/release.yaml --
{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: r},
 spec: {chart: {spec: {chart: ./chart, sourceRef: {kind: GitRepository, name: flux-system}}}, values: {image: app, tag: 1}}}
-- chart/Chart.yaml --
{apiVersion: v2, name: c, version: 1.0.0}
-- chart/templates/pod.yaml --
{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: a, image: "{{.Values.image}}:{{.Values.tag}}"}]}}
-- s/eu.yaml --
%s
`

func loadOverridden(t *testing.T, entry, override string) *manifest.Bundle {
	entry = cmp.Or(entry, "format: kubernetes, files: [app.yaml]")
	text := fmt.Sprintf(overriddenFiles, entry, override)
	if strings.Contains(entry, "/") { // the stack's directory is that of its first file
		text = strings.Replace(text, "[eu.yaml]", "[../eu.yaml]", 1)
	}
	o := options(t, txtar.Parse([]byte(text)))
	o.Cluster = "eu"
	return load(t, o)
}

func patchOfWeb(spec string) string {
	return "---\n{apiVersion: apps/v1, kind: Deployment, metadata: {name: web},\n spec: {" + spec + "}}\n"
}

func TestOverrideChangesOnlyItsFields(t *testing.T) {
	want := loadOverridden(t, "", "").Stacks[0].Services[0]
	want.Replicas = 5
	for _, entry := range []string{"", "format: kubernetes", "format: kustomize, files: [base/kustomization.yaml]", "format: flux"} {
		b := loadOverridden(t, entry, patchOfWeb("replicas: 5"))
		if len(b.Stacks) != 1 {
			t.Fatalf("%s: %s", entry, problemsOf(b))
		}
		if _, changes := manifest.Compare(&want, &b.Stacks[0].Services[0]); len(changes) > 0 {
			t.Errorf("%s: the patch also changes %+v", entry, changes)
		}
	}
}

func TestOverrides(t *testing.T) {
	const (
		pod  = "---\n{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: a, image: extra}]}}\n"
		flux = "format: flux, files: [flux/release.yaml]"
	)
	container := func(keys string) string { return patchOfWeb("template: {spec: {containers: [{" + keys + "}]}}") }
	for name, c := range map[string]struct {
		entry, override, want string
		services              int
	}{
		"lists merge by name":        {"", container("name: app, env: [{name: B, value: c}]"), `"A":"on","B":"c"`, 1},
		"the main container stays":   {"", container("name: side, image: other"), `"mainContainers":{"web":"app"}`, 1},
		"variables keep their order": {"", container(`name: app, env: [{name: C, value: "$(A)"}]`), `"C":"on"`, 1},
		"patches apply in order":     {"", patchOfWeb("replicas: 3") + patchOfWeb("replicas: 4"), `"replicas":4`, 1},
		"variable":                   {"format: kubernetes, substitute: true", container(`name: app, image: "app:${TAG}"`), "app:7", 1},
		"added object":               {"", pod, "library/extra", 2},
		"added and found":            {"format: kubernetes", pod, "library/extra", 2},
		"notice of all clusters":     {"format: kubernetes", pod, "but runs in all", 2},
		"deleted object":             {"", "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, $patch: delete}\n" + pod, "extra", 1},
		"line in the base":           {"", patchOfWeb("replicas: 3"), "s/app.yaml:8: notice", 1},
		"line in the patch":          {"", patchOfWeb("replicas: many"), "s/eu.yaml:3: error", 0},
		"invalid patch":              {"", patchOfWeb("$patch: shuffle"), "s/eu.yaml:2: error: kustomize", 0},
		"other duplicate":            {"format: kubernetes, files: [app.yaml, us.yaml]", patchOfWeb("replicas: 3"), "also defined", 0},
		"rendered object":            {flux, pod, "library/extra", 1},
		"Flux object": {
			flux, "{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: r}, spec: {values: {tag: 2}}}", "app:2", 1,
		},
	} {
		b := loadOverridden(t, c.entry, c.override)
		services := 0
		for i := range b.Stacks {
			services += len(b.Stacks[i].Services)
		}
		if got := problemsOf(b) + string(manifest.Canonical(b.Stacks)); !strings.Contains(got, c.want) || services != c.services {
			t.Errorf("%s: want %d services and %s, got\n%s", name, c.services, c.want, got)
		}
	}
}
