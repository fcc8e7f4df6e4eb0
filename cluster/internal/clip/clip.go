// Package clip bounds the texts that are stored in the Raft log or quoted in messages.
package clip

import "strings"

// Bytes returns the valid UTF-8 among the first limit bytes of a text, which survives JSON encoding unchanged.
func Bytes(text string, limit int) string {
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}

// Marked is like [Bytes], and appends an ellipsis to a text that was longer.
func Marked(text string, limit int) string {
	if len(text) > limit {
		return Bytes(text, limit) + "…"
	}
	return Bytes(text, limit)
}

// FirstLine is like [Bytes] for the first line of a text, such as a cause that comes from a restricted worker.
func FirstLine(text string, limit int) string {
	line, _, _ := strings.Cut(text, "\n")
	return Bytes(line, limit)
}

// Fitted is like [Marked], but the ellipsis counts toward the limit.
func Fitted(text string, limit int) string {
	if len(text) > limit {
		limit -= len("…")
	}
	return Marked(text, limit)
}
