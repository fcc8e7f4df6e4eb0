package deployment

import (
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// WentBack reports whether a whole stack was rolled back automatically. It stays on its stable
// release until Git changes it.
func WentBack(s state.Stack) bool { return s.Pinned != nil && s.Pinned.ID == catalog.RolloutRolledback }

// IsOpen reports whether a deployment of the stack is in progress.
func IsOpen(s *state.Stack) bool { return s.Applied != nil && s.Outcome.Kind == "" }

// HasEnded reports whether the deployment of a stack has its final result. A stalled one may still continue.
func HasEnded(s *state.Stack) bool { return s.Outcome.Kind != "" && s.Outcome.Kind != state.Stalled }

// LastWorking returns the stable release, or what a partial rollback has left running since. It is nil if there is none.
func LastWorking(s *state.Stack) *state.Applied {
	at := slices.IndexFunc(s.History, func(o state.Outcome) bool { return o.WorkingRelease() != "" })
	if at >= 0 && s.History[at].Kind == state.RolledBack && s.Outcome.Kind != state.Deployed {
		return &state.Applied{Revision: s.History[at].Revision, Release: s.History[at].Working}
	}
	return s.Stable
}

// HasBegun reports whether an open deployment has changed anything, or continues one that has.
func HasBegun(v *state.View, s *state.Stack) bool {
	isChanged := func(svc *state.Service) bool { return svc.Removing || !svc.Started.Before(s.Outcome.Started) }
	if lookup.HasService(v, s.Name, isChanged) {
		return true
	}
	return !s.Settled.IsZero() || IsUnrestored(s) || len(s.History) > 0 && s.History[0].Kind == state.Superseded
}

// IsRemovalWatched reports whether the outcome of a stack is that of its removal, which a route may not have survived.
func IsRemovalWatched(s *state.Stack) bool { return s.Removing && s.Outcome.Started.Equal(s.Pruned) }

// IsUnrestored reports whether the stack was reverted, and its stable release has not served since.
func IsUnrestored(s *state.Stack) bool {
	return WentBack(*s) && len(s.History) > 0 && IsUnfinishedRollback(s.History[0])
}

// IsReturning reports whether the stack is on its way back to the stable release. A new change waits for that.
func IsReturning(s *state.Stack) bool { return IsUnrestored(s) && s.Outcome.Kind == "" }

// AwaitsFailureHook reports whether the stack starts its way back once its failure hook has run. A new change waits
// for both.
func AwaitsFailureHook(s *state.Stack) bool { return IsUnfinishedRollback(s.Outcome) && !s.Removing }

// HasChangedSinceRevert reports whether a reverted stack has accepted a release other than the one that failed.
func HasChangedSinceRevert(s *state.Stack) bool {
	isAccepted := s.Wanted.Decision == state.DecisionAccepted
	return WentBack(*s) && isAccepted && HasRevertEntry(s) && s.Wanted.Release != s.History[0].Release
}

// HasRevertEntry reports whether the history starts with the deployment that was reverted. Releases up to 0.4.0 wrote
// no entry if only a value had changed.
func HasRevertEntry(s *state.Stack) bool {
	if len(s.History) == 0 || s.History[0].Kind != state.RolledBack {
		return false
	}
	return s.History[0].Ended.IsZero() || s.Pinned != nil && s.Pinned.Cause == s.History[0].Reason.Cause
}

// StillNew returns the services that run a spec of the applied release which the stable one lacks. Jobs are left out.
func StillNew(v *state.View, s *state.Stack) (names []string) {
	if s.Stable == nil {
		return nil
	}
	applied := lookup.Release(v, s.Applied)
	stable := lookup.Release(v, s.Stable)
	for _, name := range applied.Names() {
		hash := applied.Services[name]
		svc, _ := v.Services.Get(state.ServiceKey(s.Name, name))
		if svc.Value.Target == hash && hash != stable.Services[name] && !v.ServiceSpec(hash).Job() {
			names = append(names, name)
		}
	}
	return names
}

// HasRolloutFailed reports whether the applied release failed, which triggers the onFailure hook.
func HasRolloutFailed(s *state.Stack) bool {
	return s.Outcome.Kind == state.RolledBack || s.Outcome.Kind == state.Stalled && !stalledByOutage(s)
}

// stalledByOutage reports whether a Deployed release stalled later for lack of a node. Logs written
// by older versions record outages this way.
func stalledByOutage(s *state.Stack) bool {
	return isStableStalled(s) && (rollout.Awaits(s.Outcome.Reason) || plan.IsUnschedulable(s.Outcome.Reason))
}

// isStableStalled reports whether the stack is stalled on the release that was last Deployed.
func isStableStalled(s *state.Stack) bool {
	return s.Outcome.Kind == state.Stalled && s.Applied != nil && s.Stable != nil && *s.Applied == *s.Stable
}

func isUnanswered(why state.Reason) bool { return why.Is(catalog.ClassNoAnswer) }

// IsUpToDate reports whether there is nothing to apply: the wanted release is applied or was not
// accepted.
func IsUpToDate(s state.Stack, w state.Wanted) bool {
	return w.Decision != state.DecisionAccepted || s.Applied != nil && s.Applied.Release == w.Release
}

// SuspendedInGit reports whether the accepted revision sets suspend: true.
func SuspendedInGit(w state.Wanted) bool {
	return w.Decision == state.DecisionAccepted &&
		slices.ContainsFunc(w.Reasons, func(r state.Reason) bool { return r.ID == catalog.StackSuspended })
}

// PolicyDenial returns why policy now denies the applied release, after a policy change or an
// expired exemption. Running services are still healed, but the rest does not start. The automatic rollback of a
// stack is never denied.
func PolicyDenial(s *state.Stack) state.Reason {
	switch {
	case WentBack(*s):
	case IsDeniedAsWanted(s):
		return s.Wanted.Reasons[0]
	case s.Denial != nil:
		return *s.Denial
	}
	return state.Reason{}
}

// IsDeniedAsWanted reports whether policy denies what Git wants, and that is the applied release.
func IsDeniedAsWanted(s *state.Stack) bool {
	w := &s.Wanted
	return w.Decision == state.DecisionBlocked && w.Verdict.Deny && s.Applied != nil && w.Release == s.Applied.Release
}

// DenialOfRollout is [PolicyDenial] for a service. A return to its stable spec is never denied, and a restart with that
// spec has passed policy when it was requested.
func DenialOfRollout(s *state.Stack, svc *state.Service) state.Reason {
	if svc.Target != "" && svc.Target == svc.Stable {
		return state.Reason{}
	}
	return PolicyDenial(s)
}

// IsFailureHook reports whether a service is the onFailure hook, whose result does not affect the outcome.
func IsFailureHook(rel *state.Release, name string) bool {
	return rel.Stack.Hooks != nil && name == rel.Stack.Hooks.OnFailure
}

// HasProtectedData reports whether a stack is past its first rollout and has a beforeUpdate policy.
func HasProtectedData(v *state.View, stack *state.Stack) bool {
	isFirst := stack.Stable == nil && len(stack.History) == 0
	rel := v.AppliedRelease(stack)
	if isFirst || stack.Removing || rel == nil || !rel.Stack.HasBackups {
		return false
	}
	return slices.ContainsFunc(lookup.Specs(v, rel), func(spec *manifest.Service) bool {
		return spec.Backup != nil && spec.Backup.BeforeUpdate && !IsFailureHook(rel, spec.Name)
	})
}

// GateOf returns the settings that decide when a stack may move from its applied release to another. The removal of
// `approval: required` needs an approval, and adding it needs none unless a service changes too.
func GateOf(v *state.View, s *state.Stack, next *state.Release) *manifest.Stack {
	applied := v.AppliedRelease(s)
	if applied == nil || applied.Stack.Approval == next.Stack.Approval {
		return &next.Stack
	}
	settings := next.Stack
	settings.Approval = applied.Stack.Approval || !maps.Equal(applied.Services, next.Services)
	return &settings
}

// DeclaresGate reports whether a stack's next release needs approval, a sync window or a certain node.
func DeclaresGate(v *state.View, s *state.Stack, next *state.Release) bool {
	isListed := !s.Wanted.Removal() && next.Stack.Node != "" // Accept has applied it unless its node was absent
	return isListed || GateOf(v, s, next).Gated()
}

// ApproveCommand returns the command that approves a revision of a source or a stack.
func ApproveCommand(name string, rev manifest.Revision) string {
	if rev.Commit == "" { // a plan of uncommitted files
		return "gitopsctl approve " + name
	}
	return "gitopsctl approve " + name + " --revision " + plan.ShortCommit(rev)
}

// ClosedGate returns what an unapproved change of a gated stack waits for, or nil, and the wall time at which
// that wait ends by itself.
func ClosedGate(name string, settings *manifest.Stack, rev manifest.Revision, now plan.Now) (*state.Reason, time.Time) {
	approve := "`" + ApproveCommand(name, rev) + "`"
	switch {
	case settings.Approval:
		return new(plan.Reasonf(catalog.StackApproval,
			"changes to this stack need approval: review `gitopsctl plan`, then run %s", approve)), time.Time{}
	case now.Calendar == nil:
		return new(plan.Reasonf(catalog.StackWindow, "cannot evaluate the sync windows: no calendar is configured")), time.Time{}
	}
	wall := now.Wall.UTC().Round(0)
	opens := settings.Opens(now.Calendar, wall)
	switch {
	case opens.Equal(wall):
		return nil, time.Time{}
	case opens.IsZero():
		return new(plan.Reasonf(catalog.StackWindow, "the sync windows never open").Advise("run %s to deploy now", approve)), time.Time{}
	}
	return new(plan.Reasonf(catalog.StackWindow, "the next sync window opens at %s", opens.Format(plan.TimeLayout)).
		Advise("run %s to deploy now", approve)), opens
}

// SnapshotAwaited is that reason.
var SnapshotAwaited = state.Reason{
	ID:      catalog.RolloutSnapshotAwaited,
	Message: "the update is waiting for a snapshot of the data",
}.Advise("see `gitopsctl volume operations`")

// FreezeReason returns why a stack does not follow Git: it is pinned or suspended.
func FreezeReason(old state.Stack, spec *manifest.Stack) *state.Reason {
	switch {
	case old.Pinned != nil:
		return old.Pinned
	case old.Suspended != nil:
		return old.Suspended
	case spec != nil && spec.Suspended:
		return &state.Reason{ID: catalog.StackSuspended, Message: "suspended in Git (suspend: true)"}
	}
	return nil
}

// StartOf returns the start of a stack's deployment, or of those that it supersedes or undoes.
func StartOf(s *state.Stack) time.Time {
	start := s.Outcome.Started
	for i, o := range s.History {
		if isUndone := i == 0 && WentBack(*s); !isUndone && o.Kind != state.Superseded {
			break
		}
		start = o.Started
	}
	return start
}

// IsUndoneEarlier reports whether an earlier deployment of a stack has ended without a spec of a service.
func IsUndoneEarlier(s *state.Stack, service, spec string) bool {
	return slices.ContainsFunc(s.Undone, func(u state.Undone) bool {
		return u.Service == service && u.Spec == spec && !u.By.Equal(s.Outcome.Started)
	})
}

// HasJustFailed reports whether a service was rolled back by the current deployment of its stack.
func HasJustFailed(s *state.Stack, svc *state.Service) bool {
	return svc.Bad != "" && !slices.ContainsFunc(s.Undone, func(u state.Undone) bool {
		return u.Spec == svc.Bad && !u.By.Equal(s.Outcome.Started)
	})
}
