package failover

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file plans a switchover, which is a failover from a working node that loses nothing. To takes one pass while
// the tasks run, and a last one after they have stopped. The old data then equals the copy, and becomes the next one.

const (
	// switchRetryDelay is how long a drain waits after an abandoned switchover.
	switchRetryDelay = 30 * time.Second
	// maintenanceTime is how long a drained node keeps the copy that a switchover has left on it.
	maintenanceTime = 10 * time.Minute
)

// IsDrained reports whether a node is drained.
func IsDrained(v *state.View, node string) bool {
	e := v.Nodes.Ref(node)
	return e != nil && e.Value.Availability == state.Drained
}

// CheckSwitch returns why a last pass could not bring the service to the copy, or "".
func CheckSwitch(v *state.View, s *volumes.Standby) string {
	return cmp.Or(checkOriginal(v, s), CheckFailover(v, s))
}

// checkOriginal returns why From cannot send a last pass, or "".
func checkOriginal(v *state.View, s *volumes.Standby) string {
	switch {
	case nodes.IsLost(v, s.From()):
		return v.NodeName(s.From()) + " is unreachable"
	case s.IsOriginalMissing(v):
		return v.NodeName(s.From()) + " does not find the data"
	}
	return ""
}

// awaitsCopy reports whether a switchover lacks only a complete copy, and one is being made.
func awaitsCopy(v *state.View, s *volumes.Standby) bool {
	return s.To != "" && s.Copy(v).Taken.IsZero() && s.Progress(v).Failures < MaxFailures &&
		cmp.Or(checkOriginal(v, s), checkHandover(v, s)) == ""
}

// switchIfDrained begins a switchover if From is drained. It reports whether it has.
func (p *planner) switchIfDrained(s *volumes.Standby) bool {
	if !IsDrained(p.v, s.From()) || CheckSwitch(p.v, s) != "" ||
		s.Failure != "" && !p.hasPassed(s.Since.Add(switchRetryDelay)) {
		return false
	}
	if s.Failure = workflow.CheckTakeover(p.v, s.Volumes, p.now, s.To); s.Failure != "" {
		return false
	}
	s.Phase, s.Failover = volumes.StandbyCatchingUp, volumes.Failover{Switch: true}
	return true
}

// catchUp abandons a switchover, or stops the tasks when the first pass has ended, or waits.
func (p *planner) catchUp(s *volumes.Standby) state.Item {
	isDrain, r := s.Failover.Actor == "", s.Progress(p.v)
	why := CheckSwitch(p.v, s)
	switch {
	case isDrain && (!IsDrained(p.v, s.From()) || awaitsCopy(p.v, s)):
		s.Phase, s.Failover = volumes.StandbyCopying, volumes.Failover{}
	case why != "":
		return p.abandon(s, why)
	case !isDrain && r.Error != "": // a drain stops the tasks anyway, and the last pass needs no pause
		return p.abandon(s, "on "+p.v.NodeName(s.To)+": "+r.Error)
	case !isDrain && p.hasPassed(s.Since.Add(PrepareTimeout)):
		return p.abandon(s, "it could not begin within "+PrepareTimeout.String())
	case isReadyToStop(p.v, s) && !(isDrain && awaitsBudget(p.v, s)):
		s.Phase = volumes.StandbyPreparing
	}
	return nil
}

// isReadyToStop reports whether the first pass has ended, and a stop would interrupt no backup and no job.
func isReadyToStop(v *state.View, s *volumes.Standby) bool {
	r := s.Progress(v)
	return (r.Done || r.Error != "") && volumes.FindConflict(v, volumes.VolumeDrain, s.ID, s.Copies()...) == nil &&
		!hasRunningTask(v, s, func(spec *manifest.Service) bool { return spec.Job() })
}

// awaitsBudget reports whether a task with a disruption budget still runs. Only the drain itself may stop it.
func awaitsBudget(v *state.View, s *volumes.Standby) bool {
	return hasRunningTask(v, s, func(spec *manifest.Service) bool { return spec.Disruption != manifest.Disruption{} })
}

func hasRunningTask(v *state.View, s *volumes.Standby, matches func(*manifest.Service) bool) bool {
	return slices.ContainsFunc(s.Volumes.Tasks(v), func(id string) bool {
		t := v.Tasks.Ref(id).Value
		r, _ := v.Reports.Get(id)
		spec, _ := v.Specs.Get(t.Spec)
		return t.Desired != state.DesiredStop && r.Value.Running() && matches(&spec.Value.Service)
	})
}

// findSwitchObstacle returns why a switchover whose tasks are held must be abandoned, or "".
func (p *planner) findSwitchObstacle(s *volumes.Standby) string {
	check := CheckSwitch
	if s.Progress(p.v).Done { // the original is no longer needed
		check = CheckFailover
	}
	return cmp.Or(check(p.v, s), workflow.CheckTakeover(p.v, s.Volumes, p.now, s.To))
}

// reverse returns the change that creates the standby whose copy is the old data of a switchover.
func (p *planner) reverse(s *volumes.Standby) state.Item {
	next := volumes.Standby{
		Stack: s.Stack, Service: s.Service, Slot: s.Slot, Policy: s.Policy, Volumes: s.Volumes.On(s.To), Roots: s.Roots,
		Phase: volumes.StandbyCopying, To: s.From(), Restored: s.Restored, Reverses: s.ID, KeepUntil: p.now.Log.Add(maintenanceTime),
	}
	return p.insert(next)
}

// isInMaintenance reports whether the copy waits for the end of the drain that has caused a switchover.
func (p *planner) isInMaintenance(s *volumes.Standby) bool {
	return IsDrained(p.v, s.To) && !IsDrained(p.v, s.From()) && !p.hasPassed(s.KeepUntil)
}

// defersDrain reports whether a drain of From must leave the tasks running, because a switchover will stop them.
func defersDrain(v *state.View, s *volumes.Standby) bool {
	if s.Phase == volumes.StandbyCatchingUp {
		return !isReadyToStop(v, s)
	}
	hasFailed := s.Failure != "" && IsDrained(v, s.From())
	return s.Phase == volumes.StandbyCopying && !hasFailed && HasPolicy(v, s.Stack) && (CheckSwitch(v, s) == "" || awaitsCopy(v, s))
}

// syncCovers returns the changes that publish what the standby can do.
func syncCovers(v *state.View, s *volumes.Standby) (item state.Item) {
	var users map[string]state.Hold
	if s.IsActive() && s.Replaces == "" {
		users = workflow.HoldsOf(v, s.Volumes, s.Stack)
	}
	for name, e := range volumes.StandbyCovers.All(v) {
		if stack, id, _ := strings.Cut(name, "/"); id == s.ID && users[stack].Targets == nil {
			item = append(item, volumes.StandbyCovers.Delete(name, e.Version))
		}
	}
	for _, stack := range state.Keys(users) {
		name, cover := stack+"/"+s.ID, volumes.StandbyCover{
			Targets: users[stack].Targets, IsFailingOver: s.Phase == volumes.StandbyPreparing, UndoesRestore: s.IsBeforeRestore(v),
		}
		if defersDrain(v, s) {
			cover.SwitchTo = s.To
		}
		e, _ := volumes.StandbyCovers.Get(v, name)
		if !volumes.StandbyCovers.Has(v, name, cover) {
			item = append(item, volumes.StandbyCovers.Put(name, e.Version, cover))
		}
	}
	return item
}
