package tasklog

import (
	"os"
	"strings"
	"testing"
	"time"
)

func TestBeforeFailure(t *testing.T) {
	// Each attempt is a list of lines. At "|" it is told to stop.
	for name, c := range map[string]struct {
		attempts    []string
		isRestarted bool
		want        string
	}{
		"crashed":                 {[]string{"a b"}, false, "a b"},
		"stopped":                 {[]string{"a b | bye"}, false, "a b"},
		"crashed and restarted":   {[]string{"a b", "hello"}, true, "a b"},
		"crashed and rolled back": {[]string{"a b", "hello | bye"}, false, "a b"},
		"crashed again":           {[]string{"a b", "c d"}, false, "c d"},
		"stopped twice":           {[]string{"a | bye", "b | bye", "c | bye"}, false, "c"},
	} {
		dir := t.TempDir()
		for i, lines := range c.attempts {
			var records []byte
			for _, line := range strings.Fields(lines) {
				var err error
				if line == "|" {
					err = MarkStop(dir)
				} else {
					records = appendRecord(records, time.Now(), Stdout, false, []byte(line))
					err = os.WriteFile(segment{attempt: i + 1, number: 1}.path(dir), records, fileMode)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		var got []string
		err := Read(t.Context(), dir, BeforeFailure(dir, Query{Tail: 5}, c.isRestarted), func(e Entry) error {
			got = append(got, string(e.Text))
			return nil
		})
		if err != nil || strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, c.want)
		}
	}
}
