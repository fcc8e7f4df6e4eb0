//go:build acceptance

package kubernetes_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// vaultChart has a password behind lookup, a transformed random value, a certificate, and a fixed claim.
const vaultChart = `-- chart/Chart.yaml --
{apiVersion: v2, name: vault, version: 1.0.0}
-- chart/templates/all.yaml --
{{- $name := printf "%s-keys" .Release.Name }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $password := "" }}
{{- if $old }}{{ $password = $old.data.password | b64dec }}{{ else }}{{ $password = randAlphaNum 16 }}{{ end }}
{{- $cert := genSelfSignedCert "db" nil nil 365 }}
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}}
stringData:
  user: app
  password: {{ $password | quote }}
  url: "db://app:{{ $password }}@db"
  digest: {{ randAlphaNum 20 | sha256sum | quote }}
  tls.crt: {{ $cert.Cert | quote }}
  tls.key: {{ $cert.Key | quote }}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: store}, spec: {}}
---
apiVersion: v1
kind: Pod
metadata: {name: {{ .Release.Name }}}
spec:
  volumes: [{name: d, persistentVolumeClaim: {claimName: store}}, {name: keys, secret: {secretName: {{ $name }}}}]
  containers: [{name: c, image: c, volumeMounts: [{name: d, mountPath: /d}, {name: keys, mountPath: /keys}]}]
`

// keeper stores memories and edits as a cluster does.
type keeper struct {
	*testing.T
	stored manifest.GeneratedValues
	bundle *manifest.Bundle
}

func newKeeper(t *testing.T) *keeper {
	return &keeper{T: t, stored: manifest.GeneratedValues{
		Memories: map[string][]byte{}, Edits: map[string]map[string][]byte{}, Data: map[string]bool{"volume:prod_store": true},
	}}
}

func (k *keeper) edit(stack string, e manifest.GeneratedEdit) {
	if k.stored.Edits[stack] == nil {
		k.stored.Edits[stack] = map[string][]byte{}
	}
	k.stored.Edits[stack][fmt.Sprintf("%03d", len(k.stored.Edits[stack]))], _ = json.Marshal(e)
}

func (k *keeper) load(files string) {
	o := options(k.T, txtar.Parse([]byte(files)))
	o.Values.Remembered = func(stack string) ([]byte, error) { return k.stored.Memories[stack], nil }
	o.Values.Generated = func() (manifest.GeneratedValues, error) { return k.stored, nil }
	k.bundle = load(k.T, o)
	for _, st := range k.bundle.Stacks {
		if memory := st.SecretValues[manifest.RememberedName(st.Name)]; memory != nil {
			k.stored.Memories[st.Name] = memory
		}
	}
}

// deploy returns the files that the pod gets.
func (k *keeper) deploy(stack, release string) map[string]string {
	k.Helper()
	k.load(fmt.Sprintf("-- gitops.yaml --\nstacks: [{name: %s, path: chart, format: helm, namespace: prod, release: %s}]\n%s",
		stack, release, vaultChart))
	if len(k.bundle.Stacks) != 1 {
		k.Fatal(problemsOf(k.bundle))
	}
	files := map[string]string{}
	for name, value := range k.bundle.Stacks[0].SecretValues {
		if _, key, ok := strings.Cut(name, "-keys/"); ok {
			files[key] = string(value)
		}
	}
	return files
}

func (k *keeper) memory(stack string) *manifest.GeneratedMemory {
	m, err := manifest.ParseMemory(k.stored.Memories[stack])
	if err != nil {
		k.Fatal(err)
	}
	return m
}

func (k *keeper) expectChanged(what string, before, after map[string]string, want string) {
	k.Helper()
	var changed []string
	for _, key := range strings.Fields("digest password tls.crt tls.key url user") {
		if before[key] != after[key] || after[key] == "" {
			changed = append(changed, key)
		}
	}
	if got := strings.Join(changed, " "); got != want {
		k.Errorf("%s changed %q, want %q\n%s", what, got, want, problemsOf(k.bundle))
	}
}

func TestGeneratedValuesFollowTheData(t *testing.T) {
	k := newKeeper(t)
	first := k.deploy("s", "one")
	k.expectChanged("renaming the release", first, k.deploy("s", "two"), "")
	if got := problemsOf(k.bundle); !strings.Contains(got, manifest.RuleGeneratedFollows) {
		t.Error("the plan would not show that:", got)
	}
	k.edit("s", manifest.GeneratedEdit{Set: "prod/two-keys/password", Value: []byte("rotated-password")})
	rotated := k.deploy("s", "two")
	k.expectChanged("returning to the old name", rotated, k.deploy("s", "one"), "")
	k.expectChanged("renaming the stack", rotated, k.deploy("t", "three"), "")
	if k.expectChanged("rendering again", rotated, k.deploy("t", "three"), ""); len(k.bundle.Problems) > 0 {
		t.Error(problemsOf(k.bundle))
	}
}

func TestEditsOfGeneratedValues(t *testing.T) {
	k := newKeeper(t)
	k.edit("s", manifest.GeneratedEdit{Set: "one-keys/password", Value: []byte("from-kubernetes")})
	k.edit("s", manifest.GeneratedEdit{Set: "prod/one-keys/digest", Value: []byte("\xff binary")})
	k.edit("s", manifest.GeneratedEdit{Set: "one-keys/user", Value: []byte("not-generated")})
	now := k.deploy("s", "one")
	if now["url"] != "db://app:from-kubernetes@db" || now["digest"] != "\xff binary" || now["user"] != "app" {
		t.Errorf("the first deployment has %q", now)
	}
	if got := problemsOf(k.bundle); !strings.Contains(got, manifest.RuleGeneratedUnused) || strings.Contains(got, "not-generated") {
		t.Error("want a warning without the value, got", got)
	}
	if got := k.memory("s").Releases["prod/one"].Secrets["prod/one-keys"].Generated; fmt.Sprint(got) != "[digest password tls.crt tls.key url]" {
		t.Error("the generated keys are", got)
	}
	for _, step := range []struct {
		edit manifest.GeneratedEdit
		want string
	}{
		{manifest.GeneratedEdit{Reset: []string{"one-keys/user"}}, ""},
		{manifest.GeneratedEdit{Reset: []string{"prod/one-keys/tls.crt"}}, "tls.crt tls.key"},
		{manifest.GeneratedEdit{Reset: []string{"prod/one-keys/digest"}}, "digest"},
		{manifest.GeneratedEdit{Reset: []string{"prod/one-keys/digest"}}, "digest"},
		{manifest.GeneratedEdit{Reset: []string{"prod/one-keys/password"}}, "password url"},
		{manifest.GeneratedEdit{Set: "prod/one-keys/password", Value: []byte("short")}, "password url"},
		{manifest.GeneratedEdit{Set: "prod/one-keys/tls.crt", Value: []byte("own certificate")}, "tls.crt"},
	} {
		k.edit("s", step.edit)
		next := k.deploy("s", "one")
		k.expectChanged(fmt.Sprint(step.edit.Reset, step.edit.Set), now, next, step.want)
		now = k.deploy("s", "one")
		if k.expectChanged("rendering again", next, now, ""); len(k.bundle.Problems) > 0 {
			t.Error(problemsOf(k.bundle))
		}
	}
}

func TestRestoredGeneratedValues(t *testing.T) {
	lost, k := newKeeper(t), newKeeper(t)
	saved, fresh := lost.deploy("s", "one"), k.deploy("s", "two")
	changes, missing := k.memory("s").Restore(lost.memory("s").Save("one"), "one", "two", true)
	if len(changes) != 1 || len(missing) > 0 {
		t.Fatalf("%d changes, and nothing for %v", len(changes), missing)
	}
	k.edit("s", changes[0].Do)
	k.expectChanged("the restore", saved, k.deploy("s", "two"), "")
	if again, _ := k.memory("s").Restore(lost.memory("s").Save("one"), "one", "two", true); len(again) > 0 {
		t.Error("another restore would change", again[0].Names)
	}
	k.edit("s", changes[0].Undo)
	k.expectChanged("undoing it", fresh, k.deploy("s", "two"), "")
}

func TestMemoryOfAnEarlierVersion(t *testing.T) {
	k := newKeeper(t)
	first := k.deploy("s", "one")
	old := manifest.MemoryEssence(k.stored.Memories["s"])
	k.stored.Memories["s"] = old
	k.expectChanged("the upgrade", first, k.deploy("s", "one"), "")
	if string(manifest.MemoryEssence(k.stored.Memories["s"])) != string(old) || len(k.bundle.Problems) > 0 {
		t.Error("the upgrade would make a new release", problemsOf(k.bundle))
	}
	k.stored.Memories["s"] = old
	if k.deploy("s", "two"); !strings.Contains(problemsOf(k.bundle), manifest.RuleGeneratedLost) {
		t.Error("a rename would not wait for approval", problemsOf(k.bundle))
	}
}

func TestSharedGeneratedSecret(t *testing.T) {
	const users = `-- gitops.yaml --
stacks:
  - {name: app, path: app, format: kubernetes, namespace: %s}
  - {name: s, path: chart, format: helm, namespace: prod, release: one}
  - {name: web, path: web, generatedSecrets: [{secret: prod/one-keys, vars: {DB: %s}}]}
-- app/pod.yaml --
apiVersion: v1
kind: Pod
metadata: {name: app}
spec: {containers: [{name: c, image: c, env: [{name: DB, valueFrom: {secretKeyRef: {name: one-keys, key: password}}}]}]}
-- web/compose.yaml --
services: {web: {image: web, environment: {DB: "${DB}"}}}
`
	k := newKeeper(t)
	for _, when := range []string{"the first deployment", "a reset"} {
		k.load(fmt.Sprintf(users, "prod", "password") + vaultChart)
		if len(k.bundle.Stacks) != 3 {
			t.Fatal(problemsOf(k.bundle))
		}
		password := string(k.memory("s").Releases["prod/one"].Secrets["prod/one-keys"].Data["password"])
		for _, st := range []manifest.Stack{k.bundle.Stacks[0], k.bundle.Stacks[2]} {
			sealed := string(st.SecretValues[".values/"+st.Name+"/"+st.Name])
			if !strings.Contains(sealed, `"`+password+`"`) || strings.Contains(string(manifest.Canonical(st)), password) {
				t.Errorf("after %s, %s has %s, want %s and only sealed", when, st.Name, sealed, password)
			}
		}
		k.edit("s", manifest.GeneratedEdit{Reset: []string{"prod/one-keys/password"}})
	}
	if k.load(fmt.Sprintf(users, "other", "mistyped") + vaultChart); len(k.bundle.Stacks) != 1 {
		t.Error("another namespace or a missing key is accepted:", problemsOf(k.bundle))
	}
}

func TestSharingExampleOfTheGuide(t *testing.T) {
	k := newKeeper(t)
	chart := strings.NewReplacer("-- chart/", "-- charts/shop/", "%s-keys", "%s-db").Replace(vaultChart)
	k.load(string(txtar.Format(rendertest.Examples(t, "generated-values.md")[0])) + chart +
		"-- reports/compose.yaml --\nservices: {web: {image: web, environment: {DB: '${DB_PASSWORD:?}'}}}\n")
	if len(k.bundle.Stacks) != 2 || len(k.bundle.Problems) > 0 {
		t.Error(problemsOf(k.bundle))
	}
}
