package filemask

import (
	"strings"
	"testing"
)

func TestCommittedKeepsReferences(t *testing.T) {
	const text = `services:
  db:
    image: postgres:15 # a comment
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
  app:
    environment:
      - API_TOKEN=${API_TOKEN}
    secrets:
      - db_password
      - source: api_key
        target: key
secrets:
  db_password: {external: true}
  api_key:
    file: ./key.txt
`
	if got, isMasked := Committed("shop/compose.yaml", text); got != text || isMasked {
		t.Errorf("masked: %v\n%s", isMasked, got)
	}
}

func TestCommittedHidesValues(t *testing.T) {
	for _, c := range [][2]string{
		{"compose.yaml", "environment:\n  DB_PASSWORD: canary\n"},
		{"compose.yaml", "environment:\r\n  - DB_PASSWORD=${X:-canary}\r\n"},
		{"compose.yaml", "environment: {URL: 'postgres://u:canary@db/x'}"},
		{"compose.yaml", "secrets:\n  a:\n    content: canary\n  b:\n    content: |\n      canary\n"},
		{"values.yaml", "secrets: [canary]\n"},
		{"app.conf", "password = $canary\n"},
		{"app.yaml", "kind: ConfigMap\n---\ndata:\n  a: canary\n# comment\n  b: canary\nkind: Secret\n"},
		{"app.yaml", "kind: Secret\nstringData: {a: canary}\n"},
		{"app.json", `{"kind": "Secret", "data": {"a": "canary"}}`},
	} {
		if got, isMasked := Committed(c[0], c[1]); strings.Contains(got, "canary") || !isMasked {
			t.Errorf("%s: masked: %v\n%s", c[0], isMasked, got)
		}
	}
	if got, _ := Committed("app.yaml", "kind: Secret\n---\nkind: ConfigMap\ndata:\n  a: shown\n"); !strings.Contains(got, "shown") {
		t.Errorf("a ConfigMap beside a Secret is masked:\n%s", got)
	}
}
