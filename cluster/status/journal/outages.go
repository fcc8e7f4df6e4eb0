package journal

import (
	"slices"
	"time"
)

// This file keeps the outages of an entry, their number and their total length in step.

// minService is how long something must work for its next failure to be another outage.
const minService = 10 * time.Second

// Last returns the latest occurrence of an entry, which has no end while it lasts.
func (e *Entry) Last() Span {
	if len(e.Outages) == 0 || !e.Ended.IsZero() {
		return Span{e.Latest, e.Ended}
	}
	return e.Outages[len(e.Outages)-1]
}

// Lasts reports whether an entry exists, and its latest occurrence has not ended.
func (e *Entry) Lasts() bool { return e.Count > 0 && e.Last().Ended.IsZero() }

// Begin opens an occurrence, or continues the last one if that has only just ended.
func (e *Entry) Begin(at time.Time) {
	if last := e.Last(); e.Count > 0 && at.Sub(last.Ended) < minService {
		e.Seconds -= last.seconds()
		at = last.Began
	} else {
		e.Count++
	}
	e.Ended = time.Time{}
	e.Latest = at
	e.setLast(Span{Began: at})
}

// End closes the latest occurrence. The entry itself may stay open.
func (e *Entry) End(at time.Time) {
	last := Span{e.Latest, slices.MaxFunc([]time.Time{e.Latest, at}, time.Time.Compare)}
	e.Seconds += last.seconds()
	e.setLast(last)
}

// Restart forgets the occurrences so far, which were of a lesser fault, and opens one.
func (e *Entry) Restart(at time.Time) {
	e.Outages, e.Count, e.Seconds = nil, 0, 0
	e.Begin(at)
}

// Backdate moves the start of an entry and of its first occurrence to an earlier time.
func (e *Entry) Backdate(to time.Time) {
	e.Began = to
	if len(e.Outages) != e.Count {
		return
	}
	first := e.Outages[0]
	e.Outages = slices.Concat([]Span{{to, first.Ended}}, e.Outages[1:])
	e.Latest = e.Outages[len(e.Outages)-1].Began
	if !first.Ended.IsZero() {
		e.Seconds += Span{to, first.Began}.seconds()
	}
}

// setLast replaces the occurrence with the same start, or adds one.
func (e *Entry) setLast(last Span) {
	earlier := slices.DeleteFunc(slices.Clone(e.Outages), func(s Span) bool { return s.Began.Equal(last.Began) })
	e.Outages = slices.Concat(earlier[max(0, len(earlier)+1-MaxOutages):], []Span{last})
}

func (s Span) seconds() int { return int(s.Ended.Sub(s.Began).Round(time.Second).Seconds()) }
