//go:build acceptance

package kubernetes_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const hookedChart = `-- chart/Chart.yaml --
{apiVersion: v2, name: notes, version: 1.0.0}
-- chart/templates/all.yaml --
{{- define "job" }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: {{ index . 0 }}, annotations: {helm.sh/hook: {{ index . 1 | quote }}}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: job}]}}}
{{- end }}
{{- if and .Release.IsUpgrade (not (lookup "v1" "Secret" .Release.Namespace "login")) }}{{ fail "no password" }}{{ end }}
{{- $_ := lookup "v1" "Secret" .Release.Namespace "login" }}
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
    - name: c
      image: {{ .Values.image }}
      env: [{name: MODE, value: "{{ .Release.IsInstall }} {{ .Release.IsUpgrade }}"}]
      envFrom: [{secretRef: {name: login}}, {secretRef: {name: once}}]
---
{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: {{ .Values.password }}}}
{{ include "job" (list "seed" "post-install") }}
{{ include "job" (list "migrate" "post-install,pre-upgrade") }}
{{ include "job" (list "backup" "pre-upgrade") }}
{{- if .Release.IsInstall }}
{{ include "job" (list "wrapped" "pre-install,pre-upgrade") }}
---
{apiVersion: v1, kind: Secret, metadata: {name: once, annotations: {helm.sh/hook: pre-install}}, stringData: {key: {{ randAlphaNum 16 | quote }}}}
{{- end }}
`

func TestInstallAndUpgrade(t *testing.T) {
	const (
		install = "true false: migrate seed wrapped; pre wrapped, post seed"
		upgrade = "false true: backup migrate; pre migrate, post "
	)
	var memory []byte
	var key string
	deployed := manifest.DeployedStack{Name: "s"}
	for _, step := range []struct{ name, release, image, password, outcome, want string }{
		{"a first commit that fails", "a", "broken", "one", "applied", install},
		{"its fix", "a", "web:1", "one", "stable", install},
		{"the same commit again", "a", "web:1", "one", "stable", install},
		{"a client", "a", "web:1", "one", "client", install},
		{"a client with a change", "a", "web:2", "one", "client", upgrade},
		{"a new secret that waits for approval", "a", "web:1", "two", "held", upgrade},
		{"its revert", "a", "web:1", "one", "stable", install},
		{"a rename that waits", "b", "web:2", "one", "held", upgrade},
		{"a new image", "a", "web:2", "one", "stable", upgrade},
		{"its revert", "a", "web:1", "one", "stable", upgrade},
	} {
		o := options(t, txtar.Parse(fmt.Appendf(nil, "-- gitops.yaml --\nstacks: [{name: s, path: chart, format: helm, release: %s, "+
			"values: {image: %q, password: %s}}]\n%s", step.release, step.image, step.password, hookedChart)))
		o.Values.Deployed = func() []manifest.DeployedStack { return []manifest.DeployedStack{deployed} }
		if step.outcome != "client" {
			o.Values.Remembered = func(string) ([]byte, error) { return memory, nil }
		}
		b := load(t, o)
		if len(b.Stacks) != 1 {
			t.Fatal(step.name, problemsOf(b))
		}
		st := &b.Stacks[0]
		var all, run []string
		for _, s := range st.Services {
			if all = append(all, s.Name); s.Job() && s.Replicas > 0 {
				run = append(run, s.Name)
			}
		}
		got := fmt.Sprintf("%s: %s; pre %s, post %s",
			st.Service("web").Main().Env["MODE"], strings.Join(run, " "), st.Hooks.PreDeploy, st.Hooks.PostDeploy)
		if got != step.want || !slices.Contains(all, "wrapped") {
			t.Errorf("%s: got %q of %v, want %q", step.name, got, all, step.want)
		}
		if step.outcome == "client" {
			continue
		}
		memory = st.SecretValues[manifest.RememberedName("s")]
		m, _ := manifest.ParseMemory(memory)
		now := string(m.Releases["s/a"].Secrets["s/once"].Data["key"])
		if now == "" || key != "" && now != key {
			t.Errorf("%s: the Secret of the install changed from %q to %q", step.name, key, now)
		}
		if key = now; step.outcome != "held" {
			deployed.Installs = map[string]string{st.Charts[0].Release: st.Charts[0].Install}
		}
		if step.outcome == "stable" {
			deployed.StableServices, deployed.StableReleases = all, []string{st.Charts[0].Release}
		}
	}
}

// A renamed stack has the data that its install hook has set up, unless another stack only shares the volume.
func TestRenamedStackIsUpgraded(t *testing.T) {
	files := func(names ...string) string {
		text := "-- gitops.yaml --\nstacks:\n"
		for _, name := range names {
			text += "  - {name: " + name + ", path: chart, format: helm, namespace: prod, release: " + name + "}\n"
		}
		return text + vaultChart + "---\n{apiVersion: batch/v1, kind: Job, metadata: {name: seed, annotations: {helm.sh/hook: post-install}},\n" +
			" spec: {template: {spec: {containers: [{name: c, image: job}]}}}}\n"
	}
	for want, names := range [][]string{{"new"}, {"new", "old"}} {
		k := newKeeper(t)
		k.load(files("old"))
		if k.load(files(names...)); len(k.bundle.Stacks) == 0 || k.bundle.Stacks[0].Service("seed").Replicas != want {
			t.Errorf("with the stacks %v, the install hook does not have %d replicas: %s", names, want, problemsOf(k.bundle))
		}
	}
}
