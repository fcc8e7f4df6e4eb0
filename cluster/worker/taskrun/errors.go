package taskrun

import (
	"context"
	"errors"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The reasons of failed actions.
const (
	ReasonUndrained = "task.undrained"
)

// reasonError is an error with a reason ID.
type reasonError struct {
	id    string
	fault bool
	err   error
}

func (e *reasonError) Error() string { return e.err.Error() }

func (e *reasonError) Unwrap() error { return e.err }

// Classify converts an action's error to the reason and flags that converge and users need.
func Classify(v converge.Verb, err error) converge.Trouble {
	t := converge.Trouble{Reason: state.Reason{Message: err.Error()}, Permanent: errors.Is(err, runtime.ErrPermanent)}
	// A runtime that does not respond in time is not the task's fault.
	answered := !errors.Is(err, runtime.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded)
	var reasoned *reasonError
	switch {
	case errors.Is(err, runtime.ErrSurvivedKill):
		t.Reason = state.Reason{ID: catalog.TaskStop, Message: runtime.ErrSurvivedKill.Error()}.
			Advise("find the process in state D on that node, and repair the disk or mount that it waits for")
		t.Reason.Cause.Code = state.CauseSurvivedKill
	case errors.As(err, &reasoned):
		t.Reason.ID, t.Fault = reasoned.id, reasoned.fault
	case errors.Is(err, syscall.ENOSPC):
		t.Reason.ID = catalog.DiskFull
	case errors.Is(err, runtime.ErrImageMissing) || v == converge.Pull && errors.Is(err, runtime.ErrNotFound):
		t.Reason.ID, t.Fault = catalog.ImageMissing, true
	case errors.Is(err, runtime.ErrImageDenied):
		t.Reason.ID, t.Fault = catalog.ImageDenied, true
	case v == converge.Pull && errors.Is(err, runtime.ErrUnavailable):
		t.Reason.ID = catalog.ImageRegistry
	case v == converge.Pull:
		t.Reason.ID, t.Fault = catalog.ImageFailed, t.Permanent
	case v == converge.Start:
		t.Reason.ID, t.Fault = catalog.TaskStart, answered
	case v == converge.Remove || v == converge.Kill || v == converge.Stop:
		t.Reason.ID = catalog.TaskStop
	default:
		t.Reason.ID, t.Fault = catalog.TaskCreate, answered
	}
	return t
}
