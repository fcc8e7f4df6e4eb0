package api

import (
	"io"
	"slices"
	"strconv"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
)

// commitEvents writes one Raft entry with an event for each number, which is its key and its kind.
func (f *fake) commitEvents(t *testing.T, numbers ...int) {
	var changes []state.Change
	for _, n := range numbers {
		changes = append(changes, state.Set(state.EventKey(noon, n), state.Event{Kind: strconv.Itoa(n)}))
	}
	f.apply(t, changes...)
}

func TestEventsResumeInCommitOrder(t *testing.T) {
	f := newFake()
	f.commitEvents(t, 5, 6)
	f.commitEvents(t, 2) // stamped earlier, committed later
	f.commitEvents(t, 8)
	c := serve(t, f)
	for cursor, want := range map[string]string{
		"":                             "5628",
		"1":                            "28",
		"3":                            "",
		"1:" + state.EventKey(noon, 5): "628",
		"2:" + state.EventKey(noon, 2): "8",
	} {
		list, err := c.Events(t.Context(), EventQuery{After: cursor, Tail: -1})
		got := ""
		for _, e := range list {
			got += e.Kind
		}
		if err != nil || got != want {
			t.Errorf("after %q: got %q, %v; want %q", cursor, got, err, want)
		}
	}
	if _, err := c.Events(t.Context(), EventQuery{After: "yesterday"}); KindOf(err) != Invalid {
		t.Errorf("invalid cursor: %v", err)
	}
	got := ""
	err := c.WatchEvents(t.Context(), EventQuery{After: "2:" + state.EventKey(noon, 2), Tail: -1},
		func(e EventInfo) error {
			switch got += e.Kind; e.Kind {
			case "8":
				f.commitEvents(t, 1)
				f.commitEvents(t, 9)
			case "9":
				return io.EOF
			}
			return nil
		})
	if got != "819" {
		t.Errorf("the stream delivered %q, %v; want 819", got, err)
	}
}

func TestEventsReportAGap(t *testing.T) {
	f := newFake()
	f.commitEvents(t, 0)
	f.commitEvents(t, 1)
	var numbers []int
	for n := range state.KeepEvents {
		numbers = append(numbers, n+2)
	}
	f.commitEvents(t, numbers...)
	hasGap := func(q EventQuery) bool {
		list, err := NewReader(f, nil, viewer).Events(q)
		if err != nil {
			t.Fatal(err)
		}
		return len(list) > 0 && list[0].Kind == EventGap
	}
	if hasGap(EventQuery{After: "1"}) {
		t.Error("a gap is reported before garbage collection")
	}
	f.apply(t, slices.Concat(gc.Collect(f.View()).Items...)...)
	for q, want := range map[EventQuery]bool{
		{After: "1"}:              true,
		{After: "1", Audit: true}: false,
		{After: "3"}:              false,
		{}:                        false,
	} {
		if got := hasGap(q); got != want {
			t.Errorf("%+v: gap = %v", q, got)
		}
	}
}
