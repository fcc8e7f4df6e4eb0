// Package workflow decides the steps of volume backups, restores and moves. It does no I/O.
//
// An [Operation] is a replicated record that passes through phases. The leader calls [Step] in its
// decision loop; nodes do the work that [Operation.Workers] assigns and answer with a [Report]. A
// change of phase is atomic with the holds that stop services, so no failure leaves a hold behind.
//
// The volume record says which copy of the data is authoritative. A move changes it in one log entry,
// after the copy is verified and before any task starts.
package workflow

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The replicated records of the feature.
const (
	Repositories state.Records[api.Repository] = "repository"
	Operations   state.Records[Operation]      = "volume-operation"
	Reports      state.Records[Report]         = "volume-report" // per node, by operation

	histories state.Records[history]   = "backup-history" // by service key
	points    state.Records[Operation] = "rollback-point" // beforeUpdate backups, by stack/ID
	// failedRollbacks are the rollbacks that pinned a stack but did not restore its data, by stack.
	failedRollbacks state.Records[Operation] = "failed-data-rollback"
)

func init() { state.Declare(Repositories, Operations, Reports, histories, points, failedRollbacks) }

// Reasons in events, holds and notices.
const (
	ReasonSucceeded = "volume.succeeded"
	ReasonFailed    = "volume.failed"
)

// Kind is what an operation does.
type Kind string

// The kinds of operations.
const (
	Backup  Kind = "backup"
	Verify  Kind = "verify"
	Restore Kind = "restore"
	Move    Kind = "move"
)

// The triggers of operations.
const (
	Manual    = "manual"
	Scheduled = "schedule"
	Update    = "update"
	Prune     = "prune"
)

// ClusterState is the replica name of the backup of the cluster state that accompanies a service's.
const ClusterState = "cluster-state"

// Phase is a step of an operation.
type Phase string

// The phases. Services are held from Stopping to Reverting, except while Uploading.
const (
	Queued       Phase = "queued"
	Measuring    Phase = "measuring" // find out what is too large for a backup
	Preparing    Phase = "preparing" // work that needs no stop
	Stopping     Phase = "stopping"
	Snapshotting Phase = "snapshotting"
	Uploading    Phase = "uploading" // save the copy that was taken during the stop
	Syncing      Phase = "syncing"   // copy the difference, verify it, and put the copy in place
	Swapping     Phase = "swapping"
	RollingBack  Phase = "rolling-back"
	Loading      Phase = "loading" // feed a dump to the service
	Aborting     Phase = "aborting"
	Reverting    Phase = "reverting" // undo the swap
	Cleaning     Phase = "cleaning"
	Starting     Phase = "starting"
	Done         Phase = "done"
	Retiring     Phase = "retiring" // the lost node of a recovery has returned, and sets its data aside
	Discarding   Phase = "discarding"
)

// Part is a set of volumes on one node. In a backup it becomes one snapshot.
type Part struct {
	state.BackupOrigin
	Node     string         `json:"node"`
	Slot     int            `json:"slot,omitempty"`
	Replica  string         `json:"replica,omitempty"`
	Volumes  []state.Volume `json:"volumes,omitempty"`
	Snapshot Snapshot       `json:"snapshot,omitzero"`
	// Copy is the ID of the [state.Copy] that is restored instead of a snapshot.
	Copy string `json:"copy,omitempty"`
	// InPlace marks the dump of host paths and devices, which are never swapped or emptied.
	InPlace bool `json:"inPlace,omitempty"`
	// FormerPath is where the service wrote its data instead of the volumes when the backup began.
	FormerPath string `json:"formerPath,omitempty"`
	// HostPaths has the location of each volume that is a host path, by its name. It is empty with InPlace.
	HostPaths map[string]string `json:"hostPaths,omitempty"`
	// Destinations has the location of each host path on the new node of a move, by the name of its volume.
	Destinations map[string]string `json:"destinations,omitempty"`
	// LeftOut has the relative paths that are neither saved nor restored, by the name of their volume.
	LeftOut map[string][]string `json:"leftOut,omitempty"`

	// Unstopped has the keys of the services that can write to the host paths through a parent, and keep running.
	Unstopped []string `json:"unstopped,omitempty" since:"11"`

	tooLarge      []string // the names of the volumes that new backups leave out
	isUnreachable bool     // its node was, when the part was planned; its failure must not be that of others
}

// Snapshot is the snapshot that a part produced or uses.
type Snapshot struct {
	ID    string    `json:"id"`
	Time  time.Time `json:"time,omitzero"`
	Bytes int64     `json:"bytes,omitempty"`
	Dump  bool      `json:"dump,omitempty"`
	// Suspect says why the snapshot may not restore the data.
	Suspect string `json:"suspect,omitempty"`
	// ReplacesNothing is set if a restore leaves no old data to discard.
	ReplacesNothing bool `json:"replacesNothing,omitempty"`
	// IsPending is set while the data is in a copy on the node, and not yet in the repository.
	IsPending bool `json:"pending,omitempty"`
	// OldPaths says where a restore keeps the replaced files of host paths.
	OldPaths string `json:"oldPaths,omitempty"`
	// Kept names the volumes whose files a recovery has found on the new node, and does not restore.
	Kept string `json:"kept,omitempty" since:"11"`
	// Extracted is where [Operation.Extract] was written.
	Extracted string `json:"extracted,omitempty" since:"11"`
	// HostFiles counts the new and changed files of host paths that a restore has set aside.
	HostFiles int `json:"hostFiles,omitempty" since:"12"`
}

// Operation is a backup, verification, restore or move.
type Operation struct {
	ID      string `json:"id"`
	Kind    Kind   `json:"kind"`
	Trigger string `json:"trigger"`
	Actor   string `json:"actor,omitempty"`
	Stack   string `json:"stack"`
	Parts   []Part `json:"parts"`

	To       string            `json:"to,omitempty"`      // destination of a move
	Cold     bool              `json:"cold,omitempty"`    // copy nothing before the stop
	Foreign  bool              `json:"foreign,omitempty"` // an admin allows snapshots of others
	Rollback *state.Applied    `json:"rollback,omitempty"`
	Gate     *state.UpdateGate `json:"gate,omitempty"`   // opens after the backup
	Images   map[string]string `json:"images,omitempty"` // of the stack before the update, by service
	// Release is set for a move that follows Git to another node. It is the applied release of the stack.
	Release string `json:"release,omitempty"`
	// Needs maps the host paths that the services of a move need on its destination, and that it does not copy, to
	// their paths on the old node.
	Needs map[string]string `json:"needs,omitempty"`
	// Undoes is the key of the service whose [state.Undo] a restore carries out.
	Undoes string `json:"undoes,omitempty"`
	// Rehearse makes a verification restore the snapshots and check an isolated task on them.
	Rehearse bool `json:"rehearse,omitempty"`
	// Lost lists the volumes of a lost node that a restore takes over. Its parts are on the new node.
	Lost []state.Volume `json:"lost,omitempty"`
	// Existing is the user's choice for the files that such a restore finds on the new node.
	Existing api.ExistingFiles `json:"existing,omitempty" since:"11"`
	// Extract makes a verification write this relative path of its one volume beside the live data.
	Extract string `json:"extract,omitempty" since:"11"`

	Phase    Phase         `json:"phase"`
	Started  time.Time     `json:"started"` // wall time; the others are log times
	Created  time.Time     `json:"created"`
	Since    time.Time     `json:"since"` // start of the phase
	HeldAt   time.Time     `json:"heldAt,omitzero"`
	Stopped  []string      `json:"stopped,omitempty"` // service keys
	Downtime time.Duration `json:"downtime,omitempty"`
	Abort    string        `json:"abort,omitempty"` // a request to fail, with its cause
	Error    string        `json:"error,omitempty"`
	Warning  string        `json:"warning,omitempty"`
	OldData  bool          `json:"oldData,omitempty"`
	// IsUnreachable is set if Error is about a repository that could not be opened.
	IsUnreachable bool `json:"unreachable,omitempty" since:"14"`
	// IsAbandoned is set once an operator has given up reverting a failed restore.
	IsAbandoned bool `json:"abandoned,omitempty" since:"11"`
	// IsListed is set while the old data is among [state.Copies].
	IsListed bool `json:"listed,omitempty"`
	// Unretired is set from the success of a recovery until its lost node has looked for its data. Retired is set if
	// that node has set some aside.
	Unretired bool `json:"unretired,omitempty"`
	Retired   bool `json:"retired,omitempty"`
}

// Report is a node's progress in one phase.
type Report struct {
	Phase     Phase            `json:"phase"`
	Attempt   string           `json:"attempt,omitempty"`
	Done      bool             `json:"done,omitempty"`
	Error     string           `json:"error,omitempty"`
	Bytes     int64            `json:"bytes,omitempty"`
	Total     int64            `json:"total,omitempty"`
	Snapshots map[int]Snapshot `json:"snapshots,omitempty"` // by index of the part
	Waiting   string           `json:"waiting,omitempty"`   // why the work makes no progress
	Sizes     map[string]Size  `json:"sizes,omitempty"`     // by volume key
	// IsUnreachable marks the error of a repository that could not be opened.
	IsUnreachable bool `json:"unreachable,omitempty" since:"14"`
	// IsRefusal marks the error of a rehearsal that had nothing to check the data with.
	IsRefusal bool `json:"refusal,omitempty"`
	// Verified has the damage in each snapshot that a verification has read, or "" for none, by index of the part.
	Verified map[int]string `json:"verified,omitempty" since:"13"`
}

// Key returns the key of a volume's record.
func Key(vol state.Volume) string { return state.VolumeKey(vol.Node, vol.Kind, vol.Name) }

// Create returns the change that queues an operation.
func Create(op Operation, now plan.Now) state.Change {
	op.Phase, op.Started, op.Created, op.Since = Queued, now.Wall.UTC(), now.Log, now.Log
	return Operations.Put(op.ID, 0, op)
}

// All returns the operations, oldest first.
func All(v *state.View) []state.Entry[Operation] { return sorted(v, Operations, "") }

func sorted(v *state.View, kind state.Records[Operation], prefix string) (all []state.Entry[Operation]) {
	for _, e := range kind.Below(v, prefix) {
		all = append(all, e)
	}
	slices.SortStableFunc(all,
		func(a, b state.Entry[Operation]) int { return a.Value.Created.Compare(b.Value.Created) })
	return all
}

// IsDecided reports whether the operation has succeeded or failed, and holds nothing any more.
func (op *Operation) IsDecided() bool {
	return slices.Contains([]Phase{Cleaning, Starting, Done, Retiring, Discarding}, op.Phase)
}

// Nodes returns the nodes that take part in the operation.
func (op *Operation) Nodes() (nodes []string) {
	for _, p := range op.Parts {
		nodes = append(nodes, p.Node)
	}
	if op.To != "" {
		nodes = append(nodes, op.To)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// Workers returns the nodes that have work in the current phase.
func (op *Operation) Workers() []string {
	switch op.Phase {
	case Preparing, Syncing:
		if op.Kind == Move {
			return []string{op.To}
		}
		return op.Nodes()
	case Measuring, Snapshotting, Uploading, Swapping, Loading, Reverting, Cleaning:
		return op.Nodes()
	case Retiring:
		return []string{op.lostNode()}
	case Discarding:
		if op.Retired {
			return op.withLostNode()
		}
		return op.Nodes()
	default:
		return nil
	}
}

// ReportOf returns a node's report on the current phase, if it has begun the phase.
func (op *Operation) ReportOf(v *state.View, node string) (Report, bool) {
	if e, ok := Reports.OnNode(node).Get(v, op.ID); ok && e.Value.Phase == op.Phase {
		return e.Value, true
	}
	return Report{}, false
}

// pending returns the nodes that the phase waits for. A removed node is not awaited, and neither is
// the repair of data that an operator has abandoned.
func (op *Operation) pending(v *state.View) []string {
	return slices.DeleteFunc(op.Workers(), func(node string) bool {
		r, _ := op.ReportOf(v, node)
		isTracked := func(vol state.Volume) bool { return vol.Node == node && v.Volumes.Ref(Key(vol)) != nil }
		abandoned := op.Phase == Reverting && !slices.ContainsFunc(op.volumes(), isTracked) &&
			(len(op.Lost) == 0 || !IsReachable(v, node)) // a recovery swaps before it has the records
		return r.Done || abandoned || v.Nodes.Ref(node) == nil
	})
}

func (op *Operation) volumes() (all []state.Volume) {
	for _, p := range op.Parts {
		all = append(all, p.Volumes...)
	}
	return all
}

func (op *Operation) loadsDump() bool {
	return op.Kind == Restore && slices.ContainsFunc(op.Parts, func(p Part) bool { return p.Snapshot.Dump })
}

// stops reports whether the operation stops the users of a part.
func (op *Operation) stops(p Part) bool {
	if op.Kind == Backup {
		return p.Policy.Consistency == manifest.ConsistencyStopped && len(p.Volumes) > 0
	}
	return op.Kind != Verify
}

// nextPhase returns the phase that follows the successful end of the current one.
func (op *Operation) nextPhase() Phase {
	stops := slices.ContainsFunc(op.Parts, op.stops)
	type step struct {
		phase  Phase
		needed bool
	}
	steps := []step{
		{Queued, true},
		{Measuring, op.Kind == Backup && op.Trigger != Prune && slices.ContainsFunc(op.Parts, Part.needsSizes)},
		{Preparing, op.Kind != Backup || (stops && !op.Cold)},
		{Stopping, stops},
		{Snapshotting, op.Kind == Backup},
		{Uploading, slices.ContainsFunc(op.Parts, func(p Part) bool { return p.Snapshot.IsPending })},
		{Syncing, op.Kind == Move},
		{Swapping, op.Kind == Restore},
		{RollingBack, op.Rollback != nil},
		{Loading, op.loadsDump()},
		{Aborting, false},
		{Reverting, op.Error != ""},
		{Cleaning, true},
		{Starting, !op.HeldAt.IsZero() && op.Error == "" && op.Trigger != Update},
	}
	reached := false
	for _, s := range steps {
		if reached && s.needed {
			return s.phase
		}
		reached = reached || s.phase == op.Phase
	}
	return Done
}

// Summary describes the operation in a few words.
func (op *Operation) Summary(v *state.View) string {
	var names []string
	for _, vol := range op.volumes() {
		name := vol.Name
		for _, p := range op.Parts {
			if p.isJointDump() && slices.Contains(p.Volumes, vol) { // it may not contain each of them
				name = "the dump of " + state.ServiceKey(op.Stack, p.Service)
			}
		}
		names = append(names, name)
	}
	names = slices.Compact(names)
	if limit := 4; len(names) > limit {
		names = append(names[:limit], "...")
	}
	if len(names) == 0 && len(op.Parts) > 0 && op.Parts[0].Replica != ClusterState {
		names = []string{"nothing"}
	}
	what := string(op.Kind) + " of " + cmp.Or(strings.Join(names, ", "), "the cluster state")
	switch {
	case op.IsOnlyProof():
		return "check of what the new version of " + op.Undoes + " has written"
	case op.Kind == Move:
		return what + " to " + nodeName(v, op.To)
	case op.Extract != "":
		return "restore of " + path.Join(names[0], op.Extract)
	case op.Rehearse:
		return "rehearsed restore of " + strings.Join(names, ", ")
	case op.Retired:
		return what + " that was on " + nodeName(v, op.lostNode())
	case len(op.Lost) > 0:
		return what + " on " + nodeName(v, op.Parts[0].Node)
	case op.Rollback != nil:
		return what + " with a rollback to " + op.Rollback.Revision.String()
	}
	return what
}

func nodeName(v *state.View, id string) string {
	e, _ := v.Nodes.Get(id)
	return cmp.Or(e.Value.Name, id)
}

// IsReachable reports whether a node is a member and has not been declared gone.
func IsReachable(v *state.View, node string) bool {
	e := v.Nodes.Ref(node)
	return e != nil && e.Value.Gone == nil
}

// applied returns a stack and its applied release. Both are empty if there is none.
func applied(v *state.View, name string) (*state.Stack, *state.Release) {
	if e := v.Stacks.Ref(name); e != nil && e.Value.Applied != nil && !e.Value.Removing {
		if rel := v.Releases.Ref(e.Value.Applied.Release); rel != nil {
			return &e.Value, &rel.Value
		}
	}
	return &state.Stack{}, &state.Release{}
}

func isGlobal(spec *manifest.Service) bool {
	return spec.Mode == manifest.Global || spec.Mode == manifest.GlobalJob
}
