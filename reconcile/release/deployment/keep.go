package deployment

import (
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	adviseMoreTime = "if it only needs more time, raise `x-gitops.rollout.progressDeadline`"
	// No failure_action helps here, because such a task never gets traffic.
	adviseRemovingPort = "if it is closed on purpose, remove that port or route"
)

// AdviseKeeping returns [state.Cause.Keep] for the cause of an automatic rollback. It is empty for a version that has
// never run, such as one whose image is missing, or that has crashed.
// action is the one that keeps a task that fails.
func AdviseKeeping(v *state.View, stack *manifest.Stack, why state.Reason, action manifest.FailureAction) string {
	accept := strings.TrimPrefix(AdviseAccepting(stack.Name, why), "; ")
	hasExited := why.Is(catalog.ClassCrash) || why.ID == catalog.TaskAttempts || why.ID == catalog.TaskStopped
	isOverdue := why.ID == catalog.RolloutDeadline && why.Cause.Task != ""
	report := lookup.Report(v, why.Cause.Task)
	hasOtherPort := report.Ready() && report.Sockets != nil && len(report.Sockets.Open) > 0
	switch {
	case why.ID == catalog.RouteErrors && accept != "":
		return accept
	case why.ID == catalog.PortClosed:
		return adviseRemovingPort
	case hasExited, stack.Format != "": // the keys below are those of Compose
		return ""
	case isOverdue && why.Cause.Site != "":
		return adviseMoreTime + "; " + accept
	case isOverdue && hasOtherPort:
		return adviseMoreTime + "; " + adviseRemovingPort
	case isOverdue:
		return adviseMoreTime
	case why.ID == catalog.RolloutDeadline, why.ID == catalog.RolloutAnalysis:
		return "to keep this version, set `deploy.update_config.failure_action: pause`"
	case why.ID == catalog.RouteErrors, why.Is(catalog.ClassSymptom), why.ID == catalog.TaskStarting:
		return "to keep this version, set `deploy.update_config.failure_action: " + string(action) + "`"
	}
	return ""
}
