package decide

import (
	"cmp"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file updates a joined service (network_mode: service:NAME) inside its task, so that the other containers keep running.

// mayRenewIn reports whether a task is the only one of a stop-first service, and may get the target now.
func (s *serviceRun) mayRenewIn(t *rollout.Task, svc *state.Service, target *manifest.Service) bool {
	hasSteps := len(target.Canary) > 0 || target.BlueGreen != nil
	isSingle := target.Replicas == 1 && !target.IsGlobal() && target.Autoscale == nil && t.Slot == 1
	stopsFirst := !target.Update.StartFirst || target.Single()
	if len(target.Containers) < 2 || target.IsPod() || hasSteps || !isSingle || !stopsFirst || s.v.Format < state.ReplacementsFormat {
		return false
	}
	for id, e := range s.v.TasksOf(s.key) {
		if id != t.ID && e.Value.Desired != state.DesiredStop {
			return false
		}
	}
	isUp := t.Desired == state.DesiredRun && t.Report.Running() && !t.Done.IsZero() && !t.Displaced && t.Restart >= svc.Restart
	mayStart := s.dry != nil || !s.isGated && s.holdReason(svc, target).ID == ""
	return isUp && mayStart && deployment.IsRollingOut(svc.Step)
}

// renewedContainers returns the containers that a new spec replaces, if each of them can be replaced alone.
func (s *serviceRun) renewedContainers(t *rollout.Task, was, target *manifest.Service) []string {
	names, isConfined := manifest.ReplacedContainers(was, target)
	needsTask := func(name string) bool {
		isNewImage := was.Container(name).Reference() != target.Container(name).Reference()
		// A checkpoint would have to cover that neighbor, and an undo would have to stop it.
		mayMigrate := func(c manifest.Container) bool {
			return isNewImage && data.RunsDatabase(&c) && c.Name != name &&
				slices.ContainsFunc(target.Container(name).DependsOn, func(d manifest.Dependency) bool { return d.Service == c.Name })
		}
		return !converge.RestartsAlone(was, name) || !converge.RestartsAlone(target, name) || slices.ContainsFunc(target.Containers, mayMigrate)
	}
	hasSteps := slices.ContainsFunc(target.Containers, func(c manifest.Container) bool { return c.PreStart })
	isElsewhere := cmp.Or(s.homeNode(target, t.Slot), t.Node) != t.Node
	isLocked := cmp.Or(s.pendingVolumeRemoval(target, t.Slot), s.lockedVolume(target, t.Slot)).ID != ""
	if !isConfined || hasSteps || isElsewhere || isLocked || slices.ContainsFunc(names, needsTask) {
		return nil
	}
	return names
}

// renewIfPossible makes an outdated task current if its node can replace just the containers that have changed.
func (s *serviceRun) renewIfPossible(t *rollout.Task, svc *state.Service, target *manifest.Service) {
	was, isKnown := s.spec(t.Spec)
	var changed []string
	if isKnown && t.Outdated && s.mayRenewIn(t, svc, target) {
		changed = s.renewedContainers(t, was, target)
	}
	needsPorts := len(changed) > 0 && !slices.Equal(was.Ports, target.Ports)
	switch {
	case needsPorts && !s.board().TakePorts(t.Node, s.key, target, s.portDonors(target)):
	case len(changed) > 0:
		t.Outdated, t.Current = false, true
		s.beginRenewal(t, svc, target, changed)
	case t.Current && t.StopsRenewing:
		s.beginRenewal(t, svc, target, nil)
	case t.Current && !t.IsRenewalPending(&t.Report) && !s.differsFromStable(svc, target, t.Renewing):
		t.Renewing = nil
	}
}

// differsFromStable reports whether the unfinished update has changed one of some containers.
func (s *serviceRun) differsFromStable(svc *state.Service, target *manifest.Service, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return !s.runsAlike(svc.Stable, target, name) })
}

// runsAlike reports whether a container of a spec can stand in for that of the target.
func (s *serviceRun) runsAlike(hash string, target *manifest.Service, name string) bool {
	old, isKnown := s.spec(hash)
	if !isKnown {
		return false
	}
	changed, isConfined := manifest.ReplacedContainers(old, target)
	return isConfined && !slices.Contains(changed, name)
}

// beginRenewal asks for new containers. One that has not been replaced yet stays if the target returns to its spec.
func (s *serviceRun) beginRenewal(t *rollout.Task, svc *state.Service, target *manifest.Service, changed []string) {
	if t.StopsRenewing {
		changed = slices.Concat(changed, t.Renewing)
	}
	changed = slices.Compact(slices.Sorted(slices.Values(changed)))
	renewals, pins := map[string]state.Renewal{}, map[string]string{}
	maps.Copy(renewals, t.Renewals)
	maps.Copy(pins, t.Images)
	s.renewed = nil
	for _, name := range changed {
		last, running := t.Renewals[name], t.Report.Renewed[name].Gen
		next := state.Renewal{Gen: max(last.Gen, running) + 1, From: t.Spec}
		if t.AwaitsRenewal(&t.Report, name) {
			next.From = last.From
		}
		if next.From != t.Spec && s.runsAlike(next.From, target, name) {
			next.Gen = running
		} else {
			s.renewed = append(s.renewed, name)
		}
		renewals[name] = next
		if pins[name] = s.pinnedDigests(svc.Target, target)[name]; pins[name] == "" {
			delete(pins, name)
		}
	}
	t.Renewals, t.Images, t.StopsRenewing = renewals, pins, false
	isFinished := func(name string) bool {
		return !t.AwaitsRenewal(&t.Report, name) && s.runsAlike(svc.Stable, target, name)
	}
	t.Renewing = slices.Compact(slices.Sorted(slices.Values(append(slices.DeleteFunc(slices.Clone(t.Renewing), isFinished), s.renewed...))))
	if len(t.Renewing) > 0 {
		t.Made, t.RenewedIn = s.now.Log, s.next.Outcome.Started
	}
}

// resumesAfterRefusedUndo reports whether the containers that an undo has stopped start again with the same spec.
func (s *serviceRun) resumesAfterRefusedUndo(t *rollout.Task, svc *state.Service) bool {
	if !t.StopsRenewing || !t.Current || t.Spec != svc.Target {
		return false
	}
	undo := state.UndoOf(s.v, s.key, svc)
	return undo.SetAside == "" && !undo.IsPending()
}
