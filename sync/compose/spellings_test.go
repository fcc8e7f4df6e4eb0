package compose

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestFilesThatComposeAccepts(t *testing.T) {
	const web = "services:\n  web: {image: \"web:1\", volumes: [\"${BASE:-$PWD}/data:/data\"]}\n"
	for name, files := range map[string]map[string]string{
		"capitals in the name": {"x/compose.yaml": "name: MyApp\n" + web},
		"dot in the name":      {"x/compose.yaml": "name: my.app\n" + web},
		"empty override":       {"myapp/compose.yaml": web, "myapp/compose.override.yaml": ""},
		"commented override":   {"myapp/compose.yaml": web, "myapp/compose.override.yaml": "# services:\n"},
	} {
		b := load(t, Options{Root: writeTree(t, files), Source: "home"})
		if len(b.Stacks) != 1 || b.Stacks[0].Name != "myapp" || len(b.Found[0].Lacks) > 0 {
			t.Errorf("%s: got %+v with the problems %v", name, b.Found, b.Problems)
		} else if m := b.Stacks[0].Services[0].Main().Mounts[0]; m.Kind != manifest.MountData || m.Source != "data" {
			t.Errorf("%s: got the mount %+v, want the stack's data directory", name, m)
		}
	}
}

func TestGitCryptFiles(t *testing.T) {
	for keys, want := range map[string]manifest.Severity{
		"env_file: conf/secret":               manifest.Error,
		"volumes: [./conf/secret:/secret:ro]": manifest.Error,
		"volumes: [./conf:/conf:ro]":          manifest.Warn,
		"build: conf, pull_policy: build":     manifest.Warn,
	} {
		b := load(t, Options{Source: "home", Root: writeTree(t, map[string]string{
			"s/compose.yaml":    "services:\n  web: {image: \"web:1\", " + keys + "}\n",
			"s/conf/Dockerfile": "FROM web:1\n", "s/conf/secret": "\x00GITCRYPT\x00ciphertext",
		})})
		if !slices.ContainsFunc(b.Problems, func(p manifest.Problem) bool { return p.Severity == want && strings.Contains(p.Message, "SOPS") }) {
			t.Errorf("%s: got %v, want a problem of severity %s that names SOPS", keys, b.Problems, want)
		}
	}
}
