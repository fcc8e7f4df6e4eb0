//go:build acceptance

package nomad

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
)

// TestEveryFieldOfTheAPIIsKnown checks the fields that Nomad's API declares for a job. The reader must ask for each, or
// have it or a block around it in its table. A driver's config has no such list.
func TestEveryFieldOfTheAPIIsKnown(t *testing.T) {
	const module, version = "github.com/hashicorp/nomad/api", "v0.0.0-20261016150620-df630b26e78a"
	types := rendertest.ReadTypes(t, "hcl", map[string]string{module: rendertest.ModuleDir(t, ".", module+"@"+version)})
	asked := map[string]bool{}
	rendertest.CheckGolden(t, "testdata/everything", *update, Reader{asked})
	var listed []string
	for _, p := range passive {
		listed = append(listed, strings.Fields(p.Names)...)
	}
	all, unknown := types.Fields(module+".Job"), map[string]bool{}
	for _, field := range all {
		owner := "job"
		for _, key := range field.Path {
			name := owner + "." + key
			if key == "[]" || key == "a" { // an element of a list or a map
				continue
			}
			if slices.Contains(listed, name) || slices.Contains(listed, "*."+key) {
				break
			}
			if !asked[name] {
				unknown[name] = true
				break
			}
			owner = key
		}
	}
	if len(unknown) > 0 || len(all) < 300 {
		t.Errorf("of %d fields, these would be called misspelled: %s", len(all), slices.Sorted(maps.Keys(unknown)))
	}
}
