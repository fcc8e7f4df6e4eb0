package plan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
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

func isDrained(v *state.View, node string) bool {
	e := v.Nodes.Ref(node)
	return e != nil && e.Value.Availability == state.Drained
}

// checkSwitch returns why a last pass could not bring the service to the copy, or "".
func checkSwitch(v *state.View, s *Standby) string {
	return cmp.Or(checkOriginal(v, s), checkFailover(v, s))
}

// checkOriginal returns why From cannot send a last pass, or "".
func checkOriginal(v *state.View, s *Standby) string {
	switch {
	case nodes.IsLost(v, s.From()):
		return v.NodeName(s.From()) + " is unreachable"
	case s.isOriginalMissing(v):
		return v.NodeName(s.From()) + " does not find the data"
	}
	return ""
}

// awaitsCopy reports whether a switchover lacks only a complete copy, and one is being made.
func (s *Standby) awaitsCopy(v *state.View) bool {
	return s.To != "" && s.Copy(v).Taken.IsZero() && s.Progress(v).Failures < maxFailures &&
		cmp.Or(checkOriginal(v, s), checkHandover(v, s)) == ""
}

// switchIfDrained begins a switchover if From is drained. It reports whether it has.
func (p *planner) switchIfDrained(s *Standby) bool {
	if !isDrained(p.v, s.From()) || checkSwitch(p.v, s) != "" ||
		s.Failure != "" && !p.hasPassed(s.Since.Add(switchRetryDelay)) {
		return false
	}
	if s.Failure = s.Volumes.CheckTakeover(p.v, p.now, s.To); s.Failure != "" {
		return false
	}
	s.Phase, s.Failover = CatchingUp, Failover{Switch: true}
	return true
}

// catchUp abandons a switchover, or stops the tasks when the first pass has ended, or waits.
func (p *planner) catchUp(s *Standby) state.Item {
	isDrain, r := s.Failover.Actor == "", s.Progress(p.v)
	why := checkSwitch(p.v, s)
	switch {
	case isDrain && (!isDrained(p.v, s.From()) || s.awaitsCopy(p.v)):
		s.Phase, s.Failover = Copying, Failover{}
	case why != "":
		return p.abandon(s, why)
	case !isDrain && r.Error != "": // a drain stops the tasks anyway, and the last pass needs no pause
		return p.abandon(s, "on "+p.v.NodeName(s.To)+": "+r.Error)
	case !isDrain && p.hasPassed(s.Since.Add(prepareTimeout)):
		return p.abandon(s, "it could not begin within "+prepareTimeout.String())
	case s.isReadyToStop(p.v) && !(isDrain && s.awaitsBudget(p.v)):
		s.Phase = Preparing
	}
	return nil
}

// isReadyToStop reports whether the first pass has ended, and a stop would interrupt no backup and no job.
func (s *Standby) isReadyToStop(v *state.View) bool {
	r := s.Progress(v)
	return (r.Done || r.Error != "") && volumes.FindConflict(v, volumes.VolumeDrain, s.ID, s.copies()...) == nil &&
		!s.hasRunningTask(v, func(spec *manifest.Service) bool { return spec.Job() })
}

// awaitsBudget reports whether a task with a disruption budget still runs. Only the drain itself may stop it.
func (s *Standby) awaitsBudget(v *state.View) bool {
	return s.hasRunningTask(v, func(spec *manifest.Service) bool { return spec.Disruption != manifest.Disruption{} })
}

func (s *Standby) hasRunningTask(v *state.View, matches func(*manifest.Service) bool) bool {
	return slices.ContainsFunc(s.Volumes.Tasks(v), func(id string) bool {
		t := v.Tasks.Ref(id).Value
		r, _ := v.Reports.Get(id)
		spec, _ := v.Specs.Get(t.Spec)
		return t.Desired != state.DesiredStop && r.Value.Running() && matches(&spec.Value.Service)
	})
}

// CanTakeLastPass reports whether From has confirmed the end of every task for a switchover. The holds keep new tasks
// away, so a pass that begins afterward has all writes.
func (s *Standby) CanTakeLastPass(v *state.View) bool {
	isUnstopped := func(id string) bool {
		stopped, _ := lease.HasStopped(v, v.Tasks.Ref(id).Value, plan.Now{})
		return !stopped
	}
	return s.Phase == Preparing && s.Failover.Switch && !slices.ContainsFunc(s.Volumes.Tasks(v), isUnstopped)
}

// findSwitchObstacle returns why a switchover whose tasks are held must be abandoned, or "".
func (p *planner) findSwitchObstacle(s *Standby) string {
	check := checkSwitch
	if s.Progress(p.v).Done { // the original is no longer needed
		check = checkFailover
	}
	return cmp.Or(check(p.v, s), s.Volumes.CheckTakeover(p.v, p.now, s.To))
}

// reverse returns the change that creates the standby whose copy is the old data of a switchover.
func (p *planner) reverse(s *Standby) state.Item {
	next := Standby{
		Stack: s.Stack, Service: s.Service, Slot: s.Slot, Policy: s.Policy, Volumes: s.Volumes.On(s.To), Roots: s.Roots,
		Phase: Copying, To: s.From(), Restored: s.Restored, Reverses: s.ID, KeepUntil: p.now.Log.Add(maintenanceTime),
	}
	return p.insert(next)
}

// Reversal returns the standby that is to get the old data of a switchover as its copy, or nil.
func (s *Standby) Reversal(v *state.View) *Standby {
	for _, e := range Standbys.All(v) {
		if e.Value.Reverses == s.ID && e.Value.Phase == Copying {
			return &e.Value
		}
	}
	return nil
}

// AwaitsOldData reports whether the worker must not begin, because its node is still turning old data into the copy.
func (s *Standby) AwaitsOldData(v *state.View) bool {
	old, _ := Standbys.Get(v, s.Reverses)
	return s.Reverses != "" && old.Value.Phase == Retiring
}

// isInMaintenance reports whether the copy waits for the end of the drain that has caused a switchover.
func (p *planner) isInMaintenance(s *Standby) bool {
	return isDrained(p.v, s.To) && !isDrained(p.v, s.From()) && !p.hasPassed(s.KeepUntil)
}

// defersDrain reports whether a drain of From must leave the tasks running, because a switchover will stop them.
func (s *Standby) defersDrain(v *state.View) bool {
	if s.Phase == CatchingUp {
		return !s.isReadyToStop(v)
	}
	hasFailed := s.Failure != "" && isDrained(v, s.From())
	return s.Phase == Copying && !hasFailed && HasPolicy(v, s.Stack) && (checkSwitch(v, s) == "" || s.awaitsCopy(v))
}

// syncCovers returns the changes that publish what the standby can do.
func syncCovers(v *state.View, s *Standby) (item state.Item) {
	var users map[string]state.Hold
	if s.IsActive() && s.Replaces == "" {
		users = s.Volumes.Holds(v, s.Stack)
	}
	for name, e := range volumes.StandbyCovers.All(v) {
		if stack, id, _ := strings.Cut(name, "/"); id == s.ID && users[stack].Targets == nil {
			item = append(item, volumes.StandbyCovers.Delete(name, e.Version))
		}
	}
	for _, stack := range state.Keys(users) {
		name, cover := stack+"/"+s.ID, volumes.StandbyCover{
			Targets: users[stack].Targets, IsFailingOver: s.Phase == Preparing, UndoesRestore: s.isBeforeRestore(v),
		}
		if s.defersDrain(v) {
			cover.SwitchTo = s.To
		}
		e, _ := volumes.StandbyCovers.Get(v, name)
		if !volumes.StandbyCovers.Has(v, name, cover) {
			item = append(item, volumes.StandbyCovers.Put(name, e.Version, cover))
		}
	}
	return item
}
