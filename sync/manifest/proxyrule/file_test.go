package proxyrule

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseFile(t *testing.T) {
	for content, want := range map[string]string{
		"":                                      "map[] <nil>",
		"# nothing\n":                           "map[] <nil>",
		"a: &x {b: 1, c: 2}\nd: {c: 3, <<: *x}": "map[a.b:1 a.c:2 d.b:1 d.c:3] <nil>",
		strings.Repeat("rule: a\n", 100):        `map[] line 2: the key "rule" is repeated`,
	} {
		if got := fmt.Sprint(ParseFile("a.yml", content)); got != want {
			t.Errorf("%.40q: got %.200s, want %s", content, got, want)
		}
	}
}
