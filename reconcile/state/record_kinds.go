package state

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets builds of different ages share records: it finds those that this build cannot read, and keeps the
// fields that it does not know.

// RecordKind is a [Records] value of any type.
type RecordKind interface {
	kind() (name string, of reflect.Type)
}

func (r Records[T]) kind() (string, reflect.Type) { return string(r), reflect.TypeFor[T]() }

// AnyNode is the node in the declaration of a kind whose records on nodes have another type than its other records.
const AnyNode = "*"

// recordTypes has the type of each declared kind. It changes only during initialization.
var recordTypes = map[string]reflect.Type{}

// Declare registers kinds of records. The package that defines a kind must declare it in its init function.
func Declare(kinds ...RecordKind) {
	for _, k := range kinds {
		name, of := k.kind()
		if other := recordTypes[name]; other != nil && other != of {
			panic(fmt.Sprintf("state: record kind %s is declared as %s and as %s", name, other, of))
		}
		recordTypes[name] = of
	}
}

// DeclaredRecords returns the type of each declared kind.
func DeclaredRecords() map[string]reflect.Type { return maps.Clone(recordTypes) }

// decodeRecord decodes a record as its declared type. It returns nil for an unknown kind.
func decodeRecord(key string, data []byte) (any, error) {
	node, isOnNode := RecordNode(key)
	if isOnNode {
		key = strings.TrimPrefix(key, NodeRecords(node))
	}
	kind, _, _ := strings.Cut(key, "/")
	of := recordTypes[kind]
	if own := recordTypes[NodeRecords(AnyNode)+kind]; isOnNode && own != nil {
		of = own
	}
	if of == nil {
		return nil, nil
	}
	value := reflect.New(of).Interface()
	return value, json.Unmarshal(data, value)
}

// IsReadable reports whether a record has the type of its kind. Kinds that only a newer build knows count as readable.
func (r Record) IsReadable(key string) bool {
	_, err := decodeRecord(key, r.Data)
	return err == nil
}

// withUnknownFields returns next plus the fields of the stored record that this build does not know.
func (r Record) withUnknownFields(key string, next Record) Record {
	value, err := decodeRecord(key, r.Data)
	if value == nil || err != nil {
		return next
	}
	return Record{Data: mergeUnknown(r.Data, manifest.Canonical(value), next.Data)}
}

// mergeUnknown adds to next what stored has and known lacks. known is stored after a round trip through its Go type.
// List items have no identity, so an item keeps its unknown fields only while its known ones are unchanged.
func mergeUnknown(stored, known, next json.RawMessage) json.RawMessage {
	if bytes.Equal(stored, known) {
		return next
	}
	if bytes.Equal(known, next) {
		return stored
	}
	if s, k, n, ok := decodeAll[map[string]json.RawMessage](stored, known, next); ok && n != nil {
		for _, name := range Keys(s) {
			switch {
			case n[name] != nil:
				n[name] = mergeUnknown(s[name], k[name], n[name])
			case k[name] == nil:
				n[name] = s[name]
			}
		}
		return manifest.Canonical(n)
	}
	if s, k, n, ok := decodeAll[[]json.RawMessage](stored, known, next); ok && len(s) == len(k) {
		for i, item := range n {
			if at := slices.IndexFunc(k, func(old json.RawMessage) bool { return bytes.Equal(old, item) }); at >= 0 {
				n[i], k[at] = s[at], nil
			}
		}
		return manifest.Canonical(n)
	}
	return next
}

// decodeAll decodes three values of one type. known may be absent, which gives the zero value.
func decodeAll[T any](stored, known, next json.RawMessage) (s, k, n T, ok bool) {
	ok = json.Unmarshal(stored, &s) == nil && json.Unmarshal(next, &n) == nil &&
		(known == nil || json.Unmarshal(known, &k) == nil)
	return s, k, n, ok
}
