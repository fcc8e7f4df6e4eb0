package volumes

import (
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The records of standby copies, both named by the ID of a standby. The leader writes the first, and each node its own reports.
const (
	Standbys       state.Records[Standby]       = "standby"
	StandbyReports state.Records[StandbyReport] = "standby-report"
)

func init() { state.Declare(Standbys, StandbyReports) }

// StandbyPhase is the stage of a standby.
type StandbyPhase string

// The phases. Copying leads to Dropping, or through the others in order. Only a switchover has CatchingUp.
const (
	StandbyCopying    StandbyPhase = "copying"     // To pulls changes at the interval
	StandbyCatchingUp StandbyPhase = "catching-up" // To pulls one pass while the tasks still run
	StandbyPreparing  StandbyPhase = "preparing"   // To completes and checks its copy, while the old tasks stop
	StandbyInstalling StandbyPhase = "installing"  // the copy is authoritative, and To puts it in place
	StandbyRetiring   StandbyPhase = "retiring"    // From sets the old data aside when it returns
	StandbyRetired    StandbyPhase = "retired"     // the old data waits for an operator
	StandbyDiscarding StandbyPhase = "discarding"  // From deletes the old data
	StandbyDropping   StandbyPhase = "dropping"    // To deletes the copy
)

// Instant is a moment on the leader's two clocks.
type Instant struct {
	Log  time.Time `json:"log"`
	Wall time.Time `json:"wall"`
}

// Standby is the copy of a group of volumes on another node.
type Standby struct {
	ID      string            `json:"id"`
	Stack   string            `json:"stack"`
	Service string            `json:"service"`
	Slot    int               `json:"slot,omitempty"` // 0 if all slots share the data
	Policy  manifest.Standby  `json:"policy"`
	Volumes Group             `json:"volumes"`         // on From
	Roots   map[string]string `json:"roots,omitempty"` // data roots, by stack
	To      string            `json:"to,omitempty"`    // empty while no node fits
	Phase   StandbyPhase      `json:"phase"`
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

// StandbyReport is a node's progress in a phase. That of To also describes the copy.
type StandbyReport struct {
	Phase StandbyPhase `json:"phase"`
	Since time.Time    `json:"since"`
	Done  bool         `json:"done,omitempty"`
	Error string       `json:"error,omitempty"`

	// Failures counts the passes that have failed in a row. NoSpace is set if the last one found no room on To.
	Failures int  `json:"failures,omitempty"`
	NoSpace  bool `json:"noSpace,omitempty"`

	Copy StandbyCopy `json:"copy,omitzero"`
	// Age is that of the copy when the report was made, on the node's own clock.
	Age     time.Duration `json:"age,omitempty"`
	OldData []string      `json:"oldData,omitempty"` // directories
}

// StandbyCopy describes a usable copy.
type StandbyCopy struct {
	Taken time.Time     `json:"taken"` // it holds all writes before this time, on the clock of its node
	Sent  int64         `json:"sent"`
	Pause time.Duration `json:"pause"`
	// Restored is the value of [Standby.LastRestore] when its pass began.
	Restored time.Time `json:"restored,omitzero"`
	// Began is a log time from before its pass began.
	Began time.Time `json:"began,omitzero"`
}

// InstantOf returns the time of a decision.
func InstantOf(now plan.Now) Instant { return Instant{now.Log, now.Wall.UTC()} }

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
	case StandbyCopying, StandbyCatchingUp, StandbyPreparing, StandbyInstalling, StandbyDropping:
		return s.To
	case StandbyRetiring, StandbyDiscarding:
		return s.From()
	}
	return ""
}

// Progress returns the worker's report on the current phase, which is empty if there is none.
func (s *Standby) Progress(v *state.View) StandbyReport {
	e, _ := StandbyReports.OnNode(s.Worker()).Get(v, s.ID)
	if e.Value.Phase != s.Phase || !e.Value.Since.Equal(s.Since) {
		return StandbyReport{}
	}
	return e.Value
}

// IsActive reports whether the original is still authoritative, and the copy wanted.
func (s *Standby) IsActive() bool {
	return s.Phase == StandbyCopying || s.Phase == StandbyCatchingUp || s.Phase == StandbyPreparing
}

// Copy returns the last copy that To has reported. Its time is zero if there is none.
func (s *Standby) Copy(v *state.View) StandbyCopy {
	e, _ := StandbyReports.OnNode(s.To).Get(v, s.ID)
	return e.Value.Copy
}

// LastRestore identifies the last restore of the original by a log time, which is zero if there was none.
func (s *Standby) LastRestore(v *state.View) time.Time {
	if last := s.Volumes.LastRestore(v); last.After(s.Restored) {
		return last
	}
	return s.Restored
}

// IsBeforeRestore reports whether the copy may hold data that a restore has replaced. It compares no wall clocks.
func (s *Standby) IsBeforeRestore(v *state.View) bool {
	last := s.Copy(v)
	return !last.Taken.IsZero() && last.Restored.Before(s.LastRestore(v))
}

// AgeAt returns the age of the copy. Wall clocks can disagree and log time stops without a leader, so the larger
// result counts.
func (s *Standby) AgeAt(v *state.View, at Instant) time.Duration {
	e, _ := StandbyReports.OnNode(s.To).Get(v, s.ID)
	age := max(0, at.Wall.Sub(e.Value.Copy.Taken), at.Log.Sub(e.At)+e.Value.Age)
	return (age + time.Second - 1).Truncate(time.Second)
}

// Loss returns the longest span of writes that the copy lacks.
func (s *Standby) Loss(v *state.View, now plan.Now) time.Duration {
	if lost, isLost := LostAt(v, s.From()); isLost && lost.Equal(s.Lost) && !s.Stopped.Log.IsZero() {
		return s.AgeAt(v, s.Stopped)
	}
	return s.AgeAt(v, InstantOf(now))
}

// LostAt returns the log time at which a node stopped getting leases. It is zero for a removed node.
func LostAt(v *state.View, node string) (at time.Time, isLost bool) {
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

// Kind returns "failover" or "switchover".
func (f Failover) Kind() string {
	if f.Switch {
		return "switchover"
	}
	return "failover"
}

// IsOriginalMissing reports whether From has reported that it does not find some of the data.
func (s *Standby) IsOriginalMissing(v *state.View) bool {
	return slices.ContainsFunc(s.Volumes, func(vol state.Volume) bool { return identity.IsMissing(v, vol) })
}

// Successor returns the standby that is to replace this one, or nil.
func (s *Standby) Successor(v *state.View) *Standby {
	for _, e := range Standbys.All(v) {
		if e.Value.Replaces == s.ID && e.Value.IsActive() {
			return &e.Value
		}
	}
	return nil
}

// HasSameData reports whether a copy for one standby would serve the other.
func (s *Standby) HasSameData(o Standby) bool {
	isSame := func(a, b state.Volume) bool { return Key(a) == Key(b) }
	return slices.EqualFunc(s.Volumes, o.Volumes, isSame) && maps.Equal(s.Roots, o.Roots)
}

// CanTakeLastPass reports whether From has confirmed the end of every task for a switchover. The holds keep new tasks
// away, so a pass that begins afterward has all writes.
func (s *Standby) CanTakeLastPass(v *state.View) bool {
	isUnstopped := func(id string) bool {
		stopped, _ := lease.HasStopped(v, v.Tasks.Ref(id).Value, plan.Now{})
		return !stopped
	}
	return s.Phase == StandbyPreparing && s.Failover.Switch && !slices.ContainsFunc(s.Volumes.Tasks(v), isUnstopped)
}

// Reversal returns the standby that is to get the old data of a switchover as its copy, or nil.
func (s *Standby) Reversal(v *state.View) *Standby {
	for _, e := range Standbys.All(v) {
		if e.Value.Reverses == s.ID && e.Value.Phase == StandbyCopying {
			return &e.Value
		}
	}
	return nil
}

// AwaitsOldData reports whether the worker must not begin, because its node is still turning old data into the copy.
func (s *Standby) AwaitsOldData(v *state.View) bool {
	old, _ := Standbys.Get(v, s.Reverses)
	return s.Reverses != "" && old.Value.Phase == StandbyRetiring
}
