package converge

import (
	"fmt"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The kinds of events that nodes report.
const (
	EventRestart   = "restart"   // an attempt ended and the next one began
	EventFail      = "fail"      // a task ended and will not start again
	EventUnhealthy = "unhealthy" // a health check fails
	EventRecovered = "recovered" // the task is ready again
	EventDrift     = "drift"     // a container differs from its spec
	EventHeal      = "heal"      // drift is gone
	EventTrouble   = "trouble"   // an action, such as a pull, failed and will be retried
)

// Events returns the events between two consecutive reports of a task.
func Events(t state.Task, old, now state.Report) []state.Event {
	if IsOneOff(&t) && now.Ended.ID != catalog.TaskLost { // its client or console reports the result
		return nil
	}
	var out []state.Event
	record := func(kind string, why state.Reason) {
		out = append(out, state.Event{
			Kind: kind, Stack: t.Stack, Service: t.Service, Task: t.ID, Revision: t.Revision, Reason: why,
		})
	}
	// A stopping task may have a new container that will never start.
	if now.Attempt > old.Attempt && old.Attempt > 0 && t.Desired != state.DesiredStop {
		record(EventRestart, now.Ended)
	}
	if now.Phase == state.PhaseFailed && old.Phase != state.PhaseFailed {
		record(EventFail, now.Reason)
	}
	if now.Health == state.HealthUnhealthy && old.Health != state.HealthUnhealthy {
		record(EventUnhealthy, now.Reason)
	}
	becameReady := now.Running() && now.Ready() && !old.Ready()
	hadFailed := now.Attempt > 1 || old.Health == state.HealthUnhealthy
	isLooping := now.Reason.ID == catalog.TaskCrashLoop
	leftLoop := old.Reason.ID == catalog.TaskCrashLoop && now.Running() && now.Ready()
	if !isLooping && (leftLoop || becameReady && hadFailed && old.Health != state.HealthUnready) {
		why := state.Reason{ID: ReasonRecovered, Message: "healthy again"}
		if old.Health != state.HealthUnhealthy { // a retried job may still fail
			why.Message = "running again"
		}
		if now.Ended.Message != "" {
			why.Message += ", after it " + now.Ended.Message
		}
		down := time.Duration(now.Outage.EndedUnix-now.Outage.BeganUnix) * time.Second
		if down >= minCrashLoop {
			why.Message += "; it first failed " + down.String() + " earlier"
		}
		record(EventRecovered, why)
		if leftLoop && now.Outage.EndedUnix != 0 {
			out[len(out)-1].Occurred = time.Unix(now.Outage.EndedUnix, 0).UTC()
		}
	}
	if now.Reason.IsOfJoined() && !old.Reason.IsOfJoined() {
		record(EventTrouble, now.Reason)
	}
	isNewError := now.Reason.ID != old.Reason.ID && now.Reason.ID != now.Ended.ID
	if now.Retry && now.Attempt == old.Attempt && isNewError {
		record(EventTrouble, now.Reason)
	}
	switch was, is := describe(old.Drift), describe(now.Drift); {
	case is != "" && is != was:
		record(EventDrift, DriftReason(now.Drift))
	case is == "" && was != "" && now.Running():
		record(EventHeal, state.Reason{ID: DriftReason(old.Drift).ID, Message: "corrected: " + was})
	}
	return out
}

// DriftReason summarizes a non-empty list of drift as a reason.
func DriftReason(drift []state.Drift) state.Reason {
	id := catalog.DriftMissing
	switch drift[0].Kind {
	case DriftPaused:
		id = catalog.DriftPaused
	case DriftLimits:
		id = catalog.DriftLimits
	case DriftImage:
		id = catalog.DriftImage
	case DriftFile:
		id = catalog.DriftFile
	}
	return state.Reason{ID: id, Message: describe(drift)}
}

// describe writes drift as a sentence.
func describe(drift []state.Drift) string {
	var parts []string
	for _, d := range drift {
		parts = append(parts, fmt.Sprintf("%s is %s, not %s", d.Path, d.Have, d.Want))
	}
	return strings.Join(parts, ", ")
}
