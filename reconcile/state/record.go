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

func (Record) table() string { return "records" }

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
func (r Records[T]) Get(v *View, name string) (e Entry[T], ok bool) {
	stored, _ := v.Records.Get(r.Key(name))
	e.Version, e.At = stored.Version, stored.At
	if stored.Version == 0 {
		return e, false
	}
	value := new(T)
	if json.Unmarshal(stored.Value.Data, value) != nil {
		salvager, canSalvage := any(value).(Salvager)
		if !canSalvage {
			return e, false
		}
		salvager.Salvage(v, name, stored.Value.Data)
	}
	e.Value = *value
	return e, true
}

// Has reports whether a record exists with the value, apart from fields that this build does not know.
func (r Records[T]) Has(v *View, name string, value T) bool {
	e, ok := r.Get(v, name)
	return ok && bytes.Equal(manifest.Canonical(e.Value), manifest.Canonical(value))
}

// HasUnreadable reports whether some record of this kind cannot be decoded.
func (r Records[T]) HasUnreadable(v *View) bool {
	for key, e := range v.Records.Below(r.Key("")) {
		if !e.Value.IsReadable(key) {
			return true
		}
	}
	return false
}

// Below decodes the records whose names have the prefix, in name order.
func (r Records[T]) Below(v *View, prefix string) iter.Seq2[string, Entry[T]] {
	return func(yield func(string, Entry[T]) bool) {
		for key := range v.Records.Below(r.Key(prefix)) {
			name := key[len(r)+1:]
			if e, ok := r.Get(v, name); ok && !yield(name, e) {
				return
			}
		}
	}
}

// All decodes all records of this kind, in name order.
func (r Records[T]) All(v *View) iter.Seq2[string, Entry[T]] { return r.Below(v, "") }

// Changed reports whether a record of this kind may have changed after an index.
func (r Records[T]) Changed(v *View, after uint64) bool {
	keys, complete := v.Since(after, "records")
	isOwn := func(key string) bool { return strings.HasPrefix(key, r.Key("")) }
	return after == 0 || !complete || slices.ContainsFunc(keys, isOwn)
}

// Put returns the change that replaces a version of a record; version 0 creates it.
func (r Records[T]) Put(name string, version uint64, value T) Change {
	return Put(r.Key(name), version, Record{Data: manifest.Canonical(value)})
}

// Set returns the change that writes a record without a version check.
func (r Records[T]) Set(name string, value T) Change {
	return Set(r.Key(name), Record{Data: manifest.Canonical(value)})
}

// Delete returns the change that removes a version of a record.
func (r Records[T]) Delete(name string, version uint64) Change {
	return Delete[Record](r.Key(name), version)
}

// HasRecords reports whether a command needs [RecordsFormat] because it changes a record.
func (c Command) HasRecords() bool {
	return slices.ContainsFunc(c.Items, func(item Item) bool {
		return slices.ContainsFunc(item, func(change Change) bool { return change.Table == "records" })
	})
}
