package output

import (
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/cluster/api/report"
)

// TestYAMLSaysWhatJSONSays: every text reads as the same text, also those that look like a number, a time or nothing.
func TestYAMLSaysWhatJSONSays(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		odd := rapid.SampledFrom([]string{"12345678", "0x1f", "1e5", "true", "no", "null", "~", "", "2026-01-02", "a: b", "- x", "#x", " x ", "{", "a\nb", "\x1b[2J"})
		in := map[string]string{"v": rapid.OneOf(odd, rapid.String()).Draw(t, "text")}
		var b strings.Builder
		if err := YAML(&b, in); err != nil {
			t.Fatal(err)
		}
		var got map[string]any
		if err := yaml.Unmarshal([]byte(b.String()), &got); err != nil {
			t.Fatalf("%q: %v", b.String(), err)
		}
		if got["v"] != in["v"] {
			t.Fatalf("%q was written as %q, which reads as %#v", in["v"], b.String(), got["v"])
		}
		if strings.ContainsFunc(b.String(), func(r rune) bool { return r != '\n' && report.IsUnsafe(r) }) {
			t.Fatalf("%q was written as %q", in["v"], b.String())
		}
	})
}

func TestTableAlignsByDisplayWidth(t *testing.T) {
	var b strings.Builder
	Table(&b, [][]Cell{{{Text: "日本"}, {Text: "a"}}, {{Text: "e\u0301", Style: report.Bad}, {Text: "b"}}}, true)
	if want := "日本  a\n\x1b[31me\u0301\x1b[0m     b\n"; b.String() != want {
		t.Errorf("got %q, want %q", b.String(), want)
	}
}

func TestLiveFitsTheTerminalAndErasesItself(t *testing.T) {
	var b strings.Builder
	live := NewLive(&b, func() (int, int) { return 19, 3 })
	rows := [][]Cell{{{Text: "pulling image nginx: 12 MiB"}}, {{Text: "b"}}, {{Text: "c"}}}
	live.Show(rows)
	live.Show(rows)
	fmt.Fprintln(live, "note")
	live.Show(nil)
	const block, erase = "pulling ima…12 MiB\nand 2 more\n", "\x1b[2A\r\x1b[J"
	if want := block + erase + "note\n" + block + erase; b.String() != want {
		t.Errorf("got %q, want %q", b.String(), want)
	}
}
