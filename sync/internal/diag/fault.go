// Package diag collects the problems of one stack while it is read, and enforces the stack's size limits. It also
// has the helpers for messages: shortened values and spelling suggestions.
package diag

import (
	"bytes"
	"fmt"
)

// Fault is an error in one file, before it becomes a [manifest.Problem].
type Fault struct {
	Line    int
	Path    string // dotted path of the value; may be empty
	Rule    string
	Message string
}

// Faultf returns a fault with a formatted message.
func Faultf(line int, rule, format string, args ...any) *Fault {
	return &Fault{Line: line, Rule: rule, Message: fmt.Sprintf(format, args...)}
}

// At sets the path of the value and returns the fault.
func (f *Fault) At(path string) *Fault {
	f.Path = path
	return f
}

// LineAt returns the number of the line that contains a byte offset.
func LineAt(data []byte, offset int) int {
	return 1 + bytes.Count(data[:min(offset, len(data))], []byte("\n"))
}
