package render_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// The stack jobs was deployed from the directory batch, and the stack blog stays as it is.
func TestMisnamedFiles(t *testing.T) {
	const stack, kept, removed = "services: {web: {image: a}}", "[blog jobs] 1 [", "[blog] 1 ["
	for _, c := range []struct{ file, settings, want string }{
		{"batch/compsoe.yaml", "", kept + "batch/compsoe.yaml: error: this file's name looks like a typo of compose.yaml"},
		{"batch/compose.ymal", "", kept + "batch/compose.ymal: error: "},
		{"batch/Docker-Compose.yml", "", kept + "batch/Docker-Compose.yml: error: "},
		{"batch/compsoe.yaml", "exclude: [batch/compsoe.yaml]", removed + "]"},
		{"batch/compose.yaml~", "", removed + "]"},
		{"batch/compose.yaml.off", "", removed + "]"},
		{"batch/composer.json", "", removed + "]"},
		{"other/compose.ymal", "", removed + "]"},
		{"gitosp.yaml", "", removed + "gitosp.yaml: notice: this file is ignored; rename it to gitops.yaml"},
		{"gitops.yml", "", removed + "gitops.yml: notice: this file is ignored; rename it to gitops.yaml"},
		{"gitosp.yaml", "stacks: []", removed + "]"},
	} {
		files := fstest.MapFS{"blog/compose.yaml": {Data: []byte(stack)}, c.file: {Data: []byte("# empty")}}
		if strings.Contains(c.file, "/") {
			files[c.file].Data = []byte(stack)
		}
		if c.settings != "" {
			files["gitops.yaml"] = &fstest.MapFile{Data: []byte(c.settings)}
		}
		o := render.Options{Readers: bothFormats[:1], Root: t.TempDir(), Values: &manifest.Values{
			Deployed: func() []manifest.DeployedStack { return []manifest.DeployedStack{{Name: "jobs", Dir: "batch"}} },
		}}
		if err := os.CopyFS(o.Root, files); err != nil {
			t.Fatal(err)
		}
		b, err := render.Load(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		var found []string
		for _, f := range b.Found {
			found = append(found, f.Name)
		}
		if got := fmt.Sprint(found, len(b.Stacks), b.Problems); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s with %q:\n got %s\nwant %s", c.file, c.settings, got, c.want)
		}
	}
}

// The guard for renamed services relies on this to tell a stack that has moved from one that is only broken.
func TestFoundFilesOfABrokenEntryExist(t *testing.T) {
	for entry, want := range map[string]string{
		"{name: jobs, path: gone}":                              "[]",
		"{name: jobs, path: gone, files: [compose.yaml]}":       "[]",
		"{name: jobs, files: [gone/compose.yaml]}":              "[]",
		"{name: jobs, path: batch, files: [main.yaml, x.yaml]}": "[batch/main.yaml]",
	} {
		o := render.Options{Readers: bothFormats[:1], Root: t.TempDir()}
		err := os.CopyFS(o.Root, fstest.MapFS{
			"gitops.yaml":     {Data: []byte("stacks: [" + entry + "]")},
			"batch/main.yaml": {Data: []byte("services: {web: {image: a}}")},
		})
		if err != nil {
			t.Fatal(err)
		}
		b, err := render.Load(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		if len(b.Stacks) != 0 || len(b.Found) != 1 || fmt.Sprint(b.Found[0].Files) != want {
			t.Errorf("%s: found %v and rendered %d stacks, want a broken stack with files %s", entry, b.Found, len(b.Stacks), want)
		}
	}
}
