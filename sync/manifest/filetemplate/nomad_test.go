package filetemplate_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/hashicorp/go-envparse"
	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/filetemplate"
)

func TestNomadRulesAreOptIn(t *testing.T) {
	const text = "A=false # closed\nB=app:\"s3\"@db\nC={{ split \",\" \" \" | len }}{{ split \",\" \" a,b\\n\" | toJSON | len }}"
	for isNomad, want := range map[bool]string{
		true:  `map["A":"false" "B":"app:s3@db" "C":"09"]`,
		false: `map["A":"false # closed" "B":"app:\"s3\"@db" "C":"112"]`, // as deployed by 0.3.0
	} {
		file, env := manifest.FileTemplate{Text: text, Nomad: isNomad}, map[string]string{}
		output, err := filetemplate.Render(file, filetemplate.Data{})
		if err == nil {
			err = filetemplate.ReadEnv(file, output, env)
		}
		if got := fmt.Sprintf("%q", env); err != nil || got != want {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

// A value passes toJSON unchanged. Without it, the result is that of Nomad's parser, and an error does not depend on the value.
func TestEnvOfAnyValue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		value := rapid.OneOf(rapid.String(), rapid.StringOf(rapid.RuneFrom([]rune("a§#=\"'\\ \tun\n")))).Draw(t, "value")
		read := func(text string) (map[string]string, error) {
			file := manifest.FileTemplate{Text: text, Variables: map[string]string{"V": value}, Nomad: true}
			output, err := filetemplate.Render(file, filetemplate.Data{})
			if err != nil {
				t.Fatal(err)
			}
			env := map[string]string{}
			return env, filetemplate.ReadEnv(file, output, env)
		}
		if env, err := read(`A={{ key "V" | toJSON }}`); err != nil || env["A"] != value {
			t.Fatalf("got %q, %v", env, err)
		}
		want, wantErr := envparse.Parse(strings.NewReader("A=" + value))
		got, err := read(`A={{ key "V" }}`)
		if !maps.Equal(got, want) || (err == nil) != (wantErr == nil) || err != nil && strings.ContainsAny(err.Error(), "§'\"\\") {
			t.Fatalf("got %q, %v; want %q, %v", got, err, want, wantErr)
		}
	})
}
