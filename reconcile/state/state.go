// Package state is the replicated state machine: the leader's decisions and the nodes' reports.
//
// A [Command] carries whole objects and the versions they replace. Raft orders the commands, every
// node calls [State.Apply] for each, and readers take a [View], a cheap immutable snapshot.
//
// Apply only does compare-and-set. It refuses an item with a stale version and applies the others.
// All rules live in package reconcile, so a new version never interprets an old log differently. An
// unknown format, table or field halts the state machine ([ErrHalt]), but containers keep running.
//
// A table holds objects of one kind by key. An object's version is the index of the entry that last
// wrote it. Log time is the timestamp in the entries; it is monotonic and advances only while there
// is a leader.
package state

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"time"
)

// MaxEntry is the largest command that may be proposed, in bytes.
const MaxEntry = 256 << 10

// Batch is the target total of [Change.Size] per entry. The rest of [MaxEntry] is headroom.
const Batch = MaxEntry * 3 / 4

// ErrHalt is wrapped by Apply's error when an entry can't be read by this build. Nothing after it
// may be applied.
var ErrHalt = errors.New("this version cannot read the Raft log: upgrade gitopsd on this node")

// Command is one entry of the log.
type Command struct {
	Format  int       `json:"format"`            // 0 means 1; a newer format raises the log's
	Term    uint64    `json:"term,omitempty"`    // required term; 0 means any
	Request string    `json:"request,omitempty"` // idempotency key
	At      time.Time `json:"at"`                // log time of the proposal
	Actor   string    `json:"actor,omitempty"`   // leader, node/ID or a user
	Items   []Item    `json:"items"`
}

// Item is a set of changes that are applied atomically.
type Item []Change

// Change replaces one object.
type Change struct {
	Table   string          `json:"table"`
	Key     string          `json:"key"`
	Version uint64          `json:"version"`          // the version it replaces; 0 = there must be none
	Object  json.RawMessage `json:"object,omitempty"` // absent = remove
	Force   bool            `json:"force,omitempty"`  // skip the version check; for single-writer objects
}

// Size is about how many bytes of an entry the change takes.
func (c Change) Size() int { return len(c.Object) + len(c.Key) + 64 }

// Result is the outcome of applying a command.
type Result struct {
	Index   uint64 `json:"index"`
	Refused []int  `json:"refused,omitempty"` // items whose versions were not current, by position
	Stale   bool   `json:"stale,omitempty"`   // the whole command: it was decided in another term
	Again   bool   `json:"again,omitempty"`   // the request had been applied before; Index is that of the first time
}

// Put makes the change that writes an object, replacing the version given.
func Put[T Object](key string, version uint64, obj T) Change { return PutRef(key, version, &obj) }

// PutRef is [Put] without copying the object. It encodes the object immediately.
func PutRef[T Object](key string, version uint64, obj *T) Change {
	return Change{Table: (*obj).table(), Key: key, Version: version, Object: encodeObject(obj)}
}

// Set makes the change that writes an object without a version check.
func Set[T Object](key string, obj T) Change {
	return Change{Table: obj.table(), Key: key, Object: encodeObject(&obj), Force: true}
}

// Delete makes the change that removes an object of the version given.
func Delete[T Object](key string, version uint64) Change {
	var obj T
	return Change{Table: obj.table(), Key: key, Version: version}
}

// State applies the log. One goroutine owns it; views may go anywhere.
type State struct {
	view     View
	requests map[string]Result // results of the last keepRequests requests, by ID
	order    []string          // their IDs, oldest first
}

const keepRequests = 4096

// New is the state before the first entry.
func New() *State {
	return &State{view: View{Format: 1}, requests: map[string]Result{}}
}

// Fork returns an independent state that starts from a view, for dry runs.
func Fork(v *View) *State {
	s := New()
	s.view = *v
	s.view.log = slices.Clone(v.log)
	return s
}

// View returns a snapshot as of the last applied entry.
func (s *State) View() *View {
	v := s.view
	return &v
}

// Apply takes one entry of the log. index must grow; term is the entry's own. An error wraps
// ErrHalt: the entry was not applied and no later one may be.
func (s *State) Apply(index, term uint64, data []byte) (Result, error) {
	cmd, err := decodeEnvelope(data)
	if err != nil {
		return Result{}, fmt.Errorf("apply entry %d: %w: %w", index, ErrHalt, err)
	}
	v := &s.view
	first, repeated := s.requests[cmd.Request]
	switch {
	case cmd.Request != "" && repeated:
		v.Index = index
		first.Again = true
		return first, nil
	case cmd.Term != 0 && cmd.Term != term:
		v.Index = index
		return Result{Index: index, Stale: true}, nil
	}
	res, err := s.commit(index, term, cmd.At, cmd.Items)
	if err != nil {
		return Result{}, fmt.Errorf("apply entry %d: %w: %w", index, ErrHalt, err)
	}
	v.Format = max(v.Format, cmd.Format)
	s.remember(cmd.Request, res)
	return res, nil
}

// commit applies items at an index. On error, the state is unchanged.
func (s *State) commit(index, term uint64, at time.Time, items []Item) (Result, error) {
	res := Result{Index: index}
	next := s.view
	next.Index, next.Term = index, term
	if at.After(next.At) {
		next.At = at
	}
	for i, item := range items {
		ok, err := next.apply(item)
		if err != nil {
			return Result{}, err
		}
		if !ok {
			res.Refused = append(res.Refused, i)
		}
	}
	s.view = next
	return res, nil
}

// Try applies items to a fork as its next entry, without a size limit.
func (s *State) Try(at time.Time, items []Item) (Result, error) {
	return s.commit(s.view.Index+1, s.view.Term, at, items)
}

// Answer returns the result of a recent request.
func (s *State) Answer(request string) (Result, bool) {
	res, ok := s.requests[request]
	return res, ok
}

func (s *State) remember(request string, first Result) {
	if request == "" {
		return
	}
	s.requests[request] = first
	s.order = append(s.order, request)
	if len(s.order) > keepRequests {
		delete(s.requests, s.order[0])
		s.order = s.order[1:] // append moves it to a new array now and then
	}
}

// apply applies one item. It returns false if a version is stale.
func (v *View) apply(item Item) (bool, error) {
	for _, c := range item {
		t, ok := tables[c.Table]
		if !ok {
			return false, fmt.Errorf("unknown table %q", c.Table)
		}
		if !c.Force && t.version(v, c.Key) != c.Version {
			return false, nil
		}
	}
	for _, c := range item {
		if err := tables[c.Table].set(v, c.Key, c.Object); err != nil {
			return false, err
		}
		v.recordChange(c.Table, c.Key)
	}
	return true, nil
}

// Encode writes a command as a log entry.
func Encode(c Command) ([]byte, error) {
	c.Format = max(c.Format, 1)
	b, err := json.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode command: %w", err)
	}
	if len(b) > MaxEntry {
		return nil, fmt.Errorf("encode command: %d bytes exceed the entry limit of %d", len(b), MaxEntry)
	}
	return b, nil
}

// Decode parses an entry and its objects as strictly as Apply does. Validate forwarded entries with
// it before proposing them, because an unreadable entry halts every node.
func Decode(data []byte) (Command, error) {
	c, err := decodeEnvelope(data)
	if err != nil {
		return c, err
	}
	for _, item := range c.Items {
		for _, change := range item {
			t, known := tables[change.Table]
			if !known {
				return c, fmt.Errorf("decode command: unknown table %q", change.Table)
			}
			if err := t.set(&View{}, change.Key, change.Object); err != nil {
				return c, fmt.Errorf("decode command: %w", err)
			}
		}
	}
	return c, nil
}

func decodeEnvelope(data []byte) (c Command, err error) {
	if err := decode(data, &c); err != nil {
		return c, fmt.Errorf("decode command: %w", err)
	}
	if c.Format < 1 || c.Format > Format {
		return c, fmt.Errorf("decode command: unsupported format %d (this version reads 1 to %d)", c.Format, Format)
	}
	return c, nil
}

// strictJSON decodes like encoding/json in half the time, and rejects unknown fields.
var strictJSON = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsonv2.RejectUnknownMembers(true))

func decode(data []byte, into any) error { return jsonv2.Unmarshal(data, into, strictJSON) }
