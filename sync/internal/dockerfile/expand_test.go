package dockerfile

import (
	"strings"
	"testing"
)

func TestExpand(t *testing.T) {
	args := map[string]string{"V": "3.12.1", "I": "ghcr.io/acme/web", "DOT": ".", "BIG": strings.Repeat("a", 1<<20)}
	for word, want := range map[string]string{
		"a:${V%.*}":           "a:3.12",
		"a:${V%%.*}-${V##*.}": "a:3-1",
		`"a:${V#*.}"`:         "a:12.1",
		"a:${V%${DOT}?}":      "a:3.12",
		"a:${V%x}":            "a:3.12.1",
		"a:${V/./-}":          "a:3-12.1",
		"a:${V//./}":          "a:3121",
		"a:${V/1*/0}":         "a:3.0",
		"${I##*/}":            "web",
		`${I//\//-}`:          "ghcr.io-acme-web",
		"a:${NONE:-${V%%.*}}": "a:3",
		"a${NONE#x}${V:+:1}":  "a:1",
		"a:${V:?needed}":      "a:3.12.1",
		"a:${V:0:1}":          "a:${V:0:1}",
		"${BIG//a/$BIG}":      strings.Repeat("a", 1024),
	} {
		if got := expand(word, args); got != want {
			t.Errorf("%s is %.80q, want %.80q", word, got, want)
		}
	}
}
