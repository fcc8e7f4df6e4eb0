package reconcile

import (
	"cmp"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file carries the cause of a failure from a task to its service, and on to dependents and the stack.

// ofService attributes a reason to a service, unless it names one already.
func ofService(service string, why state.Reason) state.Reason {
	if why.ID != "" {
		why.Cause.Service = cmp.Or(why.Cause.Service, service)
	}
	return why
}

// ofTask attributes a reason to a task.
func ofTask(id string, why state.Reason) state.Reason {
	why.Cause.Task = id
	return why
}

// passOn returns a reason that follows from another one. It has the same cause, and quotes it after the prefix.
func passOn(id, prefix string, from state.Reason) state.Reason {
	return state.Reason{ID: id, Message: prefix, Cause: from.Cause}.Quote(from)
}
