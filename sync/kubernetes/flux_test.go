//go:build acceptance

package kubernetes_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// showChart is a chart whose pod has the given variables, as NAME: TEMPLATE lines.
func showChart(variables ...string) string {
	text := `-- chart/Chart.yaml --
{apiVersion: v2, name: show, version: 1.0.0}
-- chart/values.yaml --
{signup: true, users: [{name: admin, token: default}], settings: {}}
-- chart/templates/pod.yaml --
apiVersion: v1
kind: Pod
metadata: {name: show}
spec:
  containers:
    - name: show
      image: show
      env:
`
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, ": ")
		text += "        - name: " + name + "\n          value: " + value + "\n"
	}
	return text
}

const showRelease = `apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: show}
spec:
  chart: {spec: {chart: ./chart, sourceRef: {kind: GitRepository, name: flux-system}}}
`

func kustomization(name, rest string) string {
	return fmt.Sprintf("---\napiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nmetadata: {name: %s}\n"+
		"spec:\n  path: ./%[1]s\n  sourceRef: {kind: GitRepository, name: flux-system}\n  %s\n", name, rest)
}

func envPod(name, labels, env string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Pod, metadata: {name: %s, labels: {%s}},\n"+
		" spec: {containers: [{name: a, image: a, env: [%s]}]}}\n", name, labels, env)
}

const fluxEntry = "-- gitops.yaml --\nstacks: [{name: shop, path: cluster, format: flux}]\n"

// withSealed returns the options for an archive in which the stack shop has the given sealed variables.
func withSealed(t *testing.T, archive string, sealed map[string]string) render.Options {
	o := options(t, txtar.Parse([]byte(archive)))
	for name, value := range sealed {
		o.Values.Sets[0].Variables = append(o.Values.Sets[0].Variables, manifest.Variable{Name: name, Value: value})
	}
	return o
}

// environment returns what the containers of the only stack get, with their sealed values.
func environment(t *testing.T, b *manifest.Bundle) map[string]string {
	t.Helper()
	if len(b.Stacks) != 1 {
		t.Fatal(problemsOf(b))
	}
	if text := string(manifest.Canonical(b)); strings.Contains(strings.ToLower(text), "hunter2") {
		t.Errorf("a secret is in clear text: %s", text)
	}
	out := map[string]string{}
	for _, s := range b.Stacks[0].Services {
		var values manifest.SealedValues
		_ = json.Unmarshal(b.Stacks[0].SecretValues[".values/shop/"+s.Name], &values) // it may have none
		for name, text := range s.Main().Env {
			out[name] = values.Reveal(text)
		}
	}
	return out
}

func expectEnvironment(t *testing.T, b *manifest.Bundle, want map[string]string) {
	t.Helper()
	if got := environment(t, b); !maps.Equal(got, want) {
		t.Errorf("the variables are\n%q, want\n%q\n%s", got, want, problemsOf(b))
	}
}

func expectRefusal(t *testing.T, b *manifest.Bundle, want string) {
	t.Helper()
	if text := problemsOf(b); len(b.Stacks) > 0 || !strings.Contains(text, want) || strings.Contains(text, "hunter2") {
		t.Errorf("want a refusal with %q, got %d stacks and\n%s", want, len(b.Stacks), text)
	}
}

func TestValuesFromTargetPath(t *testing.T) {
	archive := func(brokers, literal string) string {
		return fluxEntry + showChart(`PASSWORD: {{ .Values.auth.password | quote }}`, `BROKERS: {{ .Values.brokers | quote }}`,
			`SIGNUP: {{ if .Values.signup }}open{{ else }}closed{{ end }}`, `TOKEN: {{ (index .Values.users 0).token | quote }}`,
			`SETTINGS: {{ .Values.settings | toJson | quote }}`) + `-- cluster/all.yaml --
{apiVersion: v1, kind: Secret, metadata: {name: private},
 stringData: {password: hunter2-a, token: hunter2-b, signup: "false", brokers: '` + brokers + `'}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: site}, data: {level: debug}}
---
` + showRelease + `  values: {auth: {password: placeholder}}
  valuesFrom:
    - {kind: Secret, name: private, valuesKey: password, targetPath: auth.password}
    - {kind: Secret, name: private, valuesKey: token, targetPath: "users[0].token"}
    - {kind: Secret, name: private, valuesKey: brokers, targetPath: brokers, literal: ` + literal + `}
    - {kind: Secret, name: private, valuesKey: signup, targetPath: signup}
    - {kind: ConfigMap, name: site, valuesKey: level, targetPath: 'settings.app\.ini.level'}
    - {kind: ConfigMap, name: absent, optional: true}
`
	}
	want := map[string]string{
		"PASSWORD": "hunter2-a", "TOKEN": "hunter2-b", "SIGNUP": "closed", "BROKERS": "hunter2:1,hunter2:2",
		"SETTINGS": `{"app.ini":{"level":"debug"}}`,
	}
	expectEnvironment(t, load(t, withSealed(t, archive(`hunter2:1\,hunter2:2`, "false"), nil)), want)
	expectEnvironment(t, load(t, withSealed(t, archive(`hunter2:1,hunter2:2`, "true"), nil)), want)
	expectRefusal(t, load(t, withSealed(t, archive(`hunter2:1,hunter2:2`, "false"), nil)), "key brokers of private")
}

func TestPostBuild(t *testing.T) {
	const script = `{name: %s, value: "keep ${KEEP_DAYS:-1}"}`
	b := load(t, withSealed(t, fluxEntry+showChart(`SIGNUP: {{ if .Values.signup }}open{{ else }}closed{{ end }}`,
		`COUNT: {{ .Values.count | toJson | quote }}`)+"-- cluster/all.yaml --\n"+
		kustomization("with", `postBuild: {substituteFrom: [{kind: ConfigMap, name: settings}], substitute: {SIGNUP: "false"}}`)+
		kustomization("config", "")+envPod("top", "", fmt.Sprintf(script, "TOP"))+`-- config/all.yaml --
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {DOMAIN: Example.org, LINE: "abc\n", COUNT: "2"}}
-- with/all.yaml --
`+showRelease+"  values:\n    signup: ${SIGNUP}\n    count: ${COUNT}\n"+kustomization("nested", "")+
		envPod("labelled", "kustomize.toolkit.fluxcd.io/substitute: disabled", fmt.Sprintf(script, "LABELLED"))+
		envPod("with", "", `{name: FUNCTIONS, value: "${DOMAIN/./-} ${DOMAIN:0:3} ${DOMAIN,,}"}, {name: UNSET, value: "a${UNSET}b"},
  {name: LINE, value: "[${LINE}]"}, {name: ESCAPED, value: "$${DOMAIN} ${SIZE:=10}"},
  {name: SEALED, value: "${SECRET/./-}/${SECRET^^}/${SECRET:=x}"}, {name: QUOTED, value: "${QUOTED}"}`)+
		"-- nested/all.yaml --\n"+envPod("nested", "", fmt.Sprintf(script, "NESTED")),
		map[string]string{"SECRET": "hunter2.org\n", "QUOTED": `"hunter2"`}))
	expectEnvironment(t, b, map[string]string{
		"TOP": "keep ${KEEP_DAYS:-1}", "LABELLED": "keep ${KEEP_DAYS:-1}", "NESTED": "keep ${KEEP_DAYS:-1}",
		"FUNCTIONS": "Example-org Exa example.org", "UNSET": "ab", "LINE": "[abc]", "ESCAPED": "${DOMAIN} 10",
		"SIGNUP": "closed", "COUNT": "2", "SEALED": "hunter2-org/HUNTER2.ORG/hunter2.org", "QUOTED": "hunter2",
	})
	if len(b.Problems) != 1 || !strings.Contains(problemsOf(b), "uses ${UNSET}, which is not set and so is empty") {
		t.Error(problemsOf(b))
	}
}

func TestSubstitutionNeverGuesses(t *testing.T) {
	pod := envPod("a", "", `{name: A, value: "${TOKEN}"}`)
	direct := func(setting string) *manifest.Bundle {
		entry := strings.Replace(fluxEntry, "flux}", "flux"+setting+"}", 1)
		return load(t, withSealed(t, entry+"-- cluster/a.yaml --\n"+pod, nil))
	}
	expectRefusal(t, direct(""), "set substitute: true")
	expectEnvironment(t, direct(", substitute: true"), map[string]string{"A": "hunter2-token"})
	expectEnvironment(t, direct(", substitute: false"), map[string]string{"A": "${TOKEN}"})
	expectRefusal(t, load(t, withSealed(t, fluxEntry+"-- cluster/a.yaml --\n"+
		kustomization("app", "postBuild: {substituteFrom: [{kind: Secret, name: elsewhere}]}")+
		"-- app/a.yaml --\n"+envPod("a", "", `{name: A, value: "${PASSWORD}"}`), nil)), "var set --stack shop PASSWORD")
}

func TestStandInDecidesNothing(t *testing.T) {
	const awkward = `hunter2 "a": <b> \ #c`
	for _, c := range []struct{ value, template, want string }{
		{"prod", `{{ if eq .Values.x "prod" }}live{{ else }}test{{ end }}`, ""},
		{"false", `{{ if .Values.x }}open{{ else }}closed{{ end }}`, ""},
		{"0", `{{ if .Values.x }}open{{ else }}closed{{ end }}`, ""},
		{"3", `"{{ add (int .Values.x) 1 }}"`, ""},
		{"hunter2", `"{{ len .Values.x }}"`, ""},
		{"hunter2", `{{ .Values.x | trunc 3 }}`, ""},
		{"hunter2", `"{{ if lt (len .Values.x) 8 }}{{ fail .Values.x }}{{ end }}"`, ""},
		{"hunter2,b", `{{ splitList "," .Values.x | len | quote }}`, ""},
		{"hunter2", `{{ if .Values.x }}set{{ end }}`, "set"},
		{"false", `{{ .Values.x | quote }}`, "false"},
		{awkward, `{{ .Values.x }}`, awkward},
		{awkward, `{{ .Values.x | quote }}`, awkward},
		{awkward, `{{ .Values.x | toYaml }}`, awkward},
		{"hunter2 a", `{{ .Values.x | replace " " "_" | quote }}`, "hunter2_a"},
		{`hunter2"`, `{{ printf "password = %s" (quote .Values.x) | quote }}`, `password = "hunter2\""`},
	} {
		t.Run(c.template, func(t *testing.T) {
			b := load(t, withSealed(t, "-- gitops.yaml --\n"+
				`stacks: [{name: shop, path: chart, format: helm, values: {x: "${X}", other: "${TOKEN}"}}]`+"\n"+
				showChart("A: "+c.template), map[string]string{"X": c.value}))
			if c.want == "" {
				expectRefusal(t, b, ": X is sealed, but in release shop")
			} else {
				expectEnvironment(t, b, map[string]string{"A": c.want})
			}
		})
	}
}

func TestPlainBooleanInValues(t *testing.T) {
	expectEnvironment(t, load(t, withSealed(t, "-- gitops.yaml --\n"+
		`stacks: [{name: shop, path: chart, format: helm, vars: {A: false, B: "007"}, values: {signup: "${A}", pin: "${B}"}}]`+"\n"+
		showChart(`A: {{ if .Values.signup }}open{{ else }}closed{{ end }}`, `B: {{ .Values.pin | quote }}`), nil)),
		map[string]string{"A": "closed", "B": "007"})
}

// plainRepository serves a repository that has no kustomization at its top.
type plainRepository struct{}

func (plainRepository) Fetch(context.Context, render.Remote) (render.Download, error) {
	return render.Download{Digest: "0123456789", Files: map[string][]byte{
		"app/a.yaml":                 []byte(envPod("a", "", "{name: A, value: remote}")),
		"app/b/kustomization.yaml":   []byte("resources: [b.yaml]"),
		"app/b/b.yaml":               []byte(envPod("b", "", "{name: B, value: remote}")),
		"app/b/unlisted/pod.yaml":    []byte(envPod("c", "", "{name: C, value: remote}")),
		"application/elsewhere.yaml": []byte(envPod("d", "", "{name: D, value: remote}")),
	}}, nil
}

func TestGitRepository(t *testing.T) {
	for _, c := range []struct{ spec, notice string }{
		{`url: "ssh://git@git.example.org:2222/Org/infra.git", ref: {branch: main}`, "own"},
		{`url: "https://git.example.org/org/infra"`, "own"},
		{`url: "https://git.example.org/org/infra", ref: {tag: v1}`, ""},
		{`url: "https://git.example.org/org/infra", ref: {branch: other}`, "stays at commit 01234567"},
		{`url: "https://git.example.org/org/infra2"`, "stays at commit 01234567"},
	} {
		o := withSealed(t, fluxEntry+"-- cluster/all.yaml --\n"+
			"{apiVersion: source.toolkit.fluxcd.io/v1, kind: GitRepository, metadata: {name: home}, spec: {"+c.spec+"}}\n"+
			strings.Replace(kustomization("app", ""), "flux-system", "home", 1)+
			"-- app/a.yaml --\n"+envPod("a", "", "{name: A, value: own}"), nil)
		o.Fetcher, o.URLs, o.Branch = plainRepository{}, []string{"git@git.example.org:org/infra.git"}, "main"
		b, want := load(t, o), map[string]string{"A": "remote", "B": "remote"}
		if c.notice == "own" {
			want, c.notice = map[string]string{"A": "own"}, ""
		}
		expectEnvironment(t, b, want)
		if text := problemsOf(b); !strings.Contains(text, c.notice) || c.notice == "" && text != "" {
			t.Errorf("%s: %s", c.spec, text)
		}
	}
}

func TestKustomizeHelmCharts(t *testing.T) {
	for mode, want := range map[string]string{"override": "inline file more", "merge": "file file more", "replace": "inline  more"} {
		expectEnvironment(t, load(t, withSealed(t, `-- gitops.yaml --
stacks: [{name: shop, path: app, format: kustomize}]
-- app/kustomization.yaml --
namespace: web
helmGlobals: {chartHome: ..}
helmCharts:
  - {name: chart, releaseName: r, valuesFile: file.yaml, valuesInline: {a: inline}, valuesMerge: `+mode+`, additionalValuesFiles: [more.yaml]}
patches: [{target: {kind: Pod}, patch: '- {op: add, path: /spec/containers/0/env/-, value: {name: PATCH, value: applied}}'}]
-- app/file.yaml --
{a: file, b: file, c: file}
-- app/more.yaml --
c: more
`+showChart(`A: "{{ .Values.a }} {{ .Values.b }} {{ .Values.c }}"`, `RELEASE: {{ .Release.Name }}.{{ .Release.Namespace }}`), nil)),
			map[string]string{"A": want, "RELEASE": "r.web", "PATCH": "applied"})
	}
}

func TestDirectoryOfAKustomization(t *testing.T) {
	b := load(t, withSealed(t, "-- gitops.yaml --\nstacks: [{name: shop, path: apps/web, format: flux}]\n-- apps/ks.yaml --\n"+
		strings.Replace(kustomization("web", "targetNamespace: media"), "./web", "./apps/web", 1)+
		"-- apps/web/a.yaml --\n"+envPod("a", "", `{name: URL, value: "http://index.media.svc.cluster.local/"}`), nil))
	for _, want := range []string{"apps/ks.yaml:6: warn: this Kustomization deploys apps/web", "a uses index.media.svc, but no stack"} {
		if !strings.Contains(problemsOf(b), want) {
			t.Errorf("want %q in\n%s", want, problemsOf(b))
		}
	}
}

func TestCertificateOfAChart(t *testing.T) {
	for host, mode := range map[string]string{"shop.test": manifest.TLSCustom, "other.test": manifest.TLSAuto} {
		b := load(t, chart(t, web+ingress("a", "", "tls: [{secretName: tls}]", "shop.test")+`---
{{- $cert := genSelfSignedCert "x" nil (list "`+host+`") 365 }}
{apiVersion: v1, kind: Secret, metadata: {name: tls}, data: {tls.crt: {{ $cert.Cert | b64enc }}, tls.key: {{ $cert.Key | b64enc }}}}
`))
		if len(b.Stacks) != 1 {
			t.Fatal(problemsOf(b))
		}
		tls := b.Stacks[0].Services[0].Routes[0].TLS
		hasKey := strings.Contains(string(b.Stacks[0].SecretValues[tls.Key]), "PRIVATE KEY")
		if tls.Mode != mode || hasKey != (mode == manifest.TLSCustom) {
			t.Errorf("a certificate for %s gives %+v", host, tls)
		}
	}
}
