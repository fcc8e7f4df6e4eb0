package taskrun

import (
	"context"
	"errors"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

var errNoSpace = syscall.ENOSPC

// The reasons of failed actions.
const (
	ReasonImageMissing = state.ReasonImageMissing
	ReasonImageDenied  = state.ReasonImageDenied
	ReasonRegistry     = state.ReasonRegistry
	ReasonImage        = "image.failed"
	ReasonProcessLimit = "task.process-limit"
	ReasonPortTaken    = "port.taken"
	ReasonCreate       = "task.create"
	ReasonStart        = "task.start"
	ReasonStop         = "task.stop"
	ReasonDisk         = "disk.full"
	ReasonVolume       = "volume.missing"
	ReasonDataMissing  = state.ReasonDataMissing
	ReasonLink         = "volume.link"
	ReasonPrivate      = "volume.private"
	ReasonUndrained    = "task.undrained"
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
		t.Reason = state.Reason{ID: ReasonStop, Message: runtime.ErrSurvivedKill.Error()}.
			Advise("find the process in state D on that node, and repair the disk or mount that it waits for")
		t.Reason.Cause.Code = state.CauseSurvivedKill
	case errors.As(err, &reasoned):
		t.Reason.ID, t.Fault = reasoned.id, reasoned.fault
	case errors.Is(err, errNoSpace):
		t.Reason.ID = ReasonDisk
	case errors.Is(err, runtime.ErrImageMissing) || v == converge.Pull && errors.Is(err, runtime.ErrNotFound):
		t.Reason.ID, t.Fault = ReasonImageMissing, true
	case errors.Is(err, runtime.ErrImageDenied):
		t.Reason.ID, t.Fault = ReasonImageDenied, true
	case v == converge.Pull && errors.Is(err, runtime.ErrUnavailable):
		t.Reason.ID = ReasonRegistry
	case v == converge.Pull:
		t.Reason.ID, t.Fault = ReasonImage, t.Permanent
	case v == converge.Start:
		t.Reason.ID, t.Fault = ReasonStart, answered
	case v == converge.Remove || v == converge.Kill || v == converge.Stop:
		t.Reason.ID = ReasonStop
	default:
		t.Reason.ID, t.Fault = ReasonCreate, answered
	}
	return t
}

// Reasons that name the call that a task is waiting for. They are progress, not failures.
const (
	ReasonPulling   = state.ReasonPulling
	ReasonPreparing = "task.preparing"
)
