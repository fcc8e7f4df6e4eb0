package writablemount

import (
	"fmt"
	"strings"
	"testing"
)

func TestCommitHasTheEditOfAProgram(t *testing.T) {
	count := func(text string) map[string]int {
		lines := map[string]int{}
		for line := range strings.FieldsSeq(text) {
			lines[line]++
		}
		return lines
	}
	for _, c := range []struct {
		edited, next string
		want         bool
	}{
		{"a b c", "A b c", true},
		{"a b c", "A b", false},
		{"a B", "A B", true},
		{"a B", "a b B", false},
		{"a", "A", true},
		{"a", "A b", false},
		{"a b b", "A b", false},
		{"b a", "A b", false},
	} {
		if got := hasEdit(count("a b"), count(c.edited), count(c.next)); got != c.want {
			t.Errorf("a b was edited to %q, and the commit has %q: got %t", c.edited, c.next, got)
		}
	}
}

func TestDiscardedDatabaseIsFoundAmongManyWrittenFiles(t *testing.T) {
	n := newNode(t)
	first, next := n.version(files{"app.conf": "a"}), n.version(files{"app.conf": "a", "z.db": "\x00empty"})
	written := files{"z.db": "\x00rows"}
	for i := range 300 {
		written[fmt.Sprint("upload", i)] = "text"
	}
	write(t, n.run("t1", first), written)
	got, err := n.store.FindDiscardedEdit(n.key, next.Digest, func(digest string) (string, error) {
		return map[string]Version{first.Digest: first, next.Digest: next}[digest].Fetch()
	})
	if got != "config/z.db" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}
