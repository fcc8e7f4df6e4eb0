package compose_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

func TestSecretStoreReferences(t *testing.T) {
	read := manifest.VariableSet{
		VariableScope: manifest.VariableScope{Stack: "shop"}, From: "vault:kv/shop",
		Variables: []manifest.Variable{{Name: "password", Value: "marker"}},
	}
	const mapped = "secretStores:\n  - {store: vault, path: kv/shop, vars: {DB: password}}"
	for _, c := range []struct {
		name, entry, rule string
		values            manifest.Values
		reads, secrets    int
	}{
		{"read", mapped, "", manifest.Values{Sets: []manifest.VariableSet{read}}, 1, 1},
		{"unread", mapped, manifest.RuleStoreUnread, manifest.Values{}, 1, 0},
		{"preview", mapped, "", manifest.Values{Sets: []manifest.VariableSet{read}, OmitEncrypted: true}, 0, 0},
		{"no longer referred to", "wave: 0", "", manifest.Values{Sets: []manifest.VariableSet{read}}, 0, 0},
		{"missing key", "secretStores:\n  - {store: vault, path: kv/shop, vars: {DB: other}}", "store-key",
			manifest.Values{Sets: []manifest.VariableSet{read}}, 1, 0},
		{"dots", "secretStores:\n  - {store: vault, path: kv/shop/../blog}", "settings-value", manifest.Values{}, 0, 0},
		{"escape", "secretStores:\n  - {store: vault, path: kv/%2e%2e/a}", "settings-value", manifest.Values{}, 0, 0},
		{"token file", "identityTokens:\n  - {service: web, audience: a, file: ../x}", "settings-value",
			manifest.Values{}, 0, 0},
		{"token service", "identityTokens:\n  - {service: wbe, audience: a}", "identity-unused", manifest.Values{}, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := t.TempDir()
			os.Mkdir(filepath.Join(root, "shop"), 0o755)
			os.WriteFile(filepath.Join(root, "gitops.yaml"), []byte("stacks:\n- name: shop\n  "+c.entry), 0o644)
			os.WriteFile(filepath.Join(root, "shop/compose.yaml"),
				[]byte("services: {web: {image: 'web:1', environment: {A: '${DB:-}${password:-}'}}}"), 0o644)
			b, err := render.Load(t.Context(), render.Options{
				Readers: []render.Reader{compose.Reader{}}, Root: root, Values: &c.values,
			})
			if err != nil {
				t.Fatal(err)
			}
			secrets := 0
			for _, s := range b.Stacks {
				secrets += len(s.SecretValues)
			}
			isReported := slices.ContainsFunc(b.Problems, func(p manifest.Problem) bool {
				hasSubject := p.Rule != manifest.RuleStoreUnread || p.Subject == "vault:kv/shop"
				return hasSubject && p.Rule == c.rule && p.File == "gitops.yaml" && p.Line == 4
			})
			if isReported != (c.rule != "") || c.rule == "" && len(b.Stacks) != 1 ||
				len(b.StoreReads) != c.reads || secrets != c.secrets {
				t.Errorf("%d reads, %d secrets, problems %v", len(b.StoreReads), secrets, b.Problems)
			}
		})
	}
}
