package converge

import (
	"cmp"
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// summaries describe failures by reason ID.
var summaries = map[string]string{
	catalog.TaskOOM:       "out of memory",
	catalog.ProcessKilled: "killed by a runtime rule",
	catalog.TaskUnhealthy: "health check",
	catalog.ImageMissing:  "no such image or tag",
	catalog.ImageDenied:   "denied access",
}

// Blame returns the cause of a failure that is due to a task with the given report.
func Blame(task string, r state.Report) state.Cause {
	id := cmp.Or(r.Reason.ID, r.Ended.ID)
	if id == catalog.TaskAttempts || id == catalog.TaskCrashLoop {
		id = r.Ended.ID
	}
	cause := state.Cause{Task: task, Summary: cmp.Or(r.Reason.Cause.Summary, summaries[id]), Site: r.Reason.Cause.Site}
	if r.Reason.Cause.Code == state.CauseNeverPassed {
		cause.Summary = summaries[catalog.TaskUnhealthy]
	}
	if id == catalog.TaskExited || id == "" && r.Phase == state.PhaseFailed {
		cause.Summary = fmt.Sprintf("exited with code %d", r.ExitCode)
	}
	return cause
}
