// Package plan decides which volumes get a standby copy, where, and when a service fails over to it. It has no side
// effects, so the simulation runs it unchanged.
//
// A [Standby] pairs a group of volumes with one other node. Its ID is never reused, so a node that replays an old log
// cannot touch a later copy. One log entry decides a failover: it moves the volume records and ends the leases of the
// old tasks for good. Before that entry the failover can be abandoned, and after it only completed.
package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The records, both named by the ID of a standby. The leader writes the first, and each node its own reports.
const (
	Standbys state.Records[Standby] = "standby"
	Reports  state.Records[Report]  = "standby-report"
)

func init() { state.Declare(Standbys, Reports) }

// Phase is the stage of a standby.
type Phase string

// The phases. Copying leads to Dropping, or through the others in order. Only a switchover has CatchingUp.
const (
	Copying    Phase = "copying"     // To pulls changes at the interval
	CatchingUp Phase = "catching-up" // To pulls one pass while the tasks still run
	Preparing  Phase = "preparing"   // To completes and checks its copy, while the old tasks stop
	Installing Phase = "installing"  // the copy is authoritative, and To puts it in place
	Retiring   Phase = "retiring"    // From sets the old data aside when it returns
	Retired    Phase = "retired"     // the old data waits for an operator
	Discarding Phase = "discarding"  // From deletes the old data
	Dropping   Phase = "dropping"    // To deletes the copy
)

// Instant is a moment on the leader's two clocks.
type Instant struct {
	Log  time.Time `json:"log"`
	Wall time.Time `json:"wall"`
}

func instantOf(now plan.Now) Instant { return Instant{now.Log, now.Wall.UTC()} }

// Standby is the copy of a group of volumes on another node.
type Standby struct {
	ID      string            `json:"id"`
	Stack   string            `json:"stack"`
	Service string            `json:"service"`
	Slot    int               `json:"slot,omitempty"` // 0 if all slots share the data
	Policy  manifest.Standby  `json:"policy"`
	Volumes workflow.Group    `json:"volumes"`         // on From
	Roots   map[string]string `json:"roots,omitempty"` // data roots, by stack
	To      string            `json:"to,omitempty"`    // empty while no node fits
	Phase   Phase             `json:"phase"`
	Since   time.Time         `json:"since"` // log time at which the phase began

	// Stopped is when the tasks on From have stopped, or will have. It holds for the loss of From at Lost, in log time.
	Stopped Instant   `json:"stopped,omitzero"`
	Lost    time.Time `json:"lost,omitzero"`

	// Restored remembers [Standby.LastRestore] after the record of that operation is deleted.
	Restored time.Time `json:"restored,omitzero"`

	// Unwanted is the log time since which no stack asks for the copy, while the original seems to be intact.
	Unwanted time.Time `json:"unwanted,omitzero"`

	// Replaces is the ID of the standby whose copy is dropped when this one has its own.
	Replaces string `json:"replaces,omitempty"`
	// Full lists the nodes on which a successor found no room.
	Full []string `json:"full,omitempty"`

	// Reverses is the ID of the switchover whose old data becomes this copy. To keeps it until KeepUntil, in log time,
	// even if it is drained.
	Reverses  string    `json:"reverses,omitempty"`
	KeepUntil time.Time `json:"keepUntil,omitzero"`

	Failover Failover `json:"failover,omitzero"`
	Failure  string   `json:"failure,omitempty"` // why the last failover was abandoned
}

// Failover describes a failover that has been requested.
type Failover struct {
	Actor    string            `json:"actor,omitempty"`    // empty if it is automatic
	FromLost bool              `json:"fromLost,omitempty"` // at the request
	Taken    time.Time         `json:"taken,omitzero"`     // of the accepted copy, and later of the one that was used
	Loss     manifest.Duration `json:"loss,omitzero"`      // set at the decision
	Fenced   []string          `json:"fenced,omitempty"`   // tasks on the old data
	// UndoRestore is set if a copy from before a restore was accepted, and later if such a copy was used.
	UndoRestore bool `json:"undoRestore,omitempty"`
	// Switch is set for a switchover. Without an Actor, a drain has caused it.
	Switch bool `json:"switch,omitempty"`
	// UndoneJobs describes the jobs whose writes the copy may have lacked. It is set at the decision.
	UndoneJobs []string `json:"undoneJobs,omitempty"`
}

// Report is a node's progress in a phase. That of To also describes the copy.
type Report struct {
	Phase Phase     `json:"phase"`
	Since time.Time `json:"since"`
	Done  bool      `json:"done,omitempty"`
	Error string    `json:"error,omitempty"`

	// Failures counts the passes that have failed in a row. NoSpace is set if the last one found no room on To.
	Failures int  `json:"failures,omitempty"`
	NoSpace  bool `json:"noSpace,omitempty"`

	Copy Copy `json:"copy,omitzero"`
	// Age is that of the copy when the report was made, on the node's own clock.
	Age     time.Duration `json:"age,omitempty"`
	OldData []string      `json:"oldData,omitempty"` // directories
}

// Copy describes a usable copy.
type Copy struct {
	Taken time.Time     `json:"taken"` // it holds all writes before this time, on the clock of its node
	Sent  int64         `json:"sent"`
	Pause time.Duration `json:"pause"`
	// Restored is the value of [Standby.LastRestore] when its pass began.
	Restored time.Time `json:"restored,omitzero"`
	// Began is a log time from before its pass began.
	Began time.Time `json:"began,omitzero"`
}

// From returns the node with the original.
func (s *Standby) From() string { return s.Volumes[0].Node }

// Name returns the service, with the slot if it has its own data.
func (s *Standby) Name() string {
	if s.Slot > 0 {
		return state.SlotKey(state.ServiceKey(s.Stack, s.Service), s.Slot)
	}
	return state.ServiceKey(s.Stack, s.Service)
}

// Worker returns the node that has work in the current phase, or "".
func (s *Standby) Worker() string {
	switch s.Phase {
	case Copying, CatchingUp, Preparing, Installing, Dropping:
		return s.To
	case Retiring, Discarding:
		return s.From()
	}
	return ""
}

// Progress returns the worker's report on the current phase, which is empty if there is none.
func (s *Standby) Progress(v *state.View) Report {
	e, _ := Reports.OnNode(s.Worker()).Get(v, s.ID)
	if e.Value.Phase != s.Phase || !e.Value.Since.Equal(s.Since) {
		return Report{}
	}
	return e.Value
}

// IsActive reports whether the original is still authoritative, and the copy wanted.
func (s *Standby) IsActive() bool {
	return s.Phase == Copying || s.Phase == CatchingUp || s.Phase == Preparing
}

// Copy returns the last copy that To has reported. Its time is zero if there is none.
func (s *Standby) Copy(v *state.View) Copy {
	e, _ := Reports.OnNode(s.To).Get(v, s.ID)
	return e.Value.Copy
}

// LastRestore identifies the last restore of the original by a log time, which is zero if there was none.
func (s *Standby) LastRestore(v *state.View) time.Time {
	if last := s.Volumes.LastRestore(v); last.After(s.Restored) {
		return last
	}
	return s.Restored
}

// isBeforeRestore reports whether the copy may hold data that a restore has replaced. It compares no wall clocks.
func (s *Standby) isBeforeRestore(v *state.View) bool {
	last := s.Copy(v)
	return !last.Taken.IsZero() && last.Restored.Before(s.LastRestore(v))
}

// ageAt returns the age of the copy. Wall clocks can disagree and log time stops without a leader, so the larger
// result counts.
func (s *Standby) ageAt(v *state.View, at Instant) time.Duration {
	e, _ := Reports.OnNode(s.To).Get(v, s.ID)
	age := max(0, at.Wall.Sub(e.Value.Copy.Taken), at.Log.Sub(e.At)+e.Value.Age)
	return (age + time.Second - 1).Truncate(time.Second)
}

// Loss returns the longest span of writes that the copy lacks.
func (s *Standby) Loss(v *state.View, now plan.Now) time.Duration {
	if lost, isLost := lostAt(v, s.From()); isLost && lost.Equal(s.Lost) && !s.Stopped.Log.IsZero() {
		return s.ageAt(v, s.Stopped)
	}
	return s.ageAt(v, instantOf(now))
}

// lostAt returns the log time at which a node stopped getting leases. It is zero for a removed node.
func lostAt(v *state.View, node string) (at time.Time, isLost bool) {
	e, _ := v.Nodes.Get(node)
	if e.Value.Gone != nil {
		return e.Value.Gone.Since, true
	}
	return e.At, nodes.IsLost(v, node)
}

// CanRetire reports whether From may set the old data aside: no task has it mounted, and no move or restore is
// changing it.
func (s *Standby) CanRetire(v *state.View) bool {
	isSettled := s.Volumes.ReplacedBy(v) == "" && !s.Volumes.AwaitsUndo(v)
	return isSettled && !slices.ContainsFunc(s.Failover.Fenced, func(id string) bool {
		r, _ := v.Reports.Get(id)
		return v.Tasks.Ref(id) != nil && r.Value.Phase != state.PhaseGone
	})
}

// HasPolicy reports whether a stack asks for standby copies. The previews of pull requests get none.
func HasPolicy(v *state.View, stack string) bool { return appliedRelease(v, stack).Stack.HasStandby }

func appliedRelease(v *state.View, stack string) *state.Release {
	if e := v.Stacks.Ref(stack); e != nil && e.Value.Applied != nil && !e.Value.Removing {
		_, isPreview := state.ParentSource(e.Value.Source)
		if rel := v.Releases.Ref(e.Value.Applied.Release); rel != nil && !isPreview {
			return &rel.Value
		}
	}
	return &state.Release{}
}

// policiesOf returns the standby settings of a stack, by service.
func policiesOf(v *state.View, stack string) map[string]manifest.Standby {
	policies := map[string]manifest.Standby{}
	if rel := appliedRelease(v, stack); rel.Stack.HasStandby {
		for name, hash := range rel.Services {
			if spec := v.Specs.Ref(hash); spec != nil && spec.Value.Service.Standby != nil {
				policies[name] = *spec.Value.Service.Standby
			}
		}
	}
	return policies
}

// wanted returns the standbys that the stacks ask for, without an ID or a node.
func wanted(v *state.View, stacks []string) (all []Standby) {
	for _, stack := range stacks {
		policies := policiesOf(v, stack)
		for _, e := range v.Volumes.All() {
			vol, one := e.Value, workflow.Group{e.Value}
			isForeign := vol.Stack != stack && vol.Kind != manifest.MountVolume
			isCovered := slices.ContainsFunc(all, func(s Standby) bool { return s.Volumes.Overlaps(one) })
			if isForeign || isCovered || vol.Removing != nil || data.RoleOf(v, vol) == data.CopyRejected {
				continue
			}
			users := one.Services(v)
			for _, service := range state.Keys(policies) {
				if slices.Contains(users, state.ServiceKey(stack, service)) && !isUnused(v, vol, stack, service) {
					s := Standby{Stack: stack, Service: service, Policy: policies[service], Phase: Copying}
					s.cover(v, workflow.GroupOf(v, vol))
					all = append(all, s)
					break
				}
			}
		}
	}
	return all
}

// isUnused reports whether a named volume never had data, and only a revision that was rolled back mounts it.
func isUnused(v *state.View, vol state.Volume, stack, service string) bool {
	svc, _ := v.Services.Get(state.ServiceKey(stack, service))
	target := v.Specs.Ref(svc.Value.Target)
	task := state.Task{Stack: stack, Service: service, Slot: vol.Slot}
	if vol.Kind != manifest.MountVolume || target == nil || volumes.MountsVolume(task, &target.Value.Service, vol) {
		return false
	}
	_, hasData := volumeid.Get(v, vol)
	return !hasData && len(workflow.Group{vol}.Tasks(v)) == 0
}

// cover sets the volumes and what follows from them.
func (s *Standby) cover(v *state.View, group workflow.Group) {
	group = slices.Clone(group)
	slices.SortFunc(group, func(a, b state.Volume) int { return cmp.Compare(workflow.Key(a), workflow.Key(b)) })
	s.Volumes, s.Slot, s.Roots = group, group[0].Slot, map[string]string{}
	for _, vol := range group {
		if vol.Slot != s.Slot {
			s.Slot = 0
		}
		if root := appliedRelease(v, vol.Stack).Stack.DataRoot; root != "" {
			s.Roots[vol.Stack] = root
		}
	}
}

func nodeName(v *state.View, id string) string {
	if id == "" {
		return ""
	}
	return v.NodeName(id)
}
