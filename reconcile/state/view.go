package state

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// View is an immutable snapshot of the cluster state. The objects it returns are shared and must
// not be modified.
type View struct {
	Index  uint64    // of the last entry applied
	Term   uint64    // of that entry
	At     time.Time // log time
	Format int       // fields of later formats must not be written

	Clusters ClusterTable
	Nodes    NodeTable
	Sources  SourceTable
	Stacks   StackTable
	Releases ReleaseTable
	Specs    SpecTable
	Services ServiceTable
	Retired  RetiredTable
	Tasks    TaskTable
	Reports  ReportTable
	Volumes  VolumeTable
	Networks NetworkTable
	Images   ImageTable
	Secrets  SecretTable
	Events   EventTable
	Tokens   TokenTable
	Removed  RemovedTable
	Access   AccessTable
	Records  RecordTable

	log      []changeRecord // recent changes, oldest first
	logStart uint64         // log is complete after this index
}

type changeRecord struct {
	index      uint64
	table, key string
}

const maxChangeRecords = 8192

func (v *View) recordChange(table, key string) {
	if len(v.log) >= maxChangeRecords {
		v.logStart = v.log[len(v.log)/2-1].index
		v.log = slices.Clone(v.log[len(v.log)/2:])
	}
	// Only the owner of the State appends, so views share the array: each sees its own length of
	// it.
	v.log = append(v.log, changeRecord{v.Index, table, key})
}

// Since returns the sorted keys of a table that changed after the index. complete is false if the
// history does not reach back that far.
func (v *View) Since(index uint64, table string) (keys []string, complete bool) {
	from, _ := slices.BinarySearchFunc(v.log, index+1, func(t changeRecord, i uint64) int {
		return int(int64(t.index) - int64(i))
	})
	for _, t := range v.log[from:] {
		if t.table == table {
			keys = append(keys, t.key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys), index >= v.logStart
}

// FormerSecrets is the key prefix of earlier secret values. They are kept while a stored spec
// refers to them.
const FormerSecrets = ".former/"

// FormerSecret returns the key of an earlier secret value.
func FormerSecret(name, ref string) string { return FormerSecrets + name + "@" + ref }

// SecretOf returns the secret value that a container was accepted with, or the current one if that
// is no longer stored.
func (v *View) SecretOf(use manifest.SecretUse) (key string, e Entry[Secret], ok bool) {
	if e, ok = v.Secrets.Get(use.Secret); e.Value.Ref != use.Ref {
		key = FormerSecret(use.Secret, use.Ref)
		if former, kept := v.Secrets.Get(key); kept {
			return key, former, true
		}
	}
	return use.Secret, e, ok
}

// ReleaseOf returns the newest release of a stack in which a service has the spec, or otherwise the
// applied release. A restarted or rolled-back task uses that release's volume declarations.
func (v *View) ReleaseOf(st *Stack, service, spec string) *Release {
	all := []string{st.Applied.Release}
	if st.Stable != nil {
		all = append(all, st.Stable.Release)
	}
	for _, o := range st.History {
		all = append(all, o.Release)
	}
	for _, id := range all {
		if r := v.Releases.Ref(id); r != nil && r.Value.Services[service] == spec {
			return &r.Value
		}
	}
	fallback := st.Applied // no release has a stable spec that is getting new secrets or a new count
	if svc := v.Services.Ref(ServiceKey(st.Name, service)); svc != nil && svc.Value.Stable == spec {
		fallback = cmp.Or(st.Stable, fallback)
	}
	if r := v.Releases.Ref(fallback.Release); r != nil {
		return &r.Value
	}
	return &Release{}
}

// Readable returns the newest log format that every node reads, apart from those that the log has left behind. self is the
// ID of the calling node.
func (v *View) Readable(self string) int {
	least := Format
	for id, e := range v.Nodes.All() {
		if id != self {
			least = min(least, max(e.Value.Format, 1))
		}
	}
	return max(least, v.Format)
}

// Hash returns the XOR of all object checksums, which is equal on all nodes at the same index. It
// walks the whole state.
func (v *View) Hash() string {
	var all [32]byte
	for _, name := range tableNames {
		for r := range tables[name].records(v) {
			for i, b := range r.sum() {
				all[i] ^= b
			}
		}
	}
	return hex.EncodeToString(all[:])
}

// Entry is an object with its version and write time.
type Entry[T any] struct {
	Version uint64    // index of the entry that wrote it last; 0 = there is no such object
	At      time.Time // log time of that entry
	Value   T
}

// Table holds the objects of one kind by key.
//
// The tables of a [View] are generated concrete types. The methods of a generic type would be compiled again, for each
// kind, in every package that uses a view: https://go.dev/issue/56718.
type Table[T Object] interface {
	// Ref returns the shared entry without copying it, or nil. The caller must not modify it.
	Ref(key string) *Entry[T]
	// Get looks an object up. Where there is none, the entry is zero and ok false.
	Get(key string) (e Entry[T], ok bool)
	// All walks the objects in the order of their keys.
	All() iter.Seq2[string, Entry[T]]
	// Below walks the objects whose key has the prefix, in order.
	Below(prefix string) iter.Seq2[string, Entry[T]]
	// Last returns the object with the greatest key; ok is false when there is none.
	Last() (key string, e Entry[T], ok bool)
}

// TasksOf walks the tasks of a service, whose key is given, in the order of their ids.
func (v *View) TasksOf(service string) iter.Seq2[string, Entry[Task]] {
	return v.tasksWithPrefix(service, 2)
}

// TasksIn walks the tasks in a slot, as [SlotKey] names it.
func (v *View) TasksIn(slot string) iter.Seq2[string, Entry[Task]] { return v.tasksWithPrefix(slot, 1) }

func (v *View) tasksWithPrefix(key string, numbers int) iter.Seq2[string, Entry[Task]] {
	return func(yield func(string, Entry[Task]) bool) {
		for id, t := range v.Tasks.Below(key + ".") {
			if hasNumberedSuffix(id, key, numbers) && !yield(id, t) {
				return
			}
		}
	}
}

// tableOps lets Apply and the snapshot codec treat tables alike.
type tableOps struct {
	version func(v *View, key string) uint64
	set     func(v *View, key string, object json.RawMessage) error
	restore func(v *View, key string, version uint64, at time.Time, object json.RawMessage) error
	records func(v *View) iter.Seq[record]
	// forFormat returns an object without the fields of later formats, or nil if it has none.
	forFormat func(object json.RawMessage, format int) json.RawMessage
}

func tableOpsOf[T Object](of func(*View) *tree) tableOps {
	var zero T
	name := zero.table()
	ref := func(v *View, key string) *Entry[T] {
		found, _ := of(v).get(key).(*Entry[T])
		return found
	}
	put := func(v *View, key string, version uint64, at time.Time, object json.RawMessage) error {
		t := of(v)
		if len(object) == 0 {
			*t = t.delete(key)
			return nil
		}
		e := &Entry[T]{Version: version, At: at}
		if err := decode(object, &e.Value); err != nil {
			return fmt.Errorf("read %s %s: %w", name, key, err)
		}
		if report, ok := any(&e.Value).(*Report); ok && report.Released && t.Has(key) {
			e.At = ref(v, key).At // it stays the time at which the run ended
		}
		*t = t.insert(key, e)
		return nil
	}
	return tableOps{
		version: func(v *View, key string) uint64 {
			if e := ref(v, key); e != nil {
				return e.Version
			}
			return 0
		},
		set: func(v *View, key string, object json.RawMessage) error {
			return put(v, key, v.Index, v.At, object)
		},
		restore:   put,
		forFormat: objectForFormat[T],
		records: func(v *View) iter.Seq[record] {
			return func(yield func(record) bool) {
				of(v).walk("", func(key string, value any) bool {
					e, _ := value.(*Entry[T])
					return yield(record{Table: name, Key: key, Version: e.Version, At: e.At, Object: encodeObject(&e.Value)})
				})
			}
		},
	}
}

// record is one object in a snapshot.
type record struct {
	Table   string          `json:"table"`
	Key     string          `json:"key"`
	Version uint64          `json:"version"`
	At      time.Time       `json:"at"`
	Object  json.RawMessage `json:"object"`
}

// header opens a snapshot.
type header struct {
	Format   int       `json:"format"`
	Index    uint64    `json:"index"`
	Term     uint64    `json:"term"`
	At       time.Time `json:"at"`
	Hash     string    `json:"hash"`
	Requests []request `json:"requests,omitempty"`
}

// sum returns the object's checksum for [View.Hash].
func (r record) sum() [32]byte {
	h := sha256.New()
	fmt.Fprintf(h, "%s\x00%s\x00%d\x00", r.Table, r.Key, r.Version)
	h.Write(r.Object)
	return [32]byte(h.Sum(nil))
}

// request is the stored result of an applied request.
type request struct {
	ID      string `json:"id"`
	Index   uint64 `json:"index"`
	Refused []int  `json:"refused,omitempty"`
}

// Snapshot is a frozen state that can be written as JSON lines, a header and then each object,
// while Apply continues.
type Snapshot struct {
	view     View
	requests []request
}

// Freeze takes a snapshot of the state as it is.
func (s *State) Freeze() *Snapshot {
	snap := &Snapshot{view: s.view}
	for _, id := range s.order {
		snap.requests = append(snap.requests, request{id, s.requests[id].Index, s.requests[id].Refused})
	}
	return snap
}

// Lines walks the snapshot's lines, without their line ends.
func (s *Snapshot) Lines() iter.Seq[[]byte] {
	v := &s.view
	return func(yield func([]byte) bool) {
		h := header{Format: v.Format, Index: v.Index, Term: v.Term, At: v.At, Hash: v.Hash(), Requests: s.requests}
		if !yield(manifest.Canonical(h)) {
			return
		}
		for _, name := range tableNames {
			for r := range tables[name].records(v) {
				if !yield(manifest.Canonical(r)) {
					return
				}
			}
		}
	}
}

// Restore reads what Lines wrote and checks that its hash is the one in the header.
func Restore(lines iter.Seq[[]byte]) (*State, error) {
	s := New()
	var h header
	n := 0
	for line := range lines {
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		if n++; n == 1 {
			if err := decode(line, &h); err != nil {
				return nil, fmt.Errorf("restore snapshot: header: %w: %w", ErrHalt, err)
			}
			if h.Format < 1 || h.Format > Format {
				return nil, fmt.Errorf("restore snapshot: unsupported format %d (this version reads 1 to %d): %w",
					h.Format, Format, ErrHalt)
			}
			continue
		}
		var r record
		if err := decode(line, &r); err != nil {
			return nil, fmt.Errorf("restore snapshot: line %d: %w: %w", n, ErrHalt, err)
		}
		t, ok := tables[r.Table]
		if !ok {
			return nil, fmt.Errorf("restore snapshot: line %d: unknown table %q: %w", n, r.Table, ErrHalt)
		}
		if err := t.restore(&s.view, r.Key, r.Version, r.At, r.Object); err != nil {
			return nil, fmt.Errorf("restore snapshot: line %d: %w: %w", n, ErrHalt, err)
		}
	}
	if n == 0 {
		return nil, fmt.Errorf("restore snapshot: the snapshot is empty: %w", ErrHalt)
	}
	v := &s.view
	v.Index, v.Term, v.At, v.Format, v.logStart = h.Index, h.Term, h.At, h.Format, h.Index
	for _, r := range h.Requests {
		s.remember(r.ID, Result{Index: r.Index, Refused: r.Refused})
	}
	if got := v.Hash(); !strings.EqualFold(got, h.Hash) {
		return nil, fmt.Errorf("restore snapshot: expected hash %s, got %s: the file is damaged", h.Hash, got)
	}
	return s, nil
}

// Keys returns the sorted keys of a map, so that decisions do not depend on iteration order. It
// does not allocate for an empty map.
func Keys[K cmp.Ordered, V any](m map[K]V) []K {
	if len(m) == 0 {
		return nil
	}
	return slices.Sorted(maps.Keys(m))
}

// Rendered reassembles a stack from a release and its specs. It returns false if a part has been
// garbage-collected.
func (v *View) Rendered(release string) (manifest.Stack, bool) {
	r, ok := v.Releases.Get(release)
	if !ok {
		return manifest.Stack{}, false
	}
	out := r.Value.Stack
	for _, name := range r.Value.Names() {
		s, ok := v.Specs.Get(r.Value.Services[name])
		if !ok {
			return manifest.Stack{}, false
		}
		out.Services = append(out.Services, s.Value.Service)
	}
	return out, true
}

// ServiceSpec returns the spec with a hash, or an empty one if there is none. The caller must not modify it.
func (v *View) ServiceSpec(hash string) *manifest.Service {
	if e := v.Specs.Ref(hash); e != nil {
		return &e.Value.Service
	}
	return &manifest.Service{}
}

// NodeName returns the name of a current or removed node, or its ID if it has none.
func (v *View) NodeName(id string) string {
	e, _ := v.Nodes.Get(id)
	r, _ := v.Removed.Get(id)
	return cmp.Or(e.Value.Name, r.Value.Name, id)
}
