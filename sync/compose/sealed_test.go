package compose

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func sopsFixture(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile("../internal/sops/testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// storedSet builds a set from NAME=VALUE pairs. Values that contain "canary" are sealed.
func storedSet(stack, file string, pairs ...string) manifest.VariableSet {
	set := manifest.VariableSet{VariableScope: manifest.VariableScope{Stack: stack, File: file}}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		v := manifest.Variable{Name: name, Value: value, Plain: !strings.Contains(value, "canary")}
		set.Variables = append(set.Variables, v)
	}
	return set
}

func withValues(t *testing.T, files map[string]string, sets ...manifest.VariableSet) Options {
	key := regexp.MustCompile(`AGE-SECRET-KEY-\w+`).FindString(sopsFixture(t, "key.txt"))
	return Options{Root: writeTree(t, files), Source: "shop", Values: &manifest.Values{Sets: sets, AgeKeys: []string{key}}}
}

// expectSealed checks that a bundle shows no sealed value, and that its problems or what its
// containers receive contain each wanted text. A text that starts with ! must be absent.
func expectSealed(t *testing.T, o Options, want ...string) *manifest.Bundle {
	t.Helper()
	b := load(t, o)
	visible, got := string(manifest.Canonical(b)), problemText(b.Problems)
	for _, blob := range b.Blobs {
		visible += string(blob.Data)
	}
	if strings.Contains(strings.ToLower(visible), "canary") || strings.Contains(visible, "ENC[") {
		t.Errorf("a sealed value or ciphertext is visible:\n%s", visible)
	}
	for _, f := range b.Found {
		got += fmt.Sprintln("found", f.Name, f.Files)
	}
	for _, st := range b.Stacks {
		for _, svc := range st.Services {
			var values manifest.SealedValues
			for _, use := range svc.Main().Secrets {
				if data := st.SecretValues[use.Secret]; !use.HoldsValues() || json.Unmarshal(data, &values) != nil {
					got += fmt.Sprintf("%s=%s\n", use.Target, data)
				}
			}
			got += string(manifest.Canonical(svc.Main().MapSealable(values.Reveal))) + "\n"
		}
	}
	for _, text := range want {
		if text, isAbsent := strings.CutPrefix(text, "!"); strings.Contains(got, text) == isAbsent {
			t.Errorf("contains %q is %t:\n%s", text, isAbsent, got)
		}
	}
	return b
}

func TestStoredVariablesReachOnlyTheContainer(t *testing.T) {
	o := withValues(t, map[string]string{
		"gitops.yaml": "vars: {TAG: settings}",
		"shop/.env":   "TAG=git\nURL=db://${PW}@db",
		"shop/compose.yaml": `x-env: &env {A: "${PW:?}", PW: , URL: $URL, D: "${EMPTY:-default}", S: $SHARED}
services:
  web:
    image: a:$TAG
    environment: {<<: *env, TEXT: "[[sealed.PW.00]]"}
    env_file: [db.env, /etc/app.env, ../all.env]
    command: run -p $PW
    healthcheck: {test: check $PW}
    configs: [inline]
    secrets: [token]
configs: {inline: {content: "pw $PW"}}
secrets: {token: {environment: PW}}`,
	}, storedSet("", "", "TAG=source", "SHARED=canary-s"), storedSet("shop", "", "TAG=2", "PW=canary '$x", "EMPTY="),
		storedSet("shop", "db.env", "DB=canary-db"), storedSet("shop", "/etc/app.env", "ABS=canary-abs"),
		storedSet("", "all.env", "ALL=canary-all"), storedSet("other", "", "SHARED=canary-other"))
	expectSealed(t, o, "a:2", `"A":"canary '$x"`, `"PW":"canary '$x"`, `db://canary '$x@db`, `"D":"default"`, "canary-s",
		`"-p","canary '$x"]`, "check canary", "/inline=pw canary", "/run/secrets/token=canary", "canary-db", "canary-abs",
		"canary-all", "[[sealed.PW.00]]", "not split into words", "!canary-other", "!error")
}

func TestSealedVariablesAreRefusedInVisibleFields(t *testing.T) {
	for _, field := range []string{
		`image: "r/$PW"`, `image: "r/${NO:-$DERIVED}"`, `labels: [a=$PW]`, `ports: [$PW]`, `volumes: ["/$PW:/x"]`,
		`hostname: $PW`, `environment: [$PW=1]`, `label_file: labels`, `env_file: $PW`, `extends: $PW`, `user: $PW`,
		`healthcheck: {interval: $PW}`, `deploy: {replicas: $PW}`, `x-gitops: {probe: {http: /$PW, port: 80}}`,
		`image: "r/$POSTGRES_PASSWORD"`,
	} {
		expectSealed(t, withValues(t, map[string]string{
			"gitops.yaml":  "stacks: [{name: shop, envFiles: [.env, enc.env]}]",
			"compose.yaml": "services: {web: {<<: {image: a}, " + field + "}}",
			".env":         "DERIVED=x$PW", "labels": "a=$PW", "enc.env": sopsFixture(t, "encrypted/app.env"),
		}, storedSet("shop", "", "PW=canary")), "compose.yaml:1: error", "[variable-sealed]", `!"image"`)
	}
	expectSealed(t, withValues(t, map[string]string{"compose.yaml": `services: {web: {image: "${NO:?$PW}"}}`},
		storedSet("", "", "PW=canary")), "[variable-required]")
}

func TestSealedValuesAreBounded(t *testing.T) {
	many := strings.Repeat("$PW", 30)
	for _, text := range []string{
		"services: {web: {image: a, command: [" + many + "]}}",
		"services: {web: {image: a, configs: [c]}}\nconfigs: {c: {content: " + many + "}}",
	} {
		large := storedSet("", "", "PW="+strings.Repeat("canary", 10_000))
		expectSealed(t, withValues(t, map[string]string{"compose.yaml": text}, large), "[limit]")
	}
}

func TestEncryptedFiles(t *testing.T) {
	files := map[string]string{
		"compose.yaml": `include: [sub/part.yaml]
services:
  web:
    image: a
    env_file: [app.env, flat.yaml]
    volumes: [./app.ini:/app.ini:ro, ./sub:/sub:ro]
    configs: [c]
    secrets: [bin, json]
configs: {c: {file: app.yaml}}
secrets: {bin: {file: app.bin}, json: {file: app.json}}`,
		"sub/part.yaml": `services: {part: {image: "b:$TAG", command: [$POSTGRES_PASSWORD]}}`,
		"sub/.env":      sopsFixture(t, "encrypted/app.env"),
	}
	for name := range strings.FieldsSeq("app.env flat.yaml app.ini app.yaml app.bin app.json") {
		files[name] = sopsFixture(t, "encrypted/"+name)
	}
	o := withValues(t, files)
	daemon := expectSealed(t, o, "postgres://app:canary-sops-env@db", `"QUOTED":"canary two\nlines"`, `"LITERAL":"canary$1"`,
		`"EMPTY":""`, "canary-$flat", `"DEBUG":"true"`, "= canary-ini", "canary-yaml", "canary-binary\x00\xff\n",
		"canary-json", "b:15", `["canary-sops-env"]`, "sub/.env stays encrypted", "!sops_", "!error")

	local := expectSealed(t, Options{Root: o.Root, Source: "shop", SkipDecryption: true}, "!canary", "not verified")
	if a, b := manifest.Canonical(daemon.Stacks), manifest.Canonical(local.Stacks); string(a) != string(b) {
		t.Errorf("a local plan would differ from the deployed stack:\n%s\n%s", a, b)
	}
	expectSealed(t, Options{Root: o.Root, Source: "shop"}, "no age key", `!"image"`)
	put(t, o.Root, "gitops.yaml", "stacks: [{name: shop, keepEncrypted: true}]")
	expectSealed(t, o, "canary-sops-env", "!canary-ini", "!canary-json", "!stays encrypted")

	firstValue := regexp.MustCompile(`POSTGRES_PASSWORD=.*`).FindString(files["app.env"])
	for text, want := range map[string]string{
		strings.Replace(files["app.env"], "TAG=15", "TAG=1", 1): "MAC mismatch",
		firstValue: "app.env:1: error", files["app.bin"]: "--input-type dotenv",
	} {
		put(t, o.Root, "app.env", text)
		expectSealed(t, o, want, `!"image"`)
	}
	put(t, o.Root, "compose.yaml", `services: {web: {image: a, environment: ["`+firstValue+`"]}}`)
	expectSealed(t, o, "compose.yaml:1: error: the value is SOPS ciphertext")
}

func TestChangedVariableRendersOneStack(t *testing.T) {
	const text = "services: {web: {image: a, environment: [PW]}}"
	o := withValues(t, map[string]string{
		"a/compose.yaml": text, "b/compose.yaml": text, "b/.env": sopsFixture(t, "encrypted/app.env"),
	})
	o.Hash, o.Cache = hasher(t, o.Root), &Cache{}
	for _, step := range []struct {
		value    string
		rendered int
	}{{"canary-1", 2}, {"canary-1", 2}, {"canary-2", 3}} {
		o.Values.Sets = []manifest.VariableSet{storedSet("a", "", "PW="+step.value)}
		if expectSealed(t, o, step.value); o.Cache.Stats().Rendered != step.rendered {
			t.Errorf("%+v: %+v", step, o.Cache.Stats())
		}
	}
	o.Values.AgeKeys = nil
	put(t, o.Root, "b/compose.yaml", "services: {web: {image: 'a:${TAG:?}'}}")
	expectSealed(t, o, "no age key", "!variable-required")
}

func TestUnsetVariables(t *testing.T) {
	o := withValues(t, map[string]string{
		".env": "DATA=/srv", "app/.env": "A=${B:-1}\nURL=db://${PW}@db\nP=x$canary\nQ='${LITERAL}'",
		"app/compose.yaml": `services: {web: {image: a, volumes: ["${DATA}/db:/data"]}}`,
	})
	expectSealed(t, o, "app/.env:2: warn: unset variables default to an empty string: PW;",
		"warn: DATA is not set, so the host path /db is mounted; .env sets it", "!error")
	put(t, o.Root, "gitops.yaml", "strictVariables: true")
	expectSealed(t, o, "app/.env:2: error", "app/compose.yaml:1: error", `!"image"`)
	put(t, o.Root, "gitops.yaml", "strictVariables: true\nstacks: [{name: app, strictVariables: false, envFiles: [../.env, .env]}]")
	expectSealed(t, o, "/srv/db", "!error")
}

func TestUnsetVariableInEncryptedFile(t *testing.T) {
	o := withValues(t, map[string]string{
		"compose.yaml": "services: {web: {image: a}}",
		".env":         strings.Replace(sopsFixture(t, "encrypted/app.env"), "TAG=15", "TAG=x$canary", 1),
	})
	o.SkipDecryption = true // the edit invalidates the MAC
	expectSealed(t, o, "warn: the value of TAG refers to an unset variable")
	put(t, o.Root, "gitops.yaml", "strictVariables: true")
	expectSealed(t, o, "error: the value of TAG refers to an unset variable")
}

func TestHostEnvFileIsNotRead(t *testing.T) {
	file := writeTree(t, map[string]string{"host.env": "A=canary"}) + "/host.env"
	expectSealed(t, withValues(t, map[string]string{
		"a/compose.yaml": "services: {web: {image: a, env_file: " + file + "}}",
		"b/compose.yaml": "services: {web: {image: a, environment: [A]}}",
		"gitops.yaml":    "stacks: [{name: b, envFiles: [" + file + "]}]",
	}), "[path-outside] (a/web)", "[path-outside] (b)")
}

func TestPlaceholdersDecideNothing(t *testing.T) {
	for field, want := range map[string]string{
		`command: serve $FLAGS`:                                                "compose.yaml:4: error: variable FLAGS is sealed",
		`post_start: [{command: "run $FLAGS"}]`:                                "compose.yaml:4: error: variable FLAGS is sealed",
		`environment: [$PAIR]`:                                                 "compose.yaml:4: error: variable PAIR is stored encrypted",
		`command: serve "$FLAGS"`:                                              `["serve","--canary --b"]`,
		`command: [serve, $FLAGS]`:                                             `["serve","--canary --b"]`,
		`environment: ["A=${FLAGS:+on}${NONE:+on}"]`:                           `"A":"on"`,
		`environment: ["A=${NONE:-off}${NONE-off}"]`:                           `"A":"off"`,
		`environment: {A: '{{if eq "$PAIR" "a"}}b{{end}}{{.Task.Slot}}'}`:      "compose.yaml:4: error: variable PAIR is sealed",
		`environment: {A: '{{if eq .Task.Slot $PAIR}}b{{end}}'}`:               "compose.yaml:4: error: variable PAIR is sealed",
		`environment: {A: '{{if eq .Task.Slot "1"}}$PAIR{{end}}'}`:             "!error",
		`environment: {A: '{{ own "$PAIR" }}'}`:                                "!error",
		`x-gitops: {templates: [{target: /b, text: '{{ toUpper "$PAIR" }}'}]}`: "compose.yaml:4: error: variable PAIR is stored encrypted",
		`hostname: ${FLAGS:+on}`:                                               "!error",
	} {
		files := map[string]string{"shop/compose.yaml": "services:\n  web:\n    image: a\n    " + field}
		expectSealed(t, withValues(t, files, storedSet("shop", "", "FLAGS=--canary --b", "PAIR=A=canary", "NONE=")), want)
	}
}
