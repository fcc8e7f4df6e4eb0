package address

import (
	"testing"
	"time"
)

func TestAdvance(t *testing.T) {
	now := time.Unix(1000, 0)
	held := lease{Holder: "b", Epoch: 7, Assigned: now.Add(-time.Hour), Taken: now.Add(-time.Hour), Successor: "c", WasHeld: true}
	untaken := lease{Holder: "b", Epoch: 7, Assigned: now.Add(-takeTimeout), Previous: "a"}
	moving := lease{Holder: "b", Epoch: 7, Assigned: now, Taken: now, Previous: "a"}
	up, draining := candidate{rank: ready}, candidate{rank: usable}
	for name, c := range map[string]struct {
		lease            lease
		a, b, c          candidate
		holder, previous string
	}{
		"new":                        {lease{}, candidate{}, up, up, "b", ""},
		"no failback":                {held, up, up, up, "b", ""},
		"drain is planned":           {held, up, draining, up, "c", "b"},
		"drain of every node":        {held, draining, draining, draining, "b", ""},
		"loss":                       {held, up, candidate{}, up, "c", ""},
		"loss, rest draining":        {held, draining, candidate{}, candidate{}, "a", ""},
		"loss of every node":         {held, candidate{}, candidate{}, candidate{}, "b", ""},
		"silent":                     {held, up, up, candidate{report{Silent: 7}, ready}, "c", ""},
		"silent in an earlier epoch": {held, up, up, candidate{report{Silent: 6}, ready}, "b", ""},
		"successor does not respond": {untaken, draining, up, up, "c", "a"},
		"handover falls back":        {untaken, draining, up, candidate{}, "a", ""},
		"in use elsewhere":           {untaken, up, candidate{report{Conflict: "mac"}, ready}, up, "b", "a"},
		"one handover at a time":     {moving, draining, draining, up, "b", "a"},
	} {
		got := c.lease.advance(map[string]candidate{"a": c.a, "b": c.b, "c": c.c}, now, 20)
		if got.Holder != c.holder || got.Previous != c.previous || got.Successor == got.Holder {
			t.Errorf("%s: got %+v; want holder %q after %q", name, got, c.holder, c.previous)
		}
		if isMoved := got.Holder != c.lease.Holder; isMoved != (got.Epoch != c.lease.Epoch) || isMoved && !got.Taken.IsZero() {
			t.Errorf("%s: only a move begins an epoch, which is unconfirmed: %+v", name, got)
		}
	}
}
