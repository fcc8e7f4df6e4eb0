package diag

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of one stack. Aliases, variables, includes and env files all multiply their input, and parsers have no
// limits, so the result is measured before it is built.
const (
	MaxStackValues = 100_000
	MaxStackBytes  = 16 << 20
	MaxProblems    = 500
)

// Weight is the size of a YAML value after expansion.
type Weight struct {
	Values int
	Bytes  int
	Depth  int
}

// Reporter collects the problems of one stack and measures its size.
type Reporter struct {
	Tree     *checkout.Tree
	Stack    string // name of the stack
	Problems []manifest.Problem
	Errors   int    // number of errors so far
	Spent    Weight // size of the stack so far
	Exceeded bool   // a limit ended the rendering
}

// NewReporter returns a reporter for a stack that is read from a tree.
func NewReporter(tree *checkout.Tree) *Reporter { return &Reporter{Tree: tree} }

// Add records a problem. String arguments are truncated and masked. The service may be empty.
func (r *Reporter) Add(sev manifest.Severity, rule string, pos manifest.Pos, service, format string, args ...any) {
	if r.Exceeded {
		return // further problems would be consequences of the incomplete rendering
	}
	args = slices.Clone(args)
	for i, arg := range args {
		if text, ok := arg.(string); ok {
			args[i] = manifest.MaskText(strings.ToValidUTF8(text[:min(len(text), maxQuoted)], ""))
		}
	}
	if sev == manifest.Error {
		if r.Errors++; r.Errors > MaxProblems {
			r.Exceeded = true
			rule, format, args = "limit", "the stack has more than %d errors; fix these first", []any{MaxProblems}
		}
	}
	r.Problems = append(r.Problems, manifest.Problem{Severity: sev, Rule: rule, Stack: r.Stack, Service: service,
		File: pos.File, Line: pos.Line, Message: fmt.Sprintf(format, args...)})
}

// AddAbout is like Add for a problem with a [manifest.Problem.Subject].
func (r *Reporter) AddAbout(subject string, sev manifest.Severity, rule string, pos manifest.Pos, format string, args ...any) {
	count := len(r.Problems)
	r.Add(sev, rule, pos, "", format, args...)
	if len(r.Problems) > count {
		r.Problems[count].Subject = subject
	}
}

// Errorf records an error that concerns no single service.
func (r *Reporter) Errorf(rule string, pos manifest.Pos, format string, args ...any) {
	r.Add(manifest.Error, rule, pos, "", format, args...)
}

// Unreadable records an error of the tree for a file. by is the position that names the file.
func (r *Reporter) Unreadable(file string, err error, by manifest.Pos) {
	var big checkout.LimitError
	var unusable checkout.UnusableError
	switch {
	case errors.As(err, &unusable):
		r.Errorf(unusable.Rule, by, "%v", unusable)
	case errors.Is(err, checkout.ErrOutside):
		r.Errorf("path-outside", by, "path %s is outside the repository; commit the file and use a relative path", file)
	case errors.Is(err, fs.ErrNotExist):
		r.Errorf("file-missing", by, "file %s is not in the repository; commit it or correct the path", file)
	case errors.As(err, &big):
		r.Errorf("limit", by, "%s", big.Error())
	default:
		r.Errorf("file-unreadable", by, "%v", err)
	}
}

// Charge adds to the size of the stack and reports whether rendering may continue.
func (r *Reporter) Charge(w Weight, pos manifest.Pos) bool {
	if r.Stopped() {
		return false
	}
	r.Spent.Values += w.Values
	r.Spent.Bytes += w.Bytes
	if r.Spent.Values > MaxStackValues || r.Spent.Bytes > MaxStackBytes {
		r.Stop(pos, "the stack expands to more than %d values or %s; split it, or move long values into mounted files",
			MaxStackValues, manifest.Bytes(MaxStackBytes))
	}
	return !r.Stopped()
}

// Stop reports an exceeded limit and ends the rendering of the stack.
func (r *Reporter) Stop(pos manifest.Pos, format string, args ...any) {
	r.Errorf("limit", pos, format, args...)
	r.Exceeded = true
}

// Stopped reports whether a limit was exceeded or the load was canceled.
func (r *Reporter) Stopped() bool { return r.Exceeded || r.Tree.Canceled() != nil }
