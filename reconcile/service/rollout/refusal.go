package rollout

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file resumes a rollout that paused because a node refused to create a task.

// IsRefusal reports whether a pause with this reason ends once the refused tasks run.
func IsRefusal(why state.Reason) bool { return why.Is(catalog.ClassRefusal) }

// resumeAfterRefusal returns the service, resumed if each task that was refused has become ready in its first attempt.
// Those tasks are then monitored from now on.
func resumeAfterRefusal(in Input) state.Service {
	svc := in.Service
	if svc.Step != state.StepPaused || !IsRefusal(svc.Reason) || svc.Bad != "" {
		return svc
	}
	recovered := 0
	for _, slot := range in.Slots {
		switch cur, _ := splitCurrent(slot.Tasks); {
		case cur == nil || !slices.Contains(svc.Failed, cur.ID):
		case cur.Report.Ended.ID == catalog.TaskExited && cur.Report.ExitCode != 0: // the pause has another cause now
			svc.Reason = cur.blame(catalog.TaskExited, ": ").Quote(cur.Report.Ended)
			return svc
		case !isServing(cur) || cur.Report.Attempt > 1:
			return svc
		default:
			recovered++
		}
	}
	if recovered > 0 {
		transition.Resume(&svc, state.Reason{}, in.Now)
	}
	return svc
}
