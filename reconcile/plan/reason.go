package plan

import (
	"cmp"
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The reasons that several packages give or read. Each of the others is declared with the code that gives it.
const (
	ReasonDisplaced  = "task.displaced"  // it may not stay on its node
	ReasonRebalanced = "task.rebalanced" // it moves for a more even spread
	ReasonPreempted  = "task.preempted"  // it stops for one of higher priority
)

// TimeLayout formats times in messages.
const TimeLayout = "2006-01-02 15:04:05 UTC"

// Reasonf builds a reason with a formatted message.
func Reasonf(id, format string, args ...any) state.Reason {
	return state.Reason{ID: id, Message: fmt.Sprintf(format, args...)}
}

// OfService attributes a reason to a service, unless it names one already.
func OfService(service string, why state.Reason) state.Reason {
	if why.ID != "" {
		why.Cause.Service = cmp.Or(why.Cause.Service, service)
	}
	return why
}

// OfTask attributes a reason to a task.
func OfTask(id string, why state.Reason) state.Reason {
	why.Cause.Task = id
	return why
}

// PassOn returns a reason that follows from another one. It has the same cause, and quotes it after the prefix.
func PassOn(id, prefix string, from state.Reason) state.Reason {
	return state.Reason{ID: id, Message: prefix, Cause: from.Cause}.Quote(from)
}

// IsUnschedulable reports whether a reason explains why a task cannot be created.
func IsUnschedulable(why state.Reason) bool { return why.Is(catalog.ClassUnplaced) }

// AwaitsData reports whether a reason asks an operator to move, choose or provide a volume.
func AwaitsData(why state.Reason) bool { return why.Is(catalog.ClassData) }

// ShortCommit abbreviates the commit of a revision.
func ShortCommit(r manifest.Revision) string { return r.Commit[:min(8, len(r.Commit))] }

// InPlaceReason is the reason for an update that restarts nothing.
var InPlaceReason = state.Reason{ID: catalog.ReasonRevision, Message: "in place: no task restarts"}
