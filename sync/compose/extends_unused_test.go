package compose_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyExtendedServicesAreValidated(t *testing.T) {
	for _, mistake := range []string{
		"volumes: null", "imgae: x", "env_file: ../../outside", "volumes: [../../outside:/a]", "x-gitop: {}",
		"extends: {file: gone.yml, service: x}",
	} {
		for main, isRefused := range map[string]bool{
			"services: {web: {extends: {file: variants.yml, service: good}}}":                          false,
			"services: {web: {extends: {file: variants.yml, service: bad}}}":                           true,
			"services: {web: {extends: {file: variants.yml, service: heir}}}":                          true,
			"services: {web: {extends: {file: variants.yml, service: good}}}\ninclude: [variants.yml]": true,
		} {
			root := t.TempDir()
			variants := "services:\n  good: {image: web}\n  heir: {extends: bad}\n  bad: {image: web, " + mistake + "}\n"
			for name, text := range map[string]string{"compose.yaml": main, "variants.yml": variants} {
				if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			b, err := compose.Load(t.Context(), compose.Options{Root: root, Source: "home"})
			if err != nil {
				t.Fatal(err)
			}
			isAtMistake := func(p manifest.Problem) bool { return p.File == "variants.yml" && p.Line == 4 }
			if manifest.HasErrors(b.Problems) != isRefused || slices.ContainsFunc(b.Problems, isAtMistake) != isRefused {
				t.Errorf("%s with %s: %v", main, mistake, b.Problems)
			}
		}
	}
}
