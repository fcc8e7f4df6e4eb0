package api

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// EventQuery selects events.
type EventQuery struct {
	Stack string    // empty = all
	Actor string    // empty = any actor
	Audit bool      // only requests of users and programs, not the actions of nodes and the leader
	Since time.Time // zero = no limit
	Tail  int       // only this many of the newest stored events; -1 = all
	Watch bool      // also stream new events
	After string    // resume after this EventInfo.Cursor or Raft index; empty = from the start
}

// matches reports whether the query selects an event.
func (q EventQuery) matches(e state.Event) bool {
	return (q.Stack == "" || e.Stack == q.Stack) && (q.Actor == "" || e.Actor == q.Actor) && (!q.Audit || isUserActor(e.Actor)) && !e.Time.Before(q.Since)
}

// actorLeader is the actor of the cluster's own events. Nodes appear as node/ID. No user can have either name.
const actorLeader = "leader"

func isUserActor(actor string) bool {
	return actor != "" && actor != actorLeader && !strings.HasPrefix(actor, "node/")
}

// EventGap is the kind of a synthetic event that precedes the others when events after the cursor
// may have been garbage-collected. It has no cursor, and its reason is ReasonEventGap.
const EventGap = "gap"

// ReasonEventGap is the reason of an [EventGap].
const ReasonEventGap = "events.gap"

// Cursor returns the position of the event in the stream, for [EventQuery.After]. It is valid on
// every node.
func (e EventInfo) Cursor() string {
	if e.Index == 0 { // an EventGap
		return ""
	}
	return fmt.Sprintf("%d:%s", e.Index, e.Key)
}

// eventCursor is a position in commit order. Event keys alone cannot serve as one: they are
// timestamps taken before the proposal, so an event can commit after one with a greater key.
type eventCursor struct {
	index uint64
	key   string // within the entry; empty = after all its events
}

func parseCursor(text string) (eventCursor, error) {
	if text == "" {
		return eventCursor{}, nil
	}
	number, key, _ := strings.Cut(text, ":")
	index, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return eventCursor{}, Invalidf("invalid event cursor %q: use INDEX:KEY or INDEX from an earlier event",
			clip.Marked(text, 100))
	}
	return eventCursor{index: index, key: key}, nil
}

// precedes reports whether an event comes after the cursor.
func (c eventCursor) precedes(index uint64, key string) bool {
	if index == c.index {
		return c.key != "" && key > c.key
	}
	return index > c.index
}

// mayHaveGap reports whether garbage collection may have passed the cursor. It keeps the newest
// KeepEvents of each pool, so each is checked separately.
func (c eventCursor) mayHaveGap(v *state.View, auditOnly bool) bool {
	if c == (eventCursor{}) {
		return false
	}
	kept, newer := map[string]int{}, map[string]int{}
	for key, e := range v.Events.All() {
		kept[e.Value.Pool()]++
		if c.precedes(e.Version, key) {
			newer[e.Value.Pool()]++
		}
	}
	for pool, n := range newer {
		if isListed := pool != "" || !auditOnly; isListed && n >= state.KeepEvents && n == kept[pool] {
			return true
		}
	}
	return false
}

// eventsAfter lists the matching events after a cursor in commit order, preceded by an EventGap
// if some may be lost.
func eventsAfter(v *state.View, c Caller, after eventCursor, q EventQuery) []EventInfo {
	out := []EventInfo{}
	for key, e := range v.Events.All() {
		if after.precedes(e.Version, key) && c.seesEvent(&e.Value) && q.matches(e.Value) {
			if e.Value.Kind == string(OpSourceAdd) { // releases up to 0.5.0 stored a token that was the user of the URL
				e.Value.Reason.Message = manifest.MaskText(e.Value.Reason.Message)
			}
			e.Value.Time = cmp.Or(e.Value.Occurred, e.Value.Time)
			out = append(out, EventInfo{Key: key, Index: e.Version, Event: e.Value})
		}
	}
	slices.SortStableFunc(out, func(a, b EventInfo) int { return cmp.Compare(a.Index, b.Index) })
	if q.Tail >= 0 && len(out) > q.Tail {
		out = out[len(out)-q.Tail:]
	}
	if after.mayHaveGap(v, q.Audit) {
		why := state.Reason{ID: ReasonEventGap,
			Message: "events may be missing: the cursor is older than the retained history"}
		out = slices.Insert(out, 0, EventInfo{Event: state.Event{Time: WallTime(v, v.At), Kind: EventGap, Reason: why}})
	}
	return out
}

// Events lists events in commit order. It ignores q.Watch.
func (r Reader) Events(q EventQuery) ([]EventInfo, error) { return r.eventsIn(r.backend.View(), q) }

func (r Reader) eventsIn(v *state.View, q EventQuery) ([]EventInfo, error) {
	if err := r.caller.authorize("listing events", RoleViewer, stackScope); err != nil {
		return nil, err
	}
	if q.Stack != "" {
		if err := r.caller.reach(q.Stack); err != nil {
			return nil, err
		}
		_, exists := v.Stacks.Get(q.Stack)
		if !exists && len(eventsAfter(v, r.caller, eventCursor{}, EventQuery{Stack: q.Stack, Tail: 1})) == 0 {
			return nil, r.caller.noStack(v, q.Stack)
		}
	}
	after, err := parseCursor(q.After)
	if err != nil {
		return nil, err
	}
	return eventsAfter(v, r.caller, after, q), nil
}

func parseEventQuery(r *http.Request) (q EventQuery, err error) {
	q = EventQuery{
		Stack: r.FormValue("stack"),
		Actor: r.FormValue("actor"),
		Audit: r.FormValue("audit") != "",
		Tail:  -1,
		Watch: r.FormValue("watch") != "",
		After: cmp.Or(r.Header.Get("Last-Event-ID"), r.FormValue("after")),
	}
	if t := r.FormValue("since"); t != "" {
		if q.Since, err = time.Parse(time.RFC3339, t); err != nil {
			return q, Invalidf("invalid since=%q: use a time such as 2006-01-02T15:04:05Z", clip.Marked(t, 40))
		}
	}
	if t := r.FormValue("tail"); t != "" {
		if q.Tail, err = strconv.Atoi(t); err != nil {
			return q, Invalidf("invalid tail=%q: use a number", clip.Marked(t, 20))
		}
	}
	return q, nil
}

// events serves the stored events and, with watch, streams new ones.
func (s *Server) events(w http.ResponseWriter, r *http.Request) error {
	q, err := parseEventQuery(r)
	if err != nil {
		return err
	}
	v := s.cfg.Backend.View()
	list, err := s.readerFor(r).eventsIn(v, q)
	if err != nil {
		return err
	}
	if !q.Watch {
		return reply(w, list)
	}
	ctx, cancel := s.untilClosing(r)
	defer cancel()
	f, err := s.newFeed(w, true)
	if err != nil {
		return err
	}
	after, _ := parseCursor(q.After) // eventsIn has validated it
	q.Tail = -1
	for {
		for _, e := range list {
			if err := f.send("event", e.Cursor(), e); err != nil {
				return err
			}
		}
		if v.Index >= after.index { // otherwise this replica is still behind the client
			after = eventCursor{index: v.Index}
		}
		if v = s.next(ctx, v.Index); v == nil {
			return f.end(ctx)
		}
		list = eventsAfter(v, CallerOf(ctx).at(v), after, q)
	}
}
