package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Severity is what a Problem means for its stack.
type Severity string

// The severities, worst first.
const (
	Error  Severity = "error"  // the stack does not render; it is Failed, and its tasks keep running
	Warn   Severity = "warn"   // policy advises against it, but the stack runs
	Notice Severity = "notice" // a key has no effect here, and the stack runs without it
)

// RuleTree is the prefix of rules, such as `tree.submodule`, about a file that is in the commit without its real
// content.
const RuleTree = "tree."

// Problem is an error, warning or notice about a revision, with its position and fix.
type Problem struct {
	Severity Severity `json:"severity"`
	Rule     string   `json:"rule"` // a stable ID for `gitopsctl explain`
	Stack    string   `json:"stack,omitempty"`
	Service  string   `json:"service,omitempty"`
	File     string   `json:"file,omitempty"`
	Line     int      `json:"line,omitempty"`
	Message  string   `json:"message"` // the problem and its fix, in one or two sentences
	// Subject is what the problem is about, for code that needs it: the origin for [RuleStoreUnread], and the
	// host path for a finding of policy.
	Subject string `json:"subject,omitempty" since:"7"`
}

// String formats the problem like a compiler: file:line: severity: message [rule].
func (p Problem) String() string {
	var b strings.Builder
	switch {
	case p.File != "" && p.Line > 0:
		fmt.Fprintf(&b, "%s:%d: ", p.File, p.Line)
	case p.File != "":
		b.WriteString(p.File + ": ")
	case p.Stack != "":
		b.WriteString(p.Stack + ": ")
	}
	b.WriteString(string(p.Severity) + ": " + p.Message)
	if p.Rule != "" {
		b.WriteString(" [" + p.Rule + "]")
	}
	return b.String()
}

// SortProblems orders problems by file, line, stack, service, rule and message.
//
//inplace:ok sorting its argument is its job
func SortProblems(ps []Problem) {
	slices.SortStableFunc(ps, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Stack, b.Stack),
			cmp.Compare(a.Service, b.Service), cmp.Compare(a.Rule, b.Rule), cmp.Compare(a.Message, b.Message))
	})
}

// HasErrors reports whether any of the problems is an error.
func HasErrors(ps []Problem) bool {
	return slices.ContainsFunc(ps, func(p Problem) bool { return p.Severity == Error })
}
