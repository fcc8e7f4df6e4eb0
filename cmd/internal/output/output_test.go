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
	check := func(t rapid.TB, text string) {
		var b strings.Builder
		if err := YAML(&b, map[string]string{"v": text}); err != nil {
			t.Fatal(err)
		}
		var got map[string]any
		if err := yaml.Unmarshal([]byte(b.String()), &got); err != nil {
			t.Fatalf("%q: %v", b.String(), err)
		}
		if got["v"] != text {
			t.Fatalf("%q was written as %q, which reads as %#v", text, b.String(), got["v"])
		}
		if strings.ContainsFunc(b.String(), func(r rune) bool { return r != '\n' && report.IsUnsafe(r) }) {
			t.Fatalf("%q was written as %q", text, b.String())
		}
	}
	for _, text := range []string{"12345678", "0x1f", "1e5", "true", "no", "null", "~", "", "2026-01-02", "a: b", "- x",
		"#x", " x ", "{", "a\nb", "\n A", "\x1b[2J"} {
		check(t, text)
	}
	spaces := rapid.StringOf(rapid.SampledFrom([]rune("\n \u00a0A#-")))
	rapid.Check(t, func(t *rapid.T) { check(t, rapid.OneOf(spaces, rapid.String()).Draw(t, "text")) })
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
