package state

import (
	"bytes"
	"fmt"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file and fields_gen.go encode tasks and services without reflection, which would take a quarter of the time
// to decide many rollouts. The output equals that of [manifest.Canonical].

// encodeObject returns an object's canonical JSON.
func encodeObject[T Object](obj *T) []byte {
	var room [1024]byte // most objects fit, leaving a single allocation
	switch o := any(obj).(type) {
	case *Task:
		return bytes.Clone(writer(room[:0]).task(o))
	case *Service:
		return bytes.Clone(writer(room[:0]).service(o))
	}
	return manifest.Canonical(obj)
}

// writer appends JSON to a buffer.
type writer []byte

func (w writer) key(name string) writer {
	if w[len(w)-1] != '{' {
		w = append(w, ',')
	}
	return append(append(append(w, '"'), name...), '"', ':')
}

func (w writer) text(s string) writer {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return w.value(s)
		}
	}
	return append(append(append(w, '"'), s...), '"')
}

func (w writer) texts(m map[string]string) writer {
	w = append(w, '{')
	for _, k := range Keys(m) {
		if w[len(w)-1] != '{' {
			w = append(w, ',')
		}
		w = append(w.text(k), ':').text(m[k])
	}
	return append(w, '}')
}

func (w writer) number(n int) writer   { return strconv.AppendInt(w, int64(n), 10) }
func (w writer) boolean(b bool) writer { return strconv.AppendBool(w, b) }
func (w writer) value(v any) writer    { return append(w, manifest.Canonical(v)...) }

func (w writer) time(t time.Time) writer {
	out, err := t.AppendText(append(w, '"'))
	if err != nil {
		panic(fmt.Sprintf("state: write a time: %v", err)) // as Canonical does
	}
	return append(out, '"')
}
