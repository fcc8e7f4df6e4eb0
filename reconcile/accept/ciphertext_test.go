package accept_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestDeployedCiphertextStaysUntilItChanges(t *testing.T) {
	fixture := func(name string) string {
		data, err := os.ReadFile("../../sync/internal/sops/testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}
	w, run := world.ThreeNodes(t)
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, "shop/conf"), 0o755); err != nil {
		t.Fatal(err)
	}
	push := func(commit, file, text string) (isDecrypted bool) {
		if err := os.WriteFile(filepath.Join(root, file), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		deployed := manifest.DeployedStack{Name: "shop", Dir: "shop"}
		if e := w.View().Stacks.Ref("shop"); e != nil {
			deployed.Ciphertext = compat.DeployedCiphertext(w.View(), &e.Value)
		}
		b, err := compose.Load(t.Context(), compose.Options{
			Root: root, Source: "fleet", Revision: manifest.Revision{Ref: "main", Commit: commit}, Values: &manifest.Values{
				AgeKeys:  []string{regexp.MustCompile(`AGE-SECRET-KEY-\w+`).FindString(fixture("key.txt"))},
				Deployed: func() []manifest.DeployedStack { return []manifest.DeployedStack{deployed} },
			},
		})
		if err != nil || len(b.Stacks) != 1 {
			t.Fatal(err, b.Problems)
		}
		w.Accept(accept.Intake{Source: "fleet", Bundle: b, Compared: true})
		if run("settle", ""); heldStacks(w) != "" {
			t.Fatalf("%s holds %s", commit, heldStacks(w))
		}
		return len(b.Stacks[0].Secrets) > 0
	}
	for file, text := range map[string]string{
		"shop/compose.yaml": shopWith(`volumes: ["./conf:/conf:ro"]`)["shop/compose.yaml"], "shop/conf/s.yaml": fixture("encrypted/flat.yaml"),
	} {
		if err := os.WriteFile(filepath.Join(root, file), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	push("c1", "gitops.yaml", "stacks: [{name: shop, path: shop, keepEncrypted: true}]") // as release 0.12.0 deployed it
	source, _ := w.View().Sources.Get("fleet")
	source.Value.Reading = 6
	w.Put(state.Put("fleet", source.Version, source.Value))

	if push("c1", "gitops.yaml", "") || push("c2", "shop/conf/other", "a") || push("c3", "shop/conf/other", "b") {
		t.Error("the unchanged file is decrypted")
	}
	if !push("c4", "shop/conf/s.yaml", fixture("encrypted/app.yaml")) {
		t.Error("the changed file stays encrypted")
	}
}
