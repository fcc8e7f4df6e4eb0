package deployops

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/filediff"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// rollBack returns a stack to an earlier revision and pins it. Any rendering comes first, outside the decision loop.
func (c *Commands) rollBack(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	e, ok := v.Stacks.Get(r.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	}
	rendered, err := c.renderRollback(ctx, v, &e.Value, r.Operation)
	if err != nil {
		return api.Result{}, err
	}
	if err := c.checkRollbackTarget(ctx, v, &e.Value, r.Operation, rendered); err != nil {
		return api.Result{}, err
	}
	return r.InLoop(ctx, func(ctx context.Context, r feature.Request) (api.Result, error) {
		return c.pinToEarlier(ctx, r, rendered)
	})
}

// checkRollbackTarget does the checks that ask nodes or registries.
func (c *Commands) checkRollbackTarget(
	ctx context.Context, v *state.View, s *state.Stack, op api.Operation, rendered *admission.EarlierStack,
) error {
	to, item, err := findRollbackTarget(v, s, op.Revision, rendered)
	if hasTarget := err == nil && !isRepeatedRollback(s, op); !hasTarget { // pinToEarlier reports that
		return nil
	}
	if v, err = control.ViewWith(v, item); err != nil {
		return err
	}
	spec, _ := v.Rendered(to.Release)
	if err := c.checkPaths(ctx, v, op, spec); err != nil {
		return err
	}
	return c.Reviewer.CheckRollbackImages(ctx, v, s, to)
}

// isRepeatedRollback keeps two operators who react to one incident from going back twice.
func isRepeatedRollback(s *state.Stack, op api.Operation) bool {
	isRolledBack := s.IsRollback() && s.Pinned.ID == catalog.StackPinned && s.Applied != nil
	hasFailed := s.Outcome.Kind == state.Stalled || s.Outcome.Kind == state.RolledBack
	return isRolledBack && !hasFailed && op.Revision == ""
}

// pinToEarlier applies the rendered stack or, if that is nil, the release of the history that the operation selects.
func (c *Commands) pinToEarlier(ctx context.Context, r feature.Request, rendered *admission.EarlierStack) (api.Result, error) {
	if res, done := c.PreviousResult(r.Operation); done { // a concurrent duplicate of this request
		return res, nil
	}
	v := c.View()
	e, ok := v.Stacks.Get(r.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	}
	next := e.Value
	if isRepeatedRollback(&next, r.Operation) {
		return api.Result{
			Index: v.Index, Source: next.Source, Revision: next.Applied.Revision, Message: describePin(v, &next),
		}, nil
	}
	to, item, err := findRollbackTarget(v, &next, r.Revision, rendered)
	if err != nil {
		return api.Result{}, err
	}
	if v, err = control.ViewWith(v, item); err != nil {
		return api.Result{}, err
	}
	spec, isStored := v.Rendered(to.Release)
	if !isStored {
		return api.Result{}, api.Conflictf("the release of %s is no longer stored; revert to it in Git instead", to.Revision)
	}
	if !r.Force {
		if err := refuseForHolds(r.Stack, to, c.findRollbackHolds(v, &spec)); err != nil {
			return api.Result{}, err
		}
	}
	undone := ""
	if next.Applied != nil {
		undone = deployment.NotUndone(v, r.Stack, next.Applied.Release, to.Release)
	}
	undone += warnOfNewerData(v, r.Stack, to)
	undone += describeUndoneChange(v, &next, to, rendered != nil)
	partial := describePartialTarget(v, &next, to)
	pin := fmt.Sprintf("%s rolled it back to %s%s%s", r.Actor, to.Revision, describeReason(r.Operation), partial)
	item = append(item, operate.RollBackStack(v, &next, to, pin, r.Leader.Now().Log)...)
	next.Pinned = new(next.Pinned.Advise("run `gitopsctl unpin %s` to sync from Git again", r.Stack))
	message := fmt.Sprintf("rolling back %s to %s%s; it stays pinned until you unpin it%s",
		r.Stack, to.Revision, describeReason(r.Operation), partial+undone)
	res, err := r.CommitItems(ctx, to.Revision, message, append(item, state.Put(r.Stack, e.Version, next)))
	res.Revision = to.Revision
	res.Source = next.Source
	return res, err
}

// describePartialTarget returns the end of a message about a rollback to a commit of which only a part has ever run.
func describePartialTarget(v *state.View, s *state.Stack, to state.Applied) string {
	at := slices.IndexFunc(s.History, func(o state.Outcome) bool { return o.Revision == to.Revision && o.Working == to.Release })
	if at < 0 {
		return ""
	}
	inGit, _ := v.Releases.Get(s.History[at].Release)
	working, _ := v.Releases.Get(to.Release)
	lacking := slices.DeleteFunc(inGit.Value.Names(), func(name string) bool {
		return inGit.Value.Services[name] == working.Value.Services[name]
	})
	text := "; that commit was only partly deployed"
	if len(lacking) > 0 {
		text += ", so its change of " + state.ListSome(lacking) + " stays out"
	}
	for _, o := range s.History[at:] {
		if isWhole := o.Kind == state.Deployed && o.Working == ""; isWhole && v.Releases.Has(o.Release) {
			name := deployment.RevisionName(s, state.Applied{Revision: o.Revision, Release: o.Release})
			return text + fmt.Sprintf("; for the last complete one, run `gitopsctl rollback %s %.8s`", s.Name, name)
		}
	}
	return text
}

// describeUndoneChange returns the end of a rollback's message, which names what it undoes apart from commits.
func describeUndoneChange(v *state.View, s *state.Stack, to state.Applied, hasCurrentValues bool) (text string) {
	trigger := s.Outcome.Trigger
	switch {
	case trigger.IsValue() && !hasCurrentValues:
		return describeUndoneValue(v, s, to)
	case trigger.Digests != "":
		text = "; this also undoes " + trigger.String()
	case trigger.Kind == state.TriggerImage:
		text = "; unchanged tags keep their digests, because the last refresh has not recorded the earlier ones"
	}
	earlier, _ := v.Rendered(to.Release)
	if names := replacedSecrets(&earlier, new(admission.AppliedSpec(v, *s))); len(names) > 0 && !hasCurrentValues {
		text += "; its tasks get the earlier value of " + state.ListSome(names)
	}
	return text
}

// describePin says where a stack is pinned, and how to go further back.
func describePin(v *state.View, s *state.Stack) string {
	message := fmt.Sprintf("%s is already rolled back and pinned to %s", s.Name, s.Applied.Revision)
	isApplied := func(o state.Outcome) bool { return o.Release == s.Applied.Release }
	older := *s
	for slices.ContainsFunc(older.History, isApplied) {
		older.History = older.History[1:]
	}
	if o, found := operate.RollbackTarget(v, older, ""); found && len(older.History) < len(s.History) {
		name := deployment.RevisionName(s, state.Applied{Revision: o.Revision, Release: o.Release})
		message += fmt.Sprintf("; to roll back further, run `gitopsctl rollback %s %.8s`", s.Name, name)
	}
	return message
}

// findRollbackTarget returns the release to roll back to, and the changes that store it.
func findRollbackTarget(
	v *state.View, s *state.Stack, revision string, rendered *admission.EarlierStack,
) (state.Applied, state.Item, error) {
	if rendered != nil {
		release, item, err := operate.StoreRelease(v, rendered.Stack, rendered.Platforms)
		if err != nil {
			err = api.Conflictf("cannot roll %s back to %s: %v; revert to it in Git instead", s.Name, rendered.Revision, err)
		}
		return state.Applied{Revision: rendered.Revision, Release: release}, item, err
	}
	o, found := operate.RollbackTarget(v, *s, revision)
	if !found && s.Outcome.Trigger.Kind == state.TriggerImage && s.Outcome.Trigger.Digests == "" {
		return state.Applied{}, nil, api.Conflictf("cannot undo %s, because that refresh has not recorded the earlier digest; "+
			"write the digest that you want into image:, or name a commit to roll back to", s.Outcome.Change())
	}
	if !found {
		return state.Applied{}, nil, api.Conflictf("%s has no earlier deployed revision to roll back to", s.Name)
	}
	return state.Applied{Revision: o.Revision, Release: o.Release}, nil, nil
}

// findRollbackHolds returns the reasons for which a commit of an earlier version would need an approval.
func (c *Commands) findRollbackHolds(v *state.View, earlier *manifest.Stack) []state.Reason {
	open := filediff.Opener(func(digest string) (io.ReadCloser, error) { return c.Blobs.Open(digest) })
	return accept.RollbackHolds(v, earlier, open.ChangedFiles)
}

// refuseForHolds returns the error of a rollback that has holds, or nil.
func refuseForHolds(stack string, to state.Applied, holds []state.Reason) error {
	var risks []string
	for _, why := range holds {
		risks = append(risks, why.Message+" ["+why.ID+"]")
	}
	if len(risks) == 0 {
		return nil
	}
	return api.Conflictf("a rollback of %s to %s needs approval: %s; if this is intended, add --force",
		stack, to.Revision, strings.Join(risks, "; "))
}
