package compose

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestSOPSFilesOfMountedDirectories(t *testing.T) {
	const decrypted, encrypted = "/secrets.yaml=", "stays encrypted"
	for name, c := range map[string]struct{ keys, rest, settings, want string }{
		"read-only":           {"volumes: [./config:/c:ro]", "", "", "/c" + decrypted},
		"writable":            {"volumes: [./config:/c]", "", "", "/c" + decrypted},
		"the stack's own":     {"volumes: [.:/c:ro]", "", "", encrypted},
		"above the stack":     {"volumes: [..:/c:ro]", "", "", encrypted},
		"seed":                {"volumes: [./config:/c], x-gitops: {seed: [./config]}", "", "", encrypted},
		"env file":            {"volumes: [./config:/c:ro], env_file: config/secrets.yaml", "", "", encrypted},
		"file of a secret":    {"volumes: [./config:/c:ro]", "secrets: {s: {file: config/secrets.yaml}}", "", encrypted},
		"keepEncrypted":       {"volumes: [./config:/c:ro]", "", "stacks: [{name: shop, path: shop, keepEncrypted: true}]", ""},
		"also mounted itself": {"volumes: [./config:/c:ro, ./config/secrets.yaml:/c/secrets.yaml]", "", "", "/c" + decrypted},
	} {
		t.Run(name, func(t *testing.T) {
			o := withValues(t, map[string]string{
				"shop/compose.yaml": "services: {web: {image: a, " + c.keys + "}}\n" + c.rest, "gitops.yaml": c.settings,
				"shop/config/secrets.yaml": sopsFixture(t, "encrypted/flat.yaml"),
			})
			want := []string{"!error", "!" + decrypted, "!" + encrypted}
			for i := range want {
				if c.want != "" && strings.HasSuffix(c.want, want[i][1:]) {
					want[i] = c.want
				}
			}
			daemon := expectSealed(t, o, want...)
			local := load(t, Options{Root: o.Root, Source: "shop", SkipDecryption: true})
			if manifest.Hash(daemon.Stacks) != manifest.Hash(local.Stacks) || len(daemon.Found[0].Lacks) > 0 {
				t.Errorf("a local plan would differ, or the stack lacks %v", daemon.Found[0].Lacks)
			}
		})
	}
}

func TestSOPSFileWithoutAKeyIsMissing(t *testing.T) {
	o := Options{Source: "shop", Root: writeTree(t, map[string]string{
		"shop/compose.yaml":        "services: {web: {image: a, volumes: [./config:/c:ro]}}",
		"shop/config/secrets.yaml": sopsFixture(t, "encrypted/flat.yaml"),
		"shop/config/notes.txt":    strings.SplitN(sopsFixture(t, "encrypted/flat.yaml"), "sops:", 2)[0],
	})}
	if got, want := describeFiles(t, o), "content:/c lacks sops-key config/secrets.yaml"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
