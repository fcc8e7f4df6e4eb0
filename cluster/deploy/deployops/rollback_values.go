package deployops

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which stored values a rollback gets. Undoing the last deployment restores its predecessor whole.
// A commit that the user names gets the current values, because a password that was rotated since no longer works.

// renderRollback renders the target of a rollback. It returns nil if the release in the stack's history applies.
func (c *Commands) renderRollback(
	ctx context.Context, v *state.View, s *state.Stack, op api.Operation,
) (*admission.EarlierStack, error) {
	if op.Revision == "" {
		return nil, nil
	}
	target, isKnown := operate.RollbackTarget(v, *s, op.Revision)
	if !isKnown {
		return c.Reviewer.RenderEarlier(ctx, s, op.Revision)
	}
	previous, _ := operate.RollbackTarget(v, *s, "")
	undoesFailedValue := target.Release == previous.Release && failedValue(s) != ""
	if op.Force || undoesFailedValue || !haveValuesChanged(v, s, target) {
		return nil, nil
	}
	rendered, err := c.renderWithWorkingValues(ctx, v, s, target.Revision.Commit)
	if err != nil {
		return nil, api.Conflictf("%s ran with other secrets or variables, and cannot get the current ones: %v; "+
			"revert to it in Git, or add --force to return to its values too", target.Revision, err)
	}
	rendered.Stack = new(images.WithDigestsOf(v, rendered.Stack, target.Release))
	return rendered, nil
}

func (c *Commands) renderWithWorkingValues(
	ctx context.Context, v *state.View, s *state.Stack, commit string,
) (*admission.EarlierStack, error) {
	if value := failedValue(s); value != "" {
		return nil, errors.New(value + " is not deployed")
	}
	rendered, err := c.Reviewer.RenderEarlier(ctx, s, commit)
	if err != nil {
		return nil, err
	}
	_, _, err = operate.StoreRelease(v, rendered.Stack, rendered.Platforms)
	return rendered, err
}

// failedValue names the new value of a stack's latest deployment if that is not Deployed, or returns "".
func failedValue(s *state.Stack) string {
	if all := api.DeploymentsOf(*s); all[0].Trigger.IsValue() && all[0].Kind != state.Deployed {
		return all[0].Change()
	}
	return ""
}

// describeUndoneValue returns the end of the message of a rollback that undoes the deployment of a value.
func describeUndoneValue(v *state.View, s *state.Stack, to state.Applied) string {
	if to.Revision != s.Applied.Revision {
		return "; this also undoes " + s.Outcome.Trigger.String()
	}
	text := "; this undoes only " + s.Outcome.Trigger.String()
	for _, o := range s.History {
		if o.Revision != to.Revision && v.Releases.Has(o.WorkingRelease()) {
			return text + fmt.Sprintf("; to undo %s instead, run `gitopsctl rollback %s %.8s`", to.Revision, s.Name, o.Revision.Commit)
		}
	}
	return text
}

// haveValuesChanged reports whether a value was stored or deployed after an entry of the history.
func haveValuesChanged(v *state.View, s *state.Stack, since state.Outcome) bool {
	isNewValue := func(o state.Outcome) bool {
		return o.Trigger.IsValue() && o.Kind == state.Deployed && o.Started.After(since.Started)
	}
	earlier, _ := v.Rendered(since.Release)
	hasNewSecrets := decide.HasOldValues(v, s, &earlier)
	return isNewValue(s.Outcome) || slices.ContainsFunc(s.History, isNewValue) || hasNewSecrets
}

// replacedSecrets returns the names of the stored secrets that have another value than in an earlier version of a stack.
func replacedSecrets(earlier, current *manifest.Stack) (names []string) {
	for _, old := range earlier.Secrets {
		isReplaced := func(now manifest.Secret) bool { return now.External && now.Name == old.Name && now.Ref != old.Ref }
		if slices.ContainsFunc(current.Secrets, isReplaced) {
			names = append(names, old.Name)
		}
	}
	return names
}
