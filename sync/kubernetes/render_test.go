//go:build acceptance

package kubernetes_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/kubernetes"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

func TestMain(m *testing.M) { rendertest.MainWithRenderer(m) }

func TestRendered(t *testing.T) {
	rendertest.CheckGolden(t, "testdata/rendered", *update, readers[1:]...)
}

func chart(t *testing.T, template string) render.Options {
	return options(t, txtar.Parse([]byte(`-- gitops.yaml --
stacks: [{name: shop, path: chart, format: helm}]
-- chart/Chart.yaml --
{apiVersion: v2, name: shop, version: 1.0.0}
-- chart/templates/all.yaml --
`+template)))
}

func TestInlineValuesAreReadLikeValuesFiles(t *testing.T) {
	const values = `{a: no, b: Off, c: "no", d: 2030-04-05, e: 0640, f: 2.50, g: [on, null], h: 12345678}`
	var got []string
	for _, entry := range []string{"values: " + values, "valuesFiles: [own.yaml]"} {
		o := chart(t, "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a, image: a, "+
			"args: [{{ toJson .Values | quote }}]}]}}\n-- own.yaml --\n"+values)
		o.Settings = []byte("stacks: [{name: shop, path: chart, format: helm, " + entry + "}]")
		got = append(got, (*load(t, o).Stacks[0].Services[0].Main().Command)[0])
	}
	if got[0] != got[1] {
		t.Errorf("inline: %s\nfile: %s", got[0], got[1])
	}
}

func TestEndlessTemplate(t *testing.T) {
	defer func(was time.Duration) { *kubernetes.RenderTimeout = was }(*kubernetes.RenderTimeout)
	*kubernetes.RenderTimeout = 2 * time.Second
	b := load(t, chart(t, "{{ range 1000000000000 }}{{ end }}"))
	if !strings.Contains(problemsOf(b), "took longer than 2s") || len(b.Found) != 1 {
		t.Error(problemsOf(b))
	}
}

// generating has a password behind lookup, as most charts do, and values that only repeated calls can keep.
const generating = `{{- $old := lookup "v1" "Secret" .Release.Namespace "db" }}
{{- $password := "" }}
{{- if $old }}{{ $password = $old.data.password | b64dec }}{{ else }}{{ $password = randAlphaNum 16 }}{{ end }}
{{- %s }}
{{- $token := randAlphaNum 16 }}
{{- $cert := genSelfSignedCert "db" nil nil 365 }}
apiVersion: v1
kind: Secret
metadata: {name: db}
stringData:
  password: {{ $password | quote }}
  token: {{ $token | quote }}
  url: "db://app:{{ $token }}@%s"
  users: {{ htpasswd "app" $password | quote }}
  key: {{ $cert.Key | quote }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: job-{{ randAlphaNum 5 | lower }}}
spec:
  template:
    spec:
      containers:
        - name: job
          image: job:1
          env: [{name: SEED, value: {{ uuidv4 }}}, {name: PASSWORD, value: {{ $password | quote }}}]
          volumeMounts: [{name: db, mountPath: /db}]
      volumes: [{name: db, secret: {secretName: db}}]
`

func TestGeneratedValuesStay(t *testing.T) {
	var memory []byte
	deploy := func(extra, host string) *manifest.Stack {
		o := chart(t, fmt.Sprintf(generating, extra, host))
		o.Values.Remembered = func(string) ([]byte, error) { return memory, nil }
		b := load(t, o)
		if len(b.Stacks) != 1 {
			t.Fatal(problemsOf(b))
		}
		memory = b.Stacks[0].SecretValues[manifest.RememberedName("shop")]
		return &b.Stacks[0]
	}
	value := func(s *manifest.Stack, key string) string {
		return string(s.SecretValues[".values/shop/shop/Secret/db/"+key])
	}
	first, second := deploy(`""`, "db"), deploy(`""`, "db")
	if password := value(first, "password"); len(password) != 16 || password == value(first, "token") ||
		strings.Contains(string(manifest.Canonical(first)), password) {
		t.Fatalf("the password %q is missing, repeated or in clear text", password)
	}
	for name, was := range first.SecretValues {
		if name != manifest.RememberedName("shop") && string(second.SecretValues[name]) != string(was) {
			t.Errorf("%s changed from %q to %q", name, was, second.SecretValues[name])
		}
	}
	if third := deploy(`""`, "db"); manifest.Hash(third.SecretValues) != manifest.Hash(second.SecretValues) {
		t.Error("the state does not settle")
	} else if manifest.Hash(first.SecretValues) != manifest.Hash(second.SecretValues) {
		t.Error("the state changes in the second rendering, which would be a new release")
	}

	// A new version of the chart makes another call first, and changes a value that contains a generated one.
	upgraded := deploy(`$unused := randAlphaNum 16`, "other")
	for _, key := range []string{"password", "token", "users", "key"} {
		if value(upgraded, key) != value(first, key) {
			t.Errorf("%s changed in an upgrade", key)
		}
	}
	if want := "db://app:" + value(first, "token") + "@other"; value(upgraded, "url") != want {
		t.Errorf("the URL is %q, want %q", value(upgraded, "url"), want)
	}

	// A client has no state. It renders other values, but the same specs.
	memory = nil
	if client := deploy(`""`, "db"); manifest.Hash(client) != manifest.Hash(first) || value(client, "token") == value(first, "token") {
		t.Errorf("a client renders\n%s\ninstead of\n%s", manifest.Canonical(client), manifest.Canonical(first))
	}
}

// fakeRemotes serves one base, and records the requests.
type fakeRemotes struct{ requests *[]render.Remote }

func (f fakeRemotes) Fetch(_ context.Context, r render.Remote) (render.Download, error) {
	*f.requests = append(*f.requests, r)
	return render.Download{Digest: "commit", Files: map[string][]byte{
		"deploy/kustomization.yaml": []byte("resources: [pod.yaml]"),
		"deploy/pod.yaml":           []byte("{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: a, image: a}]}}"),
	}}, nil
}

func TestRemoteBaseIsPinnedAndCached(t *testing.T) {
	o := options(t, txtar.Parse([]byte(`-- gitops.yaml --
stacks: [{path: shop, format: kustomize}]
-- shop/kustomization.yaml --
resources: ["https://git.example.org/team/app//deploy?ref=v1"]
namePrefix: my-
`)))
	var requests []render.Remote
	var memory []byte
	o.Fetcher, o.Values.Remembered = fakeRemotes{&requests}, func(string) ([]byte, error) { return memory, nil }
	o.Hash = func(path string) (string, bool) { _, err := os.Stat(o.Root + "/" + path); return "same", err == nil }
	for _, cache := range []*render.Cache{{}, {}} { // two leaders, with two loads each
		for o.Cache = cache; cache.Stats().Rendered+cache.Stats().Reused < 2; {
			b := load(t, o)
			if len(b.Stacks) != 1 || b.Stacks[0].Service("my-web") == nil {
				t.Fatal(problemsOf(b))
			}
			memory = b.Stacks[0].SecretValues[manifest.RememberedName("shop")]
		}
	}
	if len(requests) != 2 || requests[0].URL != "https://git.example.org/team/app" || requests[0].Version != "v1" ||
		requests[0].Digest != "" || requests[1].Digest != "commit" {
		t.Errorf("want one request by ref and one by the pinned commit, got %+v", requests)
	}
}

func TestSecretThatIsRenderedOnlyOnce(t *testing.T) {
	b := load(t, chart(t, `{{- if not (lookup "v1" "Secret" .Release.Namespace "db") }}
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: {{ randAlphaNum 16 | quote }}}}
{{- end }}
---
{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a, image: a, envFrom: [{secretRef: {name: db}}]}]}}
`))
	if len(b.Stacks) != 1 || b.Stacks[0].Services[0].Main().Env["password"] == "" {
		t.Error("the Secret is lost:", problemsOf(b))
	}
}

func TestEncodedSecrets(t *testing.T) {
	const password = `hunter2"\/x`
	o := chart(t, `{{- $generated := randAlphaNum 14 }}
---
apiVersion: v1
kind: Pod
metadata: {name: a}
spec:
  containers:
    - name: a
      image: a
      env:
        - {name: BASIC, value: {{ printf "u:%s" .Values.password | b64enc }}}
        - {name: JSON, value: {{ dict "p" .Values.password | toJson | quote }}}
        - {name: GENERATED, value: {{ printf "u:%s" $generated | b64enc }}}
`)
	settings := `stacks: [{name: shop, path: chart, format: helm, values: {password: "${TOKEN}"}}]`
	if err := os.WriteFile(o.Root+"/gitops.yaml", []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	o.Values.Sets[0].Variables[0].Value = password
	b := load(t, o)
	if len(b.Stacks) != 1 {
		t.Fatal(problemsOf(b))
	}
	var values manifest.SealedValues
	if err := json.Unmarshal(b.Stacks[0].SecretValues[".values/shop/a"], &values); err != nil {
		t.Fatal(err)
	}
	env := b.Stacks[0].Services[0].Main().Env
	for name, want := range map[string]string{
		"BASIC": base64.StdEncoding.EncodeToString([]byte("u:" + password)), "JSON": `{"p":"hunter2\"\\/x"}`,
		"GENERATED": "dT", // the third character depends on the random value
	} {
		if got := values[env[name]]; !strings.HasPrefix(got, want) {
			t.Errorf("%s is %q, sealed as %q; want %q, sealed", name, env[name], got, want)
		}
	}
}

type blogChart struct{}

func (blogChart) Fetch(context.Context, render.Remote) (render.Download, error) {
	return render.Download{Digest: "sha256:" + strings.Repeat("a", 64), Files: map[string][]byte{
		"Chart.yaml": []byte("{apiVersion: v2, name: blog, version: 1.4.2}"),
		"templates/all.yaml": []byte(`
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {}}
---
apiVersion: v1
kind: Pod
metadata: {name: {{ .Release.Name }}-db}
spec:
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
    - {name: db, image: "{{ .Values.image }}", args: [{{ .Values.ingress.host }}], volumeMounts: [{name: data, mountPath: /data}]}
`)}}, nil
}

func TestChartExampleOfTheGuide(t *testing.T) {
	example := rendertest.Examples(t, "kubernetes.md")[1]
	example.Files = append(example.Files, txtar.File{Name: "blog/values.yaml", Data: []byte("image: db:1")})
	o := options(t, example)
	o.Fetcher, o.Vars = blogChart{}, map[string]string{"SMTP_PASSWORD": "example"}
	if b := load(t, o); len(b.Problems) > 0 || len(b.Stacks) != 1 || b.Stacks[0].Services[0].Backup == nil {
		t.Errorf("%s%+v", problemsOf(b), b.Stacks)
	}
}
