package sourceedit

import (
	"reflect"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

func TestApply(t *testing.T) {
	type spec = api.SourceSpec
	type forge = api.ForgeSpec
	const here, there = "https://a.test/o/r", "https://b.test/o/r"
	const refused, moved = "refused: ", "--url " + here + " -> " + there
	plain := spec{URL: here, Token: "secret", Branch: "production", Path: "prod", Verify: "ssh", Signers: "keys"}
	with := func(f forge) spec { return spec{URL: here, Token: "secret", Forge: &f} }
	shared, separate := with(forge{Kind: "gitea"}), with(forge{Kind: "gitea", Token: "secret-f"})
	ssh := spec{URL: "git@a.test:o/r", Key: "secret", Token: "secret"}
	for name, c := range map[string]struct {
		old    spec
		flags  string
		values spec
		want   string
	}{
		"token":            {plain, "token-file", spec{Token: "secret2", Path: "ignored"}, "--token-file replaced"},
		"same value":       {plain, "path", spec{Path: "prod"}, ""},
		"tag":              {plain, "tag", spec{Tag: "v1"}, "--branch production -> (unset), --tag (unset) -> v1"},
		"branch and tag":   {plain, "branch tag", spec{Branch: "b", Tag: "v1"}, refused + "not both"},
		"no check":         {plain, "verify", spec{Verify: "none"}, "--verify ssh -> (unset)"},
		"unknown":          {plain, "policy", spec{Policy: true}, refused + "unknown setting"},
		"same host":        {plain, "url", spec{URL: here + "2"}, "--url " + here + " -> " + here + "2"},
		"new host":         {plain, "url", spec{URL: there}, refused + "--token-file"},
		"new port":         {plain, "url", spec{URL: "https://a.test:8443/o/r"}, refused + "--token-file"},
		"new host, token":  {plain, "url token-file", spec{URL: there, Token: "secret2"}, moved + ", --token-file replaced"},
		"new host, public": {plain, "url token-file", spec{URL: there}, moved + ", --token-file removed"},
		"token in new URL": {plain, "url", spec{URL: "https://u:secret2@b.test/o/r"}, moved + ", --username added, --token-file replaced"},
		"token as user":    {spec{URL: "https://secret@a.test/o/r"}, "url", spec{URL: there}, refused + "--username"},
		"new SSH host":     {ssh, "url", spec{URL: "ssh://git@b.test/o/r"}, refused + "--key-file"},
		"unused token":     {ssh, "url", spec{URL: there}, refused + "--token-file"},
		"forge added":      {plain, "forge", spec{Forge: &forge{Kind: "github"}}, "--forge (unset) -> github"},
		"separate token":   {separate, "token-file", spec{Token: "secret2"}, "--token-file replaced"},
		"new API, shared":  {shared, "forge-api", spec{Forge: &forge{API: there}}, refused + "--token-file"},
		"forge moves too":  {separate, "url token-file", spec{URL: there, Token: "secret2"}, refused + "--forge-token-file"},
		"forge removed":    {separate, "forge", spec{}, "--forge gitea -> (unset), --forge-token-file removed"},
		"equal tokens": {
			with(forge{Kind: "gitea", Token: "secret"}), "token-file", spec{Token: "secret2"},
			"--token-file replaced, --forge-token-file replaced",
		},
		"Git inherits the token of another host": {
			with(forge{Kind: "gitea", API: there, Token: "secret-f"}), "token-file", spec{}, refused + "--forge-token-file",
		},
	} {
		c.old.Name = "apps"
		old := admission.SourceOf(c.old)
		next, err := Apply(old, api.SourceChange{Settings: strings.Fields(c.flags), Values: c.values})
		if text, isRefused := strings.CutPrefix(c.want, refused); isRefused {
			if err == nil || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: got %v, want an error with %q", name, err, text)
			}
		} else if got := strings.Join(Describe(old, next), ", "); err != nil || got != c.want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}

// A field that is missing from settingsOf or specOf would be lost by any `source set`.
func TestEverySettingIsKept(t *testing.T) {
	full := api.SourceSpec{Name: "apps", Yes: true, Policy: true, Forge: &api.ForgeSpec{}}
	for _, s := range settingsOf(&full) {
		switch s.value.Kind() {
		case reflect.String:
			s.value.SetString(s.flag)
		case reflect.Bool:
			s.value.SetBool(true)
		default:
			s.value.SetInt(1e9)
		}
	}
	for _, part := range []any{full, *full.Forge, full.Forge.Previews} {
		for field, value := range reflect.ValueOf(part).Fields() {
			if value.IsZero() {
				t.Errorf("%s is no setting", field.Name)
			}
		}
	}
	if !reflect.DeepEqual(specOf(admission.SourceOf(full)), &full) {
		t.Error("specOf loses a setting")
	}
}
