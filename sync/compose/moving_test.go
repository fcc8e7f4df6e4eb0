package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestHostFactsFromVariables(t *testing.T) {
	root := writeTree(t, map[string]string{"app/compose.yaml": `
services:
  web:
    image: web:1
    volumes: [../shared/films:/a, ~/media:/b, ./data:/c]
    networks: {lan: {ipv4_address: 172.31.0.9}}
networks: {lan: {external: true}}`})
	b := load(t, Options{Root: root, Vars: map[string]string{
		stackvalues.HostPathsVariable: "../shared=/srv/shared, ~=/home/ann", stackvalues.SubnetsVariable: "lan=172.31.0.1/24",
	}})
	if len(b.Problems) > 0 {
		t.Fatal(b.Problems)
	}
	got := b.Stacks[0].Networks[0].Subnet
	for _, m := range b.Stacks[0].Services[0].Main().Mounts {
		got += fmt.Sprintf(" %s:%s", m.Kind, m.Source)
	}
	if got != "172.31.0.0/24 bind:/srv/shared/films bind:/home/ann/media data:data" {
		t.Errorf("got %s", got)
	}
	for _, name := range []string{stackvalues.HostPathsVariable, stackvalues.SubnetsVariable} {
		b := load(t, Options{Root: root, Vars: map[string]string{name: "lan=relative"}})
		if !strings.Contains(fmt.Sprint(b.Problems), "invalid entry in "+name) {
			t.Errorf("got %v", b.Problems)
		}
	}
}

func TestVariableWithSeveralArgumentsIsPlain(t *testing.T) {
	sets, err := LocalValues(t.Context(), Options{Ignored: []string{".env"}, Root: writeTree(t, map[string]string{
		".env":         "FLAGS=--port 81\nPHRASE=two words\nWORD=one\n",
		"compose.yaml": `services: {web: {image: web:1, command: 'serve ${FLAGS} "${PHRASE}" ${WORD}'}}`,
	})})
	if err != nil || len(sets) != 1 || len(sets[0].Variables) != 3 {
		t.Fatalf("got %v, %v", sets, err)
	}
	for _, v := range sets[0].Variables {
		if v.Plain != (v.Name == "FLAGS") {
			t.Errorf("%s: plain is %t", v.Name, v.Plain)
		}
	}
}

func TestIgnoredFileGetsNoAdviceToCommitIt(t *testing.T) {
	for ignore, wantNotice := range map[string]bool{
		"*.json": false, "/proxy/certs/": false, "**/certs/acme.json": false, "/acme.json": true, "*.json\n!acme.json": true,
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{
			".gitignore":         ignore,
			"proxy/compose.yaml": "services: {web: {image: web:1, volumes: [./certs/acme.json:/acme.json]}}",
		})})
		if (len(b.Problems) > 0) != wantNotice {
			t.Errorf("%q: got %v", ignore, b.Problems)
		}
	}
}

const anyCiphertext = "ENC[AES256_GCM,data:AA==,iv:AA==,tag:AA==,type:str]"

// undecrypted returns options for SOPS files that are parsed and not decrypted.
func undecrypted(t *testing.T, files map[string]string) Options {
	return Options{Root: writeTree(t, files), SkipDecryption: true}
}

func TestUnencryptedBooleanInSOPSFile(t *testing.T) {
	b := load(t, undecrypted(t, map[string]string{
		"app/compose.yaml": `services: {web: {image: web:1, env_file: env.yaml, environment: {OWN: "true"}}}`,
		"app/env.yaml": "KEY: " + anyCiphertext + "\nOPEN: false\nOWN: true\nTEXT: \"True\"\n" +
			"sops: {age: [{recipient: age1, enc: a}], lastmodified: '2030-01-01T00:00:00Z', mac: '" + anyCiphertext + "'}\n",
	}))
	if manifest.HasErrors(b.Problems) {
		t.Fatal(b.Problems)
	}
	service := &b.Stacks[0].Services[0]
	former, _ := service.WithFormerMounts(b.FormerMounts["app"])
	for want, env := range map[string]map[string]string{"false true True": service.Main().Env, "False true True": former.Main().Env} {
		if got := env["OPEN"] + " " + env["OWN"] + " " + env["TEXT"]; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestSurveyListsAnEncryptedValueThatMustBePlain(t *testing.T) {
	stacks, _, err := Survey(t.Context(), undecrypted(t, map[string]string{
		"app/compose.yaml": `services: {web: {image: web:1, labels: ["url=${DOMAIN}"]}}`,
		"app/.env": "DOMAIN=" + anyCiphertext + "\nsops_age__list_0__map_recipient=age1\nsops_age__list_0__map_enc=a\n" +
			"sops_lastmodified=2030-01-01T00:00:00Z\nsops_mac=" + anyCiphertext + "\n",
	}))
	if err != nil || stacks[0].Stack == nil || len(stacks[0].Missing) != 1 || !stacks[0].Missing[0].Plain {
		t.Errorf("got %+v, %v", stacks, err)
	}
}
