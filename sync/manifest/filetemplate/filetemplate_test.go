package filetemplate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/filetemplate"
)

func TestRender(t *testing.T) {
	data := filetemplate.Data{
		Env:      map[string]string{"PORT": "80"},
		Services: map[string][]filetemplate.Instance{"db": {{Address: "10.0.0.2", Port: 1}, {Address: "10.0.0.3", Port: 2}}},
	}
	for text, want := range map[string]string{
		`{{range service "db"}}{{.Address}}:{{.Port}} {{else}}none{{end}}`:                   "10.0.0.2:1 10.0.0.3:2 ",
		`{{range nomadService "web"}}x{{else}}none{{end}} {{env "PORT" | parseInt | add 1}}`: "none 81",
		`{{with secret "kv/a"}}{{.Data.pw}} {{.Data.data.pw | toJSON}}{{end}}`:               `{{"}} "{{\"}}"`,
		`{{key "A"}} {{keyOrDefault "B" "b"}} {{(nomadVar "kv/a").pw | base64Encode}}`:       "a b e3sifX0=",
		"\n" + `{{(secret "kv/a").Data.typo}}`:                                               `line 2: at <"kv/a">: map has no entry for key "typo"`,
		`{{file "/etc/passwd"}}`:                                                             `line 1: function "file" not defined`,
		`{{secret (env "P")}}`:                                                               "needs a name in quotes",
		`{{define "a"}}{{template "a"}}{{end}}{{template "a"}}`:                              "are not supported",
		`{{range 1000000000000}}{{end}}`:                                                     "more than 1000000 steps",
		`{{range 1000}}{{range 1000}}{{range 1000}}{{end}}{{end}}{{end}}`:                    "more than 1000000 steps",
		`{{$a := "x"}}{{range 99}}{{$a = print $a $a}}{{end}}`:                               "more than 16MiB",
		`{{$a := "\""}}{{range 99}}{{$a = toJSON $a}}{{end}}`:                                "more than 16MiB",
		`{{printf "%999999d" 1}}`:                                                            "below 100",
		`{{range 9999}}` + strings.Repeat("x", 999) + `{{end}}`:                              "exceeds 1MiB",
	} {
		got, err := filetemplate.Render(manifest.FileTemplate{
			Text: text, Variables: map[string]string{"A": "a"}, Stored: map[string]map[string]string{"kv/a": {"pw": `{{"}}`}},
		}, data)
		if err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s gives %.80q, %v; want %q", text, got, err, want)
		}
	}
}

func TestParseEnv(t *testing.T) {
	env := map[string]string{}
	err := filetemplate.ParseEnv("# note\nA = \"a\\n\" # b\nexport B='$x'\nC=a#b c\n\n", env)
	if got := fmt.Sprintf("%q", env); err != nil || got != `map["A":"a\n" "B":"$x" "C":"a#b c"]` {
		t.Error(got, err)
	}
	for _, bad := range []string{"hunter2", `A="hunter2`, `A="a"hunter2"`} {
		if err := filetemplate.ParseEnv(bad, env); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Error(bad, err)
		}
	}
}

func TestSecretKeepsItsTypes(t *testing.T) {
	got, err := filetemplate.Render(manifest.FileTemplate{
		Text: `{{with secret "kv"}}{{if .Data.data.debug}}on{{else}}off{{end}} {{range .Data.hosts}}{{.}};{{end}} ` +
			`{{.Data.pool.size}} {{.Data.data | toJSON}}{{end}}`,
		Stored: map[string]map[string]string{"kv": {
			"debug": "false", "hosts": `["a", "b"]`, "id": "12345678901234567890", "pool": `{"size": 3}`, "text": "false",
		}},
		JSONKeys: map[string][]string{"kv": {"debug", "hosts", "id", "pool"}},
	}, filetemplate.Data{})
	want := `off a;b; 3 {"debug":false,"hosts":["a","b"],"id":12345678901234567890,"pool":{"size":3},"text":"false"}`
	if err != nil || got != want {
		t.Errorf("got %s, %v", got, err)
	}
}
