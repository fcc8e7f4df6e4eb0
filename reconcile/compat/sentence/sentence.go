// Package sentence parses the messages of the releases up to 0.3.0, which had no cause codes. It serves data that they
// stored, and nodes and clients that still run them. No other package may depend on the wording of a message.
//
// Those releases also compare the constants below, so they are written unchanged.
package sentence

import (
	"regexp"
	"strings"
)

// The values of a node's Stuck field.
const (
	NotReplicating = "the log does not reach it, though it is heard: is its clock right, " +
		"does a firewall let the servers through to its port, and does its disk write?"
	RuntimeDown = "containerd is not responding"
)

// The beginnings of messages.
const (
	OtherStack    = "stack "                         // of a dependency on another stack
	JoinedFailure = "has a failing joined service: " // of a task's report
	NeverPassed   = "it has never passed: "          // of the error of a health check
	StartsEmpty   = "starts empty"                   // of a note about data
)

// IsOfOtherStack reports whether the message of a failed dependency is about another stack.
func IsOfOtherStack(message string) bool { return strings.HasPrefix(message, OtherStack) }

// IsJoinedFailure reports whether a task's message is about a joined service.
func IsJoinedFailure(message string) bool { return strings.HasPrefix(message, JoinedFailure) }

// CutNeverPassed removes the mark of a health check that has never passed from its error.
func CutNeverPassed(message string) (rest string, found bool) {
	return strings.CutPrefix(message, NeverPassed)
}

// IsEmptyStart reports whether a note is about data that starts empty.
func IsEmptyStart(message string) bool { return strings.HasPrefix(message, StartsEmpty) }

// Stopped describes a stopped joined service. A report separates several with "; ".
func Stopped(joined, why string) string { return joined + " was " + why }

// SaysStopped reports whether a task's message lists a joined service as stopped.
func SaysStopped(message, joined string) bool {
	return strings.Contains("; "+message, "; "+Stopped(joined, ""))
}

// FirstWord returns the first word of a message that accept approves, without the punctuation after it, or "".
func FirstWord(message string, accept func(string) bool) string {
	for word := range strings.FieldsSeq(message) {
		if word = strings.TrimRight(word, ".,:;)"); accept(word) {
			return word
		}
	}
	return ""
}

var failurePhrase = regexp.MustCompile(`exit(ed with)? code \d{1,3}\b|out of memory|health ?check|unhealthy|` +
	`did not become healthy|no such image or tag|denied access|\d{1,4} of \d{1,4} measurements failed`)

// Summary returns the first fixed phrase in the message of a failed rollout, or "".
func Summary(message string) string { return failurePhrase.FindString(message) }

// Quotes reports whether a message includes another one.
func Quotes(message, other string) bool { return strings.Contains(message, other) }
