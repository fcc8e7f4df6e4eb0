package variables

import (
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/template"
	"github.com/sirupsen/logrus"
	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestSubstitution(t *testing.T) {
	t.Parallel()
	values := map[string]string{"SET": "v", "EMPTY": ""}
	for _, c := range []struct{ text, want, missing, unset string }{
		{"plain", "plain", "", ""},
		{"$SET ${SET} $$SET $1 $/ $", "v v $SET $1 $/ $", "", ""},
		{"${EMPTY:-d} ${EMPTY-d} ${NO-d} ${NO:-d}", "d  d d", "", ""},
		{"${SET:+y} ${EMPTY:+y} ${EMPTY+y} ${NO+y}", "y  y ", "", ""},
		{"${NO} $NO2", " ", "", "NO NO2"},
		{"${NO:?why} ${EMPTY:?} ${EMPTY?}", "  ", "EMPTY NO", ""},
		{"${NO:-${DEEP:?x}} ${SET:-${UNUSED:?x}}", " v", "DEEP", ""},
		{"${NO:-${SET}-${NO2}}", "v-", "", "NO2"},
		{`{"a": "${SET}", "b": {}}`, `{"a": "v", "b": {}}`, "", ""},
	} {
		v := New(values)
		got, err := v.Expand(c.text, manifest.Pos{File: "f", Line: 3})
		if err != nil || got != c.want {
			t.Errorf("%q: %q, %v; want %q", c.text, got, err, c.want)
		}
		if m := strings.Join(slices.Sorted(maps.Keys(v.Missing)), " "); m != c.missing {
			t.Errorf("%q: missing %q, want %q", c.text, m, c.missing)
		}
		if u := strings.Join(slices.Sorted(maps.Keys(v.Unset)), " "); u != c.unset {
			t.Errorf("%q: unset %q, want %q", c.text, u, c.unset)
		}
	}
	for _, bad := range []string{"${", "${}", "${1}", "${SET", "${SET:}", "${SET!x}", "${SET x}"} {
		if _, err := New(values).Expand(bad, manifest.Pos{}); err == nil {
			t.Errorf("%q reads", bad)
		}
	}
}

// Where both read a text, our substitution and Compose's give the same.
func TestSubstitutionIsThatOfCompose(t *testing.T) {
	defer logrus.SetOutput(logrus.StandardLogger().Out)
	logrus.SetOutput(io.Discard) // compose-go warns about each unset variable
	rapid.Check(t, func(t *rapid.T) {
		compareSubstitution(t, strings.Join(rapid.SliceOfN(rapid.SampledFrom([]string{"$",
			"$$", "${", "}", "SET", "EMPTY", "UNSET", "A", "_b1", "-", ":-", "+", ":+",
			"?", ":?", "1", " ", "/", "text", "${SET}", "${UNSET:-x}", "${EMPTY:-${A}}", "${SET:+y}",
			"$A"}), 0, 8).Draw(t, "text"), ""))
	})
}

func compareSubstitution(t interface {
	Errorf(string, ...any)
	Helper()
}, text string) {
	t.Helper()
	want, wantErr := template.Substitute(text, lookupTest)
	x := expander{vars: New(map[string]string{"SET": "value",
		"EMPTY": "", "A": "a", "_b1": "b"}), pos: manifest.Pos{File: "f", Line: 1}, text: text}
	got, gotErr := x.expand(text)
	if wantErr != nil || gotErr != nil {
		return // each implementation rejects some input that the other accepts
	}
	if len(x.vars.Missing) == 0 && got != want && !isAmbiguous(text) {
		t.Errorf("%q: got %q, Compose gives %q", text, got, want)
	}
}

func lookupTest(name string) (string, bool) {
	v, ok := map[string]string{"SET": "value", "EMPTY": "", "A": "a", "_b1": "b"}[name]
	return v, ok
}

// isAmbiguous reports whether Compose's regular expression may take the last brace of a text for the closing one.
func isAmbiguous(text string) bool {
	depth, open := 0, 0
	for _, r := range text {
		switch r {
		case '{':
			depth++
			open++
		case '}':
			depth--
		}
	}
	return depth != 0 || open > 1
}
