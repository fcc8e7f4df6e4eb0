package envfile

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
)

func TestParseVars(t *testing.T) {
	t.Parallel()
	got := map[string]string{"Z": "z"}
	err := ParseVars("f", []byte("\ufeffA=1 # pinned\nexport B=\"${A}\n$Z\"\n"), got)
	if want := map[string]string{"A": "1", "B": "1\nz", "Z": "z"}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
	for text, want := range map[string]string{
		"\xff\xfe\n\x00B\x00=\x00'\x00": "f:2: unterminated",
		"A\x00=\x00":                    "f:1: the file contains a NUL byte",
		"A=1\nB=${C:?}\n":               "f:2: required variable C",
		"A=1\nB=hunter${2\n":            "f:2: invalid variable reference",
		"A=1\nB='hunter\n\n":            "f:2: unterminated",
		"A=1\rB=hunter\r":               "f:1: a line ends with CR",
		"A=1\r\n# b\rB=2\n":             "f:2: a line ends with CR",
		"A=1\nhunter!\n":                "f:2: invalid line",
	} {
		got := fmt.Sprint(ParseVars("f", []byte(text), map[string]string{}))
		if !strings.HasPrefix(got, want) || strings.Contains(got, "hunter") {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

// FuzzEnv checks that any env file gives bounded values or an error on one of its lines.
func FuzzEnv(f *testing.F) {
	for _, seed := range []string{
		"A=1 # c\nexport B=\"$A\\n\\0044\"\n", "\ufeffA: '\n'\nSET\n",
		"A=${B:-${SET:+x}}${C:?why}", "A=\"\\", "A=$A$A\r\n",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		defer SilenceLibrary()()
		lookup := variables.New(map[string]string{"SET": "value", "EMPTY": "", "A": "a"}).Lookup
		values, lines, size := map[string]string{}, diag.LineAt(data, len(data)), 0
		if f := Parse("f", data, values, "", lookup); f != nil && (f.Line < 1 || f.Line > lines) {
			t.Errorf("error on line %d of %d: %s", f.Line, lines, f.Message)
		}
		for _, v := range values {
			size += len(v)
		}
		if size > 2*(variables.MaxExpanded+len(data)) {
			t.Errorf("the values have %d bytes", size)
		}
		for _, a := range Assignments(data) {
			if a.Line > lines {
				t.Errorf("%s is on line %d of %d", a.Name, a.Line, lines)
			}
		}
	})
}
