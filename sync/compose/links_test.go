package compose

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Mailcow commits such a link.
func TestEnvFileThatLinksToAnIgnoredFile(t *testing.T) {
	files := map[string]string{
		"shop/compose.yaml": "services: {web: {image: a, environment: [A=$PW]}}", "shop/.gitignore": "app.conf\n",
	}
	commit := withValues(t, files, storedSet("shop", "", "PW=canary"))
	commit.Links = map[string]string{"shop/.env": "app.conf"}
	expectSealed(t, commit, `"A":"canary"`, "!error")
	commit.Links = map[string]string{"shop/.env": "typo.conf"}
	expectSealed(t, commit, "symbolic link", "error")

	files["shop/app.conf"] = "PW=local\n"
	checkout := Options{Root: writeTree(t, files), Source: "shop", Ignored: []string{"shop/app.conf"}}
	if err := os.Symlink("app.conf", filepath.Join(checkout.Root, "shop/.env")); err != nil {
		t.Fatal(err)
	}
	sets, err := LocalValues(t.Context(), checkout)
	if err != nil || len(sets) != 1 || sets[0].File != "" || sets[0].Variables[0] != (manifest.Variable{Name: "PW", Value: "local"}) {
		t.Errorf("an import would store %v, error %v", sets, err)
	}
}
