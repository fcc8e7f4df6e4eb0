package state

import (
	"bytes"
	"encoding/json"
	"iter"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Record is a setting or status that belongs to one feature. Its key is "KIND/NAME". The state
// machine does not interpret it, so a feature can add a field without a new log format. Each kind must be
// registered with [Declare].
type Record struct {
	Data json.RawMessage `json:"data,omitempty"`
}

// NodeRecords returns the key prefix of the only records that a worker may write.
func NodeRecords(node string) string { return "node/" + node + "/" }

// RecordNode returns the node that may write a record, if the key is among its [NodeRecords].
func RecordNode(key string) (node string, ok bool) {
	rest, ok := strings.CutPrefix(key, "node/")
	node, _, _ = strings.Cut(rest, "/")
	return node, ok
}

// Records gives typed access to the records of one kind. Its value is the kind, such as "notify".
type Records[T any] string

// OnNode returns the records of this kind that a node writes about itself.
func (r Records[T]) OnNode(node string) Records[T] { return Records[T](NodeRecords(node)) + r }

// Key returns the table key of a record.
func (r Records[T]) Key(name string) string { return string(r) + "/" + name }

// Salvager is implemented by the types of records that restrict something. Such a record must stay in force when it
// cannot be decoded.
type Salvager interface {
	// Salvage sets the value to the safe reading of an unreadable record.
	Salvage(v *View, name string, data []byte)
}

// Get decodes a record. If it is missing, or is not a T and T is no [Salvager], ok is false; the entry's version can be
// passed to Put either way.
//
//go:noinline
func (r Records[T]) Get(v *View, name string) (e Entry[T], ok bool) {
	stored := recordKind(r).find(v, name)
	if stored == nil {
		return e, false
	}
	e.Version = stored.Version
	e.At = stored.At
	value := new(T)
	if !stored.Value.decode(v, name, value) {
		return e, false
	}
	e.Value = *value
	return e, true
}

// Has reports whether a record exists with the value, apart from fields that this build does not know.
//
//go:noinline
func (r Records[T]) Has(v *View, name string, value T) bool {
	return recordKind(r).has(v, name, value, new(T))
}

// HasUnreadable reports whether some record of this kind cannot be decoded.
func (r Records[T]) HasUnreadable(v *View) bool { return recordKind(r).hasUnreadable(v) }

// Below decodes the records whose names have the prefix, in name order.
//
//go:noinline
func (r Records[T]) Below(v *View, prefix string) iter.Seq2[string, Entry[T]] {
	return func(yield func(string, Entry[T]) bool) {
		v.Records.walk(r.Key(prefix), func(key string, _ any) bool {
			name := key[len(r)+1:]
			e, ok := r.Get(v, name)
			return !ok || yield(name, e)
		})
	}
}

// All decodes all records of this kind, in name order.
func (r Records[T]) All(v *View) iter.Seq2[string, Entry[T]] { return r.Below(v, "") }

// Changed reports whether a record of this kind may have changed after an index.
func (r Records[T]) Changed(v *View, after uint64) bool { return recordKind(r).changed(v, after) }

// Put returns the change that replaces a version of a record; version 0 creates it.
//
//go:noinline
func (r Records[T]) Put(name string, version uint64, value T) Change {
	return recordKind(r).put(name, version, value)
}

// Set returns the change that writes a record without a version check.
//
//go:noinline
func (r Records[T]) Set(name string, value T) Change { return recordKind(r).set(name, value) }

// Delete returns the change that removes a version of a record.
func (r Records[T]) Delete(name string, version uint64) Change {
	return recordKind(r).delete(name, version)
}

// recordKind does the work of [Records]. The compiler builds every method of a generic type three times for each
// instance, in each package that uses it, so those methods only convert types, and little is inlined.
type recordKind string

func (k recordKind) key(name string) string { return string(k) + "/" + name }

//go:noinline
func (k recordKind) find(v *View, name string) *Entry[Record] { return v.Records.Ref(k.key(name)) }

// decode fills the value to which into points, and reports whether it is usable.
func (r Record) decode(v *View, name string, into any) bool {
	if json.Unmarshal(r.Data, into) == nil {
		return true
	}
	salvager, canSalvage := into.(Salvager)
	if canSalvage {
		salvager.Salvage(v, name, r.Data)
	}
	return canSalvage
}

func (k recordKind) has(v *View, name string, value, scratch any) bool {
	stored := k.find(v, name)
	isReadable := stored != nil && stored.Value.decode(v, name, scratch)
	return isReadable && bytes.Equal(manifest.Canonical(scratch), manifest.Canonical(value))
}

func (k recordKind) hasUnreadable(v *View) bool {
	for key, e := range v.Records.Below(k.key("")) {
		if !e.Value.IsReadable(key) {
			return true
		}
	}
	return false
}

func (k recordKind) changed(v *View, after uint64) bool {
	keys, complete := v.Since(after, "records")
	isOwn := func(key string) bool { return strings.HasPrefix(key, k.key("")) }
	return after == 0 || !complete || slices.ContainsFunc(keys, isOwn)
}

func (k recordKind) put(name string, version uint64, value any) Change {
	return Put(k.key(name), version, Record{Data: manifest.Canonical(value)})
}

func (k recordKind) set(name string, value any) Change {
	return Set(k.key(name), Record{Data: manifest.Canonical(value)})
}

//go:noinline
func (k recordKind) delete(name string, version uint64) Change {
	return Delete[Record](k.key(name), version)
}

// HasRecords reports whether a command needs [RecordsFormat] because it changes a record.
func (c Command) HasRecords() bool {
	return slices.ContainsFunc(c.Items, func(item Item) bool {
		return slices.ContainsFunc(item, func(change Change) bool { return change.Table == "records" })
	})
}
