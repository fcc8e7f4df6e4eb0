package reconcile

import (
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// RollbackTarget returns the entry of a stack's history that a manual rollback selects. commit is a
// prefix; if it is empty, the newest deployed entry is selected. One commit can have several
// releases, because variables and secrets change, so a deployed entry precedes a newer failed one.
func RollbackTarget(v *state.View, stack state.Stack, commit string) (target state.Outcome, found bool) {
	for _, o := range stack.History {
		if !strings.HasPrefix(o.Revision.Commit, commit) || !has(v.Releases, o.Release) {
			continue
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
