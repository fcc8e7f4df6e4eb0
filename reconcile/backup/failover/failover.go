package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The reasons of concerns, events and holds.
const (
	ReasonSwitchedOver = "standby.switched-over"
)

const (
	// PrepareTimeout limits the preparation of a switchover or a failover.
	PrepareTimeout = time.Hour
	// retryDelay is how long an automatic failover waits after one was abandoned.
	retryDelay = 5 * time.Second

	// BeforeRestore is the reason not to use a copy that predates a restore.
	BeforeRestore = "its copy is from before the last restore, which a failover would undo"
)

// RequestFailover returns the change that begins a manual failover, and a message for the user.
func RequestFailover(
	v *state.View, now plan.Now, ref volumes.StandbyRef, actor string,
) (change state.Change, message string, err error) {
	e, ok := volumes.Standbys.Get(v, ref.ID)
	s := e.Value
	if !ok {
		return change, "", refuse.NotFound("standby", ref.ID)
	}
	if s.Phase != volumes.StandbyCopying || s.Replaces != "" {
		return change, "", refuse.Conflictf("%s is already failing over, or its standby has changed; see `gitopsctl status`",
			s.Name())
	}
	s.Failover = volumes.Failover{Actor: cmp.Or(actor, "an operator"), Taken: ref.Taken, UndoRestore: ref.UndoRestore}
	s.Failover.FromLost = nodes.IsLost(v, s.From())
	phase, why := volumes.StandbyPreparing, cmp.Or(CheckFailover(v, &s), checkRestore(v, &s))
	s.Failover.Switch = ref.Switch
	if ref.Switch {
		phase, why = volumes.StandbyCatchingUp, CheckSwitch(v, &s)
	}
	if why == "" {
		why = workflow.CheckTakeover(v, s.Volumes, now, s.To)
	}
	if why != "" {
		return change, "", refuse.Conflictf("%s cannot fail over: %s", s.Name(), why)
	}
	s.Phase, s.Since, s.Failure = phase, now.Log, ""
	return volumes.Standbys.Put(s.ID, e.Version, s),
		fmt.Sprintf("failing over %s from %s to %s", s.Name(), v.NodeName(s.From()), v.NodeName(s.To)), nil
}

// RequestDiscard returns the change that has the old data of a failover deleted, and a message for the user.
func RequestDiscard(v *state.View, now plan.Now, id string) (change state.Change, message string, err error) {
	e, ok := volumes.Standbys.Get(v, id)
	s := e.Value
	if !ok {
		return change, "", refuse.NotFound("standby", id)
	}
	if s.Phase != volumes.StandbyRetired {
		return change, "", refuse.Conflictf("%s has set no old data aside for %s; see `gitopsctl standby ls`",
			v.NodeName(s.From()), id)
	}
	s.Phase, s.Since = volumes.StandbyDiscarding, now.Log
	return volumes.Standbys.Put(id, e.Version, s), "deleting the old data of " + s.Name() + " on " + v.NodeName(s.From()), nil
}

// CheckFailover returns why the service cannot start on the copy, or "".
func CheckFailover(v *state.View, s *volumes.Standby) string {
	taken := s.Copy(v).Taken
	switch {
	case taken.IsZero():
		return "it has no complete copy"
	case taken.Before(s.Failover.Taken):
		return "its copy is older than the one that was accepted"
	}
	return checkHandover(v, s)
}

// checkHandover is checkFailover for a copy that is complete.
func checkHandover(v *state.View, s *volumes.Standby) string {
	switch {
	case nodes.IsLost(v, s.To):
		return v.NodeName(s.To) + ", which has the copy, is unreachable"
	case HaveVolumesChanged(v, s):
		return "its volumes have changed since the copy was made"
	}
	if c := volumes.FindConflict(v, volumes.VolumeFailover, s.ID, s.Copies()...); c != nil {
		return c.String()
	}
	for _, id := range s.Volumes.Tasks(v) {
		t := v.Tasks.Ref(id).Value
		stopped, _ := lease.HasStopped(v, t, plan.Now{})
		if spec, _ := v.Specs.Get(t.Spec); !spec.Value.Service.Exclusive && !stopped {
			if !s.Unwanted.IsZero() {
				return "its standby was removed from Git, and the copy is kept only until a pass confirms the original"
			}
			return id + " uses the data without a lease, so it could keep writing; give its service a standby too"
		}
	}
	return cmp.Or(checkPortable(v, s), workflow.CheckDestination(v, s.Volumes, s.To))
}

// HaveVolumesChanged reports whether the service has other volumes than those of the copy.
func HaveVolumesChanged(v *state.View, s *volumes.Standby) bool {
	return !isRecorded(v, s.Volumes) || len(workflow.GroupOf(v, s.Volumes[0])) != len(s.Volumes)
}

// checkRestore refuses a copy from before a restore, unless an operator has accepted that.
func checkRestore(v *state.View, s *volumes.Standby) string {
	if s.IsBeforeRestore(v) && !s.Failover.UndoRestore {
		return BeforeRestore
	}
	return ""
}

// CheckAutomatic returns why the service must not fail over without an operator, or "".
func CheckAutomatic(v *state.View, now plan.Now, s *volumes.Standby) string {
	if why := cmp.Or(CheckFailover(v, s), checkRestore(v, s)); why != "" {
		return why
	}
	if n, _ := v.Nodes.Get(s.From()); n.Value.Gone != nil && n.Value.Gone.Held {
		return "several nodes failed at once; if it is down, run `gitopsctl node confirm-gone " + n.Value.Name + "`"
	}
	if s.Loss(v, now) > s.Policy.MaxAge.Std() {
		return fmt.Sprintf("its copy is older than maxAge (%s)", s.Policy.MaxAge)
	}
	return workflow.CheckTakeover(v, s.Volumes, now, s.To)
}

// haveStopped reports whether no task can use the original any more. Otherwise by is the log time by which they all
// will have stopped, or zero if that is unknown.
func (p *planner) haveStopped(s *volumes.Standby) (all bool, by time.Time) {
	all, isKnown := true, true
	for _, id := range s.Volumes.Tasks(p.v) {
		stopped, at := lease.HasStopped(p.v, p.v.Tasks.Ref(id).Value, p.now)
		all = all && stopped
		if !at.IsZero() {
			p.hasPassed(at)
		}
		isKnown = isKnown && (stopped || !at.IsZero())
		if at.After(by) {
			by = at
		}
	}
	if !isKnown {
		return false, time.Time{}
	}
	return all, by
}

// noteStop records when the writes on a lost node end, so that the loss is stated alike before and after a failover.
func (p *planner) noteStop(s *volumes.Standby) {
	lost, isLost := volumes.LostAt(p.v, s.From())
	if !isLost || !lost.Equal(s.Lost) {
		s.Stopped, s.Lost = volumes.Instant{}, time.Time{}
	}
	if !isLost || !s.Stopped.Log.IsZero() && !s.Stopped.Log.After(p.now.Log) {
		return
	}
	switch all, by := p.haveStopped(s); {
	case all:
		s.Stopped, s.Lost = volumes.InstantOf(p.now), lost
	case by.IsZero():
		s.Stopped, s.Lost = volumes.Instant{}, time.Time{}
	case !by.Equal(s.Stopped.Log):
		s.Stopped, s.Lost = volumes.Instant{Log: by, Wall: p.now.Wall.UTC().Add(by.Sub(p.now.Log))}, lost
	}
}

// decide abandons a prepared failover, or returns the changes that make the copy authoritative, or waits.
func (p *planner) decide(s *volumes.Standby) state.Item {
	p.noteStop(s)
	if why := p.findObstacle(s); why != "" {
		return p.abandon(s, why)
	}
	if stopped, _ := p.haveStopped(s); !stopped || !s.Progress(p.v).Done {
		return stopUnlisted(p.v, s)
	}
	item := workflow.Reassign(p.v, s.Volumes, s.To)
	if n, ok := p.v.Nodes.Get(s.From()); ok { // the entry fails if the node has come back and may have a new lease
		item = append(item, state.Put(s.From(), n.Version, n.Value))
	}
	for _, id := range s.Volumes.Tasks(p.v) {
		t, _ := p.v.Tasks.Get(id)
		r, _ := p.v.Reports.Get(id)
		spec, _ := p.v.Specs.Get(t.Value.Spec)
		hasFinished := r.Value.HasFinished()
		if hasFinished && spec.Value.Service.Job() { // its result stays, so that it does not run again
			continue
		}
		t.Value.Desired = state.DesiredStop
		t.Value.StopWhy = state.Reason{ID: lease.ReasonFenced, Message: "its data failed over to " + p.v.NodeName(s.To)}
		item, s.Failover.Fenced = append(item, state.Put(id, t.Version, t.Value)), append(s.Failover.Fenced, id)
	}
	s.Phase, s.Failure, s.Failover.Taken = volumes.StandbyInstalling, "", s.Copy(p.v).Taken
	if s.Failover.Switch {
		s.Failover.UndoRestore = false
		return append(item, p.event(s, ReasonSwitchedOver, "%s", DescribeFailover(p.v, s))...)
	}
	undone := UndoneRuns(p.v, s)
	s.Failover.Loss, s.Failover.UndoRestore = manifest.Duration(s.Loss(p.v, p.now)), s.IsBeforeRestore(p.v)
	s.Failover.UndoneJobs = DescribeRuns(undone)
	return slices.Concat(item, markUndone(p.v, s, undone), p.event(s, catalog.StandbyFailedOver, "%s", DescribeFailover(p.v, s)))
}

// stopUnlisted returns the changes that stop the users of the volumes that are no longer in Git, which no hold does.
// Their pruning may be waiting for the service that is to fail over.
func stopUnlisted(v *state.View, s *volumes.Standby) (item state.Item) {
	for _, id := range s.Volumes.Tasks(v) {
		t, _ := v.Tasks.Get(id)
		isListed := appliedRelease(v, t.Value.Stack).Services[t.Value.Service] != ""
		if !isListed && !s.Failover.FromLost && t.Value.Desired != state.DesiredStop {
			t.Value.Desired = state.DesiredStop
			t.Value.StopWhy = state.Reason{ID: catalog.StandbyFailingOver, Message: "stopped for the failover of " + s.Name()}
			item = append(item, state.Put(id, t.Version, t.Value))
		}
	}
	return item
}

// abandon ends an undecided failover, and returns its event.
func (p *planner) abandon(s *volumes.Standby, why string) state.Item {
	kind := s.Failover.Kind()
	s.Phase, s.Failover, s.Failure = volumes.StandbyCopying, volumes.Failover{}, why
	return p.event(s, catalog.StandbyAbandoned, "the %s of %s was abandoned: %s", kind, s.Name(), why)
}

// findObstacle returns why an undecided failover must be abandoned, or "".
func (p *planner) findObstacle(s *volumes.Standby) string {
	switch failure := s.Progress(p.v).Error; {
	case s.Failover.FromLost && !nodes.IsLost(p.v, s.From()):
		return p.v.NodeName(s.From()) + " is back, and its data is newer than the copy"
	case failure != "":
		return "on " + p.v.NodeName(s.To) + ": " + failure
	case p.hasPassed(s.Since.Add(PrepareTimeout)):
		return "the old tasks did not stop, or the copy was not ready, within " + PrepareTimeout.String()
	case s.Failover.Switch:
		return p.findSwitchObstacle(s)
	case s.Failover.Actor == "":
		return CheckAutomatic(p.v, p.now, s)
	}
	if why := cmp.Or(CheckFailover(p.v, s), checkRestore(p.v, s)); why != "" {
		return why
	}
	return workflow.CheckTakeover(p.v, s.Volumes, p.now, s.To)
}

// DescribeFailover says what a decided failover has done, and which writes it has given up.
func DescribeFailover(v *state.View, s *volumes.Standby) string {
	if s.Failover.Switch {
		return fmt.Sprintf("%s switched over from %s to %s and lost no writes", s.Name(), v.NodeName(s.From()),
			v.NodeName(s.To))
	}
	text := fmt.Sprintf("%s failed over from %s to %s and gave up at most %s of writes, those after %s",
		s.Name(), v.NodeName(s.From()), v.NodeName(s.To), CountSeconds(s.Failover.Loss),
		s.Failover.Taken.UTC().Format(time.RFC3339))
	if s.Failover.UndoRestore {
		text += ", and undid a restore"
	}
	if jobs := s.Failover.UndoneJobs; len(jobs) > 0 {
		text += "; that may include the writes of the job " + strings.Join(jobs, " and of ")
	}
	return text
}

// CountSeconds returns a duration as a number of seconds, with the unit.
func CountSeconds(d manifest.Duration) string { return state.Count(int(d.Std().Seconds()), "second") }

func (p *planner) event(s *volumes.Standby, id, format string, args ...any) state.Item {
	event := state.Event{
		Time: p.now.Wall.UTC(), Kind: "volume", Stack: s.Stack, Service: s.Service,
		Reason: state.Reason{ID: id, Message: fmt.Sprintf(format, args...)},
	}
	return state.Item{state.Set(state.EventKey(p.now.Log, eventOffset+len(p.items)), event)}
}
