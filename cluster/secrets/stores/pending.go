package stores

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// pendingNotice reports values that are newer than the release of a stack that is not being updated.
func pendingNotice(v *state.View, key string, r reference) (api.Notice, bool) {
	e, _ := v.Stacks.Get(r.Stack)
	st := &e.Value
	if st.Applied == nil || st.Removing || st.Source != r.Source || r.Unlisted || isRotated(v, r) {
		return api.Notice{}, false
	}
	// The listing is written only when the values change.
	if listing, _ := state.VariableListings.Get(v, key); !listing.At.After(runningSince(st)) {
		return api.Notice{}, false
	}
	why := holdOf(v, st)
	message := fmt.Sprintf("%s has new values, but stack %s is %s, so tasks may still have the earlier ones",
		r.Origin(), r.Stack, why)
	action := "see what holds the stack with `gitopsctl status " + r.Stack + "`"
	if st.Pinned != nil && r.Lease != "" {
		action = "leased credentials of an earlier release may be revoked, so use `git revert` and " +
			"`gitopsctl unpin " + r.Stack + "`"
	}
	return api.Notice{
		Stack: r.Stack, Severity: api.SeverityWarning, Reason: state.Reason{ID: catalog.SecretStorePending, Message: message},
		Action: action,
	}, why != ""
}

// isRotated reports whether new credentials reach the tasks without a new release. They do not if the cluster itself
// reads them, or if a release from before log format 7 has values that could not be replaced with markers.
func isRotated(v *state.View, r reference) bool {
	if !r.Leased {
		return false
	}
	isUsed := false
	for _, e := range secretsOf(v, liveSpecs(v, r.Stack)) {
		latest, _ := v.Secrets.Get(e.Value.Name)
		isMarked := slices.Contains(e.Value.Leased, r.leasedPath())
		if !isMarked && slices.Contains(latest.Value.Leased, r.leasedPath()) {
			return false
		}
		isUsed = isUsed || isMarked
	}
	return isUsed
}

// runningSince returns the log time at which the oldest release that tasks may run was first applied.
func runningSince(st *state.Stack) time.Time {
	release, since := st.Applied.Release, st.Outcome.Started
	if st.Outcome.Kind != state.Deployed && st.Stable != nil {
		release = st.Stable.Release
	}
	for _, o := range st.History {
		if o.Release == release && o.Started.Before(since) {
			since = o.Started
		}
	}
	return since
}

// holdOf names the state that keeps a stack from taking new values, or is empty.
func holdOf(v *state.View, st *state.Stack) string {
	switch stackStatus, _ := status.OfStack(v, st.Name); {
	case stackStatus.Sync == status.Blocked || stackStatus.Sync == status.Failed:
		return string(stackStatus.Sync)
	case stackStatus.Outcome.Kind == state.RolledBack || stackStatus.Outcome.Kind == state.Stalled:
		return string(stackStatus.Outcome.Kind)
	case stackStatus.Suspended:
		return "suspended"
	case st.Pinned != nil:
		return "pinned"
	case st.Waits != nil && !builds.IsBuilding(st):
		return "waiting for a sync window"
	}
	return ""
}
