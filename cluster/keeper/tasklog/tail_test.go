package tasklog

import (
	"slices"
	"strings"
	"testing"
)

func TestTailCountsLongLinesOnce(t *testing.T) {
	t.Run("in one file", func(t *testing.T) { testTail(t, Options{}, Query{}) })
	t.Run("across files", func(t *testing.T) { testTail(t, Options{MaxSize: minSize, MaxFiles: 20}, Query{}) })
	t.Run("until a time", func(t *testing.T) { testTail(t, Options{}, Query{Until: noon}) })
}

func testTail(t *testing.T, o Options, q Query) {
	t.Helper()
	lengths := []int{2*MaxText + 1, 3, 9 * MaxText, MaxText, MaxText - 1, 5 * MaxText / 2}
	dir := t.TempDir()
	w := create(t, dir, o)
	splitter := NewSplitter(w, Stdout)
	for _, length := range lengths {
		for text := strings.Repeat("x", length) + "\n"; text != ""; {
			n := copy(splitter.Space(), text)
			splitter.Take(noon, n)
			text = text[n:]
			w.Flush()
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	for tail := 1; tail <= len(lengths)+1; tail++ {
		var got []int
		length := 0
		q.Tail = tail
		err := Read(t.Context(), dir, q, func(e Entry) error {
			if length += len(e.Text); !e.Partial {
				got = append(got, length)
				length = 0
			}
			return nil
		})
		if want := lengths[max(0, len(lengths)-tail):]; err != nil || !slices.Equal(got, want) {
			t.Errorf("the last %d lines have the lengths %v (%v), want %v", tail, got, err, want)
		}
	}
}
