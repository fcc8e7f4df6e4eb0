package policy

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func compileFiles(t *testing.T, files map[string]string) (*Engine, fs.FS) {
	t.Helper()
	fsys := fstest.MapFS{}
	for name, text := range files {
		fsys[name] = &fstest.MapFile{Data: []byte(text)}
	}
	src, err := LoadSource(fsys)
	if err != nil {
		t.Fatal(err)
	}
	e, err := New(t.Context(), Options{Source: src})
	if err != nil {
		t.Fatal(err)
	}
	return e, fsys
}

func TestUnusedInputIsReported(t *testing.T) {
	t.Parallel()
	const head = "# METADATA\n# title: A rule\npackage custom.a\n\n"
	const deny = `deny contains "no" if input.stack.name == "x"` + "\n"
	for name, c := range map[string]struct {
		files map[string]string
		want  string
	}{
		"settings in a directory": {map[string]string{"policy/policy.yaml": ""}, "policy/policy.yaml:1: settings are read only"},
		"a similar name":          {map[string]string{"Exemption.yaml": ""}, "rename it to exemptions.yaml"},
		"another head":            {map[string]string{"a.rego": head + strings.Replace(deny, "deny", "violation", 1)}, "a.rego:5: violation"},
		"any other set":           {map[string]string{"a.rego": head + strings.Replace(deny, "deny", "dney", 1)}, "a.rego:5: dney"},
		"beside a rule":           {map[string]string{"a.rego": head + deny + strings.Replace(deny, "deny", "deny_x", 1)}, "a.rego:6: deny_x"},
		"a misspelled extension":  {map[string]string{"a.rgo": head + deny}, "a.rgo:1: this file is not read"},
		"a rule among the tests":  {map[string]string{"a_test.rego": head + deny}, "a_test.rego:1: this file is read only for tests"},
		"another gate":            {map[string]string{"a.rego": head + `deny contains "no" if input.gate == "commit"`}, `never "commit"`},
		"a data file": {
			map[string]string{"a.rego": head + `deny contains "no" if input.stack.name in data.banned`, "data.yaml": "banned: [x]"},
			"a.rego:5: data.banned is never defined",
		},
		"helpers and examples": {map[string]string{
			"a.rego": head + "import data.custom.names\nimport data.lib\n\nallowed if input.stack.name in names.good\n" +
				"deny contains \"no\" if { not allowed; count(lib.containers) > 0 }\n",
			"names.rego":           "package custom.names\n\ngood := {\"x\"}\nspare contains s if some s in input.stack.services\n",
			"testdata/policy.yaml": "", ".github/images.yaml": "",
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e, _ := compileFiles(t, c.files)
			if err := e.Unused(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

func TestRulesSeeMetadata(t *testing.T) {
	t.Parallel()
	e, _ := compileFiles(t, map[string]string{"a.rego": "# METADATA\n# title: A rule\npackage custom.a\n\n" +
		`warn contains sprintf("%v %v", [s.labels, s.annotations]) if some s in input.stack.services`})
	stack := manifest.Stack{Name: "shop", Services: []manifest.Service{{
		Name: "web", Labels: map[string]string{"own": "1"}, Containers: []manifest.Container{{Name: "web", Image: "web:1"}},
	}}}
	stack.AddMetadata("web", manifest.Metadata{
		Labels: map[string]string{"team": "shop"}, Annotations: map[string]string{"password": "hunter2"},
	})
	v, err := e.Review(t.Context(), Input{Gate: RevisionGate, Stack: stack, Now: time.Now()})
	if want := `{"own": "1", "team": "shop"} {"password": "***"}`; err != nil || !strings.Contains(fmt.Sprint(v.Findings), want) {
		t.Errorf("got %v, %v; want %s", v.Findings, err, want)
	}
}
