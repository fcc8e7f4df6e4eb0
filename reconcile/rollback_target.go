package reconcile

import (
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// RollbackTarget returns the entry of a stack's history that a manual rollback selects. commit is a
// prefix; if it is empty, the newest deployed entry is selected. One commit can have several
// releases, because variables and secrets change, so a deployed entry precedes a newer failed one.
func RollbackTarget(v *state.View, stack state.Stack, commit string) (target state.Outcome, found bool) {
	for _, o := range stack.History {
		if !strings.HasPrefix(o.Revision.Commit, commit) || !v.Releases.Has(o.Release) {
			continue
		}
		if commit == "" && stack.Outcome.Trigger.Kind == state.TriggerImage && o.Release == stack.Outcome.Release {
			continue // a release has no digests, so this would change nothing
		}
		if o.Kind == state.Deployed {
			return o, true
		}
		if commit != "" && !found {
			target, found = o, true
		}
	}
	return target, found
}

// RollBackStack makes an earlier release the applied one of a stack, and pins it with a message. The caller writes the
// stack in one item with the returned changes.
func RollBackStack(v *state.View, stack *state.Stack, to state.Applied, message string, now time.Time) state.Item {
	rel, _ := v.Releases.Get(to.Release)
	item := deployment.RestartRelocated(v, stack, rel.Value, now)
	deployment.Follow(stack, to, now)
	stack.Pinned = &state.Reason{ID: ReasonPinned, Message: message}
	return item
}
