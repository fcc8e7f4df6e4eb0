package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestSecretsAreMaskedByOrigin(t *testing.T) {
	t.Parallel()
	root := writeTree(t, map[string]string{
		".env":      "DERIVED=x-${PAY_SECRET}\n",
		"web.env":   "FROM_FILE=\"a\nb: $DERIVED\"\nOTHER=visible\n",
		"base.yaml": "services: {base: {image: x, environment: [LISTED=$PAY_SECRET, DERIVED]}}\n",
		"compose.yaml": `x-value: &value ${PAY_SECRET}
secrets: {license: {environment: LICENSE}}
services:
  web:
    extends: {file: base.yaml, service: base}
    env_file: web.env
    environment: {ALIASED: *value, NESTED: "${NO:-$PAY_SECRET}", L: $LICENSE, DEFAULT: "${NO_TOKEN:-hunter}"}
    labels: {pay: $DERIVED}
    command: serve ${PAY_SECRET} visible
    healthcheck: {test: "check $LICENSE"}
  side: {image: x, network_mode: "service:web", entrypoint: [run, *value]}
`})
	render := func(secret string) *manifest.Service {
		b := load(t, Options{Root: root, Vars: map[string]string{"PAY_SECRET": secret, "LICENSE": "l" + secret}})
		if len(b.Stacks) != 1 {
			t.Fatal(b.Problems)
		}
		return &b.Stacks[0].Services[0]
	}
	old, next := render("hunter1 hunter2"), render("hunter3 hunter4")
	effect, changed := manifest.Compare(old, next)
	if effect != manifest.Replace || len(changed) != 11 {
		t.Errorf("%s: %v", effect, changed)
	}
	_, added := manifest.Compare(&manifest.Service{}, next)
	_, removed := manifest.Compare(old, &manifest.Service{})
	record := manifest.Canonical([]any{next, "LISTED=" + next.Main().Env["LISTED"], string(manifest.Canonical(next))})
	for name, text := range map[string]string{
		"plan":     fmt.Sprint(changed, added, removed),
		"redacted": string(manifest.Canonical(next.Redacted())),
		"record":   string(next.MaskJSON(record)),
		"text":     next.MaskValues(string(manifest.Canonical(next))),
	} {
		if strings.Contains(text, "hunter") || strings.Count(text, "visible") < 2 {
			t.Errorf("%s: %s", name, text)
		}
	}
}

func TestProblemsQuoteNoSecret(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"include: [https://bot:hunter2@example.com/a.git]\n",
		webService + "    environment: {PASSWORD: 'hunter${2'}\n",
		"services: {web: {image: 'bot:hunter2@example.com/web:1'}}\n",
		webService + "    restart: $TOKEN\n",
		webService + "    x-gitops: {autoscale: {max: 2, target: 1, query: up, prometheus: 'htp://a:hunter2@b'}}\n",
	} {
		root := writeTree(t, map[string]string{"compose.yaml": text})
		got := problemText(load(t, Options{Root: root, Vars: map[string]string{"TOKEN": "hunter2"}}).Problems)
		if got == "" || strings.Contains(got, "hunter") {
			t.Errorf("%s: got %q", text, got)
		}
	}
}
