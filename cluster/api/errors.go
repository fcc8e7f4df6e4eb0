package api

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
)

// Kind classifies an error by what the caller can do about it. Its value is the HTTP status.
type Kind int

// The kinds of errors.
const (
	Invalid   Kind = http.StatusBadRequest            // the request can never work as it is
	Stranger  Kind = http.StatusUnauthorized          // the caller has no valid access token
	Denied    Kind = http.StatusForbidden             // by policy, by the caller's role, or by a state that a user must change first
	NotFound  Kind = http.StatusNotFound              // Names lists the existing names
	Conflict  Kind = http.StatusConflict              // a concurrent change: check the state and retry
	TooLarge  Kind = http.StatusRequestEntityTooLarge // of a request
	NotLeader Kind = http.StatusMisdirectedRequest    // nothing was done: another node is the leader
	Internal  Kind = http.StatusInternalServerError   // everything else
	NoQuorum  Kind = http.StatusServiceUnavailable    // writes are impossible now: retry with the same ID
	Unknown   Kind = http.StatusGatewayTimeout        // the outcome is unknown: retry with the same ID
)

// The reasons of errors that have no more specific one.
const (
	ReasonInvalid  = "api.invalid"
	ReasonDenied   = "api.denied"
	ReasonNotFound = "api.notfound"
	ReasonConflict = "api.conflict"
	ReasonTooLarge = "api.toolarge"
	ReasonInternal = "api.internal"
	ReasonNoQuorum = "api.noquorum"
)

var kindReasons = map[Kind]string{Invalid: ReasonInvalid, Stranger: ReasonDenied, Denied: ReasonDenied, NotFound: ReasonNotFound, Conflict: ReasonConflict,
	TooLarge: ReasonTooLarge, NotLeader: ReasonNoQuorum, Internal: ReasonInternal, NoQuorum: ReasonNoQuorum, Unknown: ReasonNoQuorum}

// Error is an API error, as sent from server to client.
type Error struct {
	Kind    Kind     `json:"-"`
	Message string   `json:"error"`           // the problem and its remediation; never a secret
	Reason  string   `json:"reason"`          // what `gitopsctl explain` takes
	Names   []string `json:"names,omitempty"` // for NotFound: the existing names, sorted
}

func (e *Error) Error() string { return e.Message }

// KindOf finds the kind of an error; Internal where it has none.
func KindOf(err error) Kind {
	if e, ok := AsError(err); ok {
		return e.Kind
	}
	return Internal
}

// AsError finds the API error in the tree of err. The refusal of a planner counts as one.
func AsError(err error) (*Error, bool) {
	if e, ok := errors.AsType[*Error](err); ok {
		return e, true
	}
	if e, ok := errors.AsType[refuse.ConflictError](err); ok {
		return newError(Conflict, e.Error()), true
	}
	if e, ok := errors.AsType[refuse.InvalidError](err); ok {
		return newError(Invalid, e.Error()), true
	}
	if e, ok := errors.AsType[refuse.NotFoundError](err); ok {
		return NotFoundf(e.Kind, e.Name, nil), true
	}
	return nil, false
}

func newError(kind Kind, message string) *Error {
	return &Error{Kind: kind, Message: message, Reason: kindReasons[kind]}
}

// Invalidf returns an error of kind Invalid.
func Invalidf(format string, args ...any) *Error {
	return newError(Invalid, fmt.Sprintf(format, args...))
}

// Deniedf returns an error of kind Denied. reason is an ID that `gitopsctl explain` knows.
func Deniedf(reason, format string, args ...any) *Error {
	e := newError(Denied, fmt.Sprintf(format, args...))
	if reason != "" {
		e.Reason = reason
	}
	return e
}

// Conflictf returns an error of kind Conflict.
func Conflictf(format string, args ...any) *Error {
	return newError(Conflict, fmt.Sprintf(format, args...))
}

// NoQuorumf returns an error of kind NoQuorum.
func NoQuorumf(format string, args ...any) *Error {
	return newError(NoQuorum, fmt.Sprintf(format, args...))
}

// NotLeaderf returns an error of kind NotLeader.
func NotLeaderf(format string, args ...any) *Error {
	return newError(NotLeader, fmt.Sprintf(format, args...))
}

// Unknownf returns an error of kind Unknown.
func Unknownf(format string, args ...any) *Error {
	return newError(Unknown, fmt.Sprintf(format, args...))
}

// forbidden returns an error of kind Denied for a caller that is authenticated but not authorized.
func forbidden(format string, args ...any) *Error { return Deniedf("", format, args...) }

const maxNames = 200

// NotFoundf returns an error of kind NotFound for an object of some kind, such as a stack, source or task. It suggests
// the closest known names.
func NotFoundf(kind, name string, known []string) *Error {
	e := newError(NotFound, fmt.Sprintf("there is no %s %q", kind, clip.Marked(name, 100)))
	known = slices.Compact(slices.Sorted(slices.Values(known)))
	switch near := Nearest(name, known); {
	case len(near) > 0:
		e.Message += "; did you mean " + strings.Join(near, " or ") + "?"
	case len(known) == 0:
		e.Message += fmt.Sprintf("; no %s exists yet", kind)
	case len(known) <= 10:
		e.Message += "; available: " + strings.Join(known, ", ")
	}
	e.Names = known[:min(len(known), maxNames)]
	return e
}

// Nearest returns up to three names that typed may be a misspelling of, closest first.
func Nearest(typed string, names []string) []string {
	type near struct {
		name string
		dist int
	}
	typed = clip.Marked(strings.ToLower(typed), 100)
	if typed == "" {
		return nil
	}
	limit := max(1, len(typed)/3)
	var found []near
	for _, n := range names {
		low := strings.ToLower(n)
		d := levenshtein.ComputeDistance(typed, clip.Marked(low, 100))
		isSwap := d == 2 && slices.Equal(slices.Sorted(slices.Values([]rune(typed))), slices.Sorted(slices.Values([]rune(low))))
		if isSwap || strings.HasPrefix(low, typed) || strings.HasSuffix(low, "/"+typed) {
			d = min(d, 1)
		}
		if d <= limit {
			found = append(found, near{n, d})
		}
	}
	slices.SortStableFunc(found, func(a, b near) int { return a.dist - b.dist })
	var out []string
	for _, f := range found[:min(len(found), 3)] {
		out = append(out, f.name)
	}
	return out
}
