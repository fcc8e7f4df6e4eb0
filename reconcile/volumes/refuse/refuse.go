// Package refuse has the errors with which the planners of volumes refuse a request. The API gives each its status.
package refuse

import "fmt"

// ConflictError refuses a request in the current state of the cluster.
type ConflictError string

func (e ConflictError) Error() string { return string(e) }

// Conflictf returns a [ConflictError].
func Conflictf(format string, args ...any) error { return ConflictError(fmt.Sprintf(format, args...)) }

// InvalidError refuses a request that can never work as it is.
type InvalidError string

func (e InvalidError) Error() string { return string(e) }

// Invalidf returns an [InvalidError].
func Invalidf(format string, args ...any) error { return InvalidError(fmt.Sprintf(format, args...)) }

// NotFoundError refuses a request for an object that does not exist.
type NotFoundError struct {
	Kind string // such as "volume"
	Name string
}

func (e NotFoundError) Error() string { return fmt.Sprintf("there is no %s %.100q", e.Kind, e.Name) }

// NotFound returns a [NotFoundError].
func NotFound(kind, name string) error { return NotFoundError{Kind: kind, Name: name} }
