// Package tally has the counters that let an index follow the cluster state: it subtracts an old object and adds the
// new one. Nothing remains at a count of zero, so an updated index equals a rebuilt one.
package tally

import (
	"cmp"
	"slices"
)

// Set is a sorted multiset of names.
type Set []Entry

// Entry is a name and how often it was counted.
type Entry struct {
	Name string
	n    int
}

// Other returns the last name that differs from the given one, or "".
func (s Set) Other(name string) string {
	for _, e := range slices.Backward(s) {
		if e.Name != name {
			return e.Name
		}
	}
	return ""
}

// Add adjusts the count of a name. Like append, it may reuse the receiver's storage.
func (s Set) Add(name string, by int) Set {
	at, found := slices.BinarySearchFunc(s, name, func(e Entry, name string) int { return cmp.Compare(e.Name, name) })
	if !found {
		//inplace:ok like append, Add returns the set that replaces its receiver
		s = slices.Insert(s, at, Entry{Name: name})
	}
	if s[at].n += by; s[at].n == 0 {
		//inplace:ok like append, Add returns the set that replaces its receiver
		s = slices.Delete(s, at, at+1)
	}
	return s
}

// AddIn adjusts a set in a map and deletes it when it becomes empty.
func AddIn[K comparable](m map[K]Set, key K, name string, by int) {
	if s := m[key].Add(name, by); len(s) > 0 {
		m[key] = s
	} else {
		delete(m, key)
	}
}

// AddCount adjusts a counter in a map and deletes it at zero.
func AddCount[K comparable](m map[K]int, key K, by int) {
	if m[key] += by; m[key] == 0 {
		delete(m, key)
	}
}
