package tasklog

import (
	"slices"
	"strings"
	"testing"
)

func TestTailCountsLongLinesOnce(t *testing.T) {
	lengths := []int{2*MaxText + 1, 3, MaxText, MaxText - 1, 5 * MaxText / 2}
	dir := t.TempDir()
	w := create(t, dir, Options{})
	splitter := NewSplitter(w, Stdout)
	for _, length := range lengths {
		for text := strings.Repeat("x", length) + "\n"; text != ""; {
			n := copy(splitter.Space(), text)
			splitter.Take(noon, n)
			text = text[n:]
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	for tail := 1; tail <= len(lengths)+1; tail++ {
		var got []int
		length := 0
		err := Read(t.Context(), dir, Query{Tail: tail}, func(e Entry) error {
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
