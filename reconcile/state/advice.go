package state

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
)

// This file keeps the next step of a reason apart from its cause. A step without particulars belongs in its row.

// separatorLen is the length of the punctuation and the space before a next step.
const separatorLen = len("; ")

// Advise appends a next step to the message: as a sentence if it starts with a capital, and otherwise as a clause.
func (r Reason) Advise(format string, args ...any) Reason {
	step := fmt.Sprintf(format, args...)
	if step == "" {
		return r
	}
	separator := "; "
	if step[0] >= 'A' && step[0] <= 'Z' {
		separator = ". "
	}
	_, earlier := r.Split()
	switch {
	case earlier == "":
		r.Next = step
	case r.Next != "":
		r.Next = earlier + separator + step
	default: // the advice starts in quoted text that declares none, so Split must still search for it
	}
	r.Message += separator + step
	return r
}

// Quote appends the message of another reason, with its next step.
func (r Reason) Quote(other Reason) Reason {
	r.Message += other.Message
	r.Next = cmp.Or(r.Next, other.Next)
	return r
}

// Split divides the message where its next step starts. Only if the reason declares none is the wording searched,
// because the message may be older than log format 8, or quote an error.
func (r Reason) Split() (cause, next string) {
	if r.nextIndex() < 0 {
		r.Next = sentence.Advice(r.Message)
	}
	at := r.nextIndex()
	if at < 0 {
		return r.Message, ""
	}
	return r.Message[:at-separatorLen], r.Message[at:]
}

// nextIndex returns the position of Next in the message, or -1.
func (r Reason) nextIndex() int {
	if at := strings.LastIndex(r.Message, r.Next); r.Next != "" && at >= separatorLen {
		return at
	}
	return -1
}

// SameAs reports whether two reasons are equal apart from Next. Use it to compare with a stored reason, which lacks
// that field before log format 8.
func (r Reason) SameAs(other Reason) bool {
	r.Next = other.Next
	return r == other
}
