package forge

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

func TestLinks(t *testing.T) {
	for _, c := range []struct{ url, settings, want string }{
		{"git@github.com:acme/apps.git", "", "https://github.com/acme/apps/blob/c1/a%20%3Eb.yaml#L7"},
		{"https://me:token@gitlab.com/a/b/c.git", "", "https://gitlab.com/a/b/c/-/blob/c1/a%20%3Eb.yaml#L7"},
		{"http://git.test:3000/a/b", `{"kind":"gitea"}`, "http://git.test:3000/a/b/src/commit/c1/a%20%3Eb.yaml#L7"},
		{
			"ssh://git@ssh.test:2222/a/b.git", `{"kind":"forgejo","api":"https://web.test/git/api/v1"}`,
			"https://web.test/git/a/b/src/commit/c1/a%20%3Eb.yaml#L7",
		},
		{"https://git.test/a/b.git", "", ""},
		{"/srv/apps.git", "", ""},
	} {
		var src admission.Source
		src.URL, src.Credentials.Forge = c.url, c.settings
		if got := LinksOf(src).File("c1", "a >b.yaml", 7); got != c.want {
			t.Errorf("%s: %q, want %q", c.url, got, c.want)
		}
	}
}

func TestEditorLinks(t *testing.T) {
	for url, want := range map[string]string{
		"git@github.com:acme/apps.git":      "https://github.com/acme/apps/edit/env/prod/a%20%23b.yaml",
		"https://me:token@gitlab.com/a/b":   "https://gitlab.com/a/b/-/edit/env/prod/a%20%23b.yaml",
		"https://codeberg.org/a/b.git":      "https://codeberg.org/a/b/_edit/env/prod/a%20%23b.yaml",
		"https://git.test/unknown/kind.git": "",
	} {
		var src admission.Source
		src.URL = url
		if got := LinksOf(src).Editor("env/prod", "a #b.yaml"); got != want {
			t.Errorf("%s: %q, want %q", url, got, want)
		}
	}
}
