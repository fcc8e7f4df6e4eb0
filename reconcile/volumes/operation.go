package volumes

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The replicated records of backups, restores and moves.
const (
	Repositories     state.Records[Repository]      = "repository"
	Operations       state.Records[Operation]       = "volume-operation"
	OperationReports state.Records[OperationReport] = "volume-report" // per node, by operation

	BackupHistories state.Records[BackupHistory] = "backup-history" // by service key
	RollbackPoints  state.Records[Operation]     = "rollback-point" // beforeUpdate backups, by stack/ID
	// FailedRollbacks are the rollbacks that pinned a stack but did not restore its data, by stack.
	FailedRollbacks state.Records[Operation] = "failed-data-rollback"
)

func init() {
	state.Declare(Repositories, Operations, OperationReports, BackupHistories, RollbackPoints, FailedRollbacks)
}

// Reasons in events, holds and notices.
const (
	ReasonOperationSucceeded = "volume.succeeded"
	ReasonOperationFailed    = "volume.failed"
)

// OperationKind is what an operation does.
type OperationKind string

// The kinds of operations.
const (
	Backup  OperationKind = "backup"
	Verify  OperationKind = "verify"
	Restore OperationKind = "restore"
	Move    OperationKind = "move"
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

// OperationPhase is a step of an operation.
type OperationPhase string

// The phases. Services are held from Stopping to Reverting, except while Uploading.
const (
	Queued       OperationPhase = "queued"
	Measuring    OperationPhase = "measuring" // find out what is too large for a backup
	Preparing    OperationPhase = "preparing" // work that needs no stop
	Stopping     OperationPhase = "stopping"
	Snapshotting OperationPhase = "snapshotting"
	Uploading    OperationPhase = "uploading" // save the copy that was taken during the stop
	Syncing      OperationPhase = "syncing"   // copy the difference, verify it, and put the copy in place
	Swapping     OperationPhase = "swapping"
	RollingBack  OperationPhase = "rolling-back"
	Loading      OperationPhase = "loading" // feed a dump to the service
	Aborting     OperationPhase = "aborting"
	Reverting    OperationPhase = "reverting" // undo the swap
	Cleaning     OperationPhase = "cleaning"
	Starting     OperationPhase = "starting"
	Done         OperationPhase = "done"
	Retiring     OperationPhase = "retiring" // the lost node of a recovery has returned, and sets its data aside
	Discarding   OperationPhase = "discarding"
)

// Operation is a backup, verification, restore or move.
type Operation struct {
	ID      string        `json:"id"`
	Kind    OperationKind `json:"kind"`
	Trigger string        `json:"trigger"`
	Actor   string        `json:"actor,omitempty"`
	Stack   string        `json:"stack"`
	Parts   []Part        `json:"parts"`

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
	Existing ExistingFiles `json:"existing,omitempty" since:"11"`
	// Extract makes a verification write this relative path of its one volume beside the live data.
	Extract string `json:"extract,omitempty" since:"11"`
	// IsConfirmed lets a backup begin a first upload that has only just been announced.
	IsConfirmed bool `json:"confirmed,omitempty" since:"16"`
	// IsRepeat marks a backup that takes the place of one whose node was off.
	IsRepeat bool `json:"repeat,omitempty" since:"16"`
	// IsPartial lets the restore of a checkpoint leave a directory alone whose listed files have changed.
	IsPartial bool `json:"partial,omitempty" since:"16"`

	Phase    OperationPhase `json:"phase"`
	Started  time.Time      `json:"started"` // wall time; the others are log times
	Created  time.Time      `json:"created"`
	Since    time.Time      `json:"since"` // start of the phase
	HeldAt   time.Time      `json:"heldAt,omitzero"`
	Stopped  []string       `json:"stopped,omitempty"` // service keys
	Downtime time.Duration  `json:"downtime,omitempty"`
	Abort    string         `json:"abort,omitempty"` // a request to fail, with its cause
	Error    string         `json:"error,omitempty"`
	Warning  string         `json:"warning,omitempty"`
	OldData  bool           `json:"oldData,omitempty"`
	// IsUnreachable is set if Error is about a repository that could not be opened.
	IsUnreachable bool `json:"unreachable,omitempty" since:"14"`
	// WasCutOff is set if Error is about a node that was unreachable, or whose agent has restarted.
	WasCutOff bool `json:"cutOff,omitempty" since:"16"`
	// IsAbandoned is set once an operator has given up reverting a failed restore.
	IsAbandoned bool `json:"abandoned,omitempty" since:"11"`
	// IsListed is set while the old data is among [state.Copies].
	IsListed bool `json:"listed,omitempty"`
	// Unretired is set from the success of a recovery until its lost node has looked for its data. Retired is set if
	// that node has set some aside.
	Unretired bool `json:"unretired,omitempty"`
	Retired   bool `json:"retired,omitempty"`
}

// OperationReport is a node's progress in one phase.
type OperationReport struct {
	Phase     OperationPhase       `json:"phase"`
	Attempt   string               `json:"attempt,omitempty"`
	Done      bool                 `json:"done,omitempty"`
	Error     string               `json:"error,omitempty"`
	Bytes     int64                `json:"bytes,omitempty"`
	Total     int64                `json:"total,omitempty"`
	Snapshots map[int]PartSnapshot `json:"snapshots,omitempty"` // by index of the part
	Waiting   string               `json:"waiting,omitempty"`   // why the work makes no progress
	Sizes     map[string]Size      `json:"sizes,omitempty"`     // by volume key
	// IsUnreachable marks the error of a repository that could not be opened.
	IsUnreachable bool `json:"unreachable,omitempty" since:"14"`
	// IsRefusal marks the error of a rehearsal that had nothing to check the data with.
	IsRefusal bool `json:"refusal,omitempty"`
	// Verified has the damage in each snapshot that a verification has read, or "" for none, by index of the part.
	Verified map[int]string `json:"verified,omitempty" since:"13"`
}

// SparesParents reports whether the operation leaves the services of other stacks running that mount a parent of its
// data. A file browser would otherwise stop for the backup of each stack.
func (op *Operation) SparesParents() bool {
	return op.Kind == Backup && (op.Trigger == Scheduled || op.Trigger == Manual)
}

func (op *Operation) isReplacing() bool {
	return (op.Kind == Restore || op.Kind == Move) && op.Phase != Queued && !op.IsDecided()
}

// Key returns the key of a volume's record.
func Key(vol state.Volume) string { return state.VolumeKey(vol.Node, vol.Kind, vol.Name) }

// CreateOperation returns the change that queues an operation.
func CreateOperation(op Operation, now plan.Now) state.Change {
	op.Phase, op.Started, op.Created, op.Since = Queued, now.Wall.UTC(), now.Log, now.Log
	return Operations.Put(op.ID, 0, op)
}

// AllOperations returns the operations, oldest first.
func AllOperations(v *state.View) []state.Entry[Operation] {
	return SortedOperations(v, Operations, "")
}

// SortedOperations returns the operations among some records whose names have a prefix, oldest first.
func SortedOperations(v *state.View, kind state.Records[Operation], prefix string) (all []state.Entry[Operation]) {
	for _, e := range kind.Below(v, prefix) {
		all = append(all, e)
	}
	slices.SortStableFunc(all,
		func(a, b state.Entry[Operation]) int { return a.Value.Created.Compare(b.Value.Created) })
	return all
}

// IsDecided reports whether the operation has succeeded or failed, and holds nothing any more.
func (op *Operation) IsDecided() bool {
	return slices.Contains([]OperationPhase{Cleaning, Starting, Done, Retiring, Discarding}, op.Phase)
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
		return []string{op.LostNode()}
	case Discarding:
		if op.Retired {
			return op.WithLostNode()
		}
		return op.Nodes()
	default:
		return nil
	}
}

// ReportOf returns a node's report on the current phase, if it has begun the phase.
func (op *Operation) ReportOf(v *state.View, node string) (OperationReport, bool) {
	if e, ok := OperationReports.OnNode(node).Get(v, op.ID); ok && e.Value.Phase == op.Phase {
		return e.Value, true
	}
	return OperationReport{}, false
}

// PendingNodes returns the nodes that the phase waits for. A removed node is not awaited, and neither is
// the repair of data that an operator has abandoned.
func (op *Operation) PendingNodes(v *state.View) []string {
	return slices.DeleteFunc(op.Workers(), func(node string) bool {
		r, _ := op.ReportOf(v, node)
		isTracked := func(vol state.Volume) bool { return vol.Node == node && v.Volumes.Ref(Key(vol)) != nil }
		hasShared := slices.ContainsFunc(op.Parts, func(p Part) bool { return p.IsShared && p.Node == node })
		abandoned := op.Phase == Reverting && !slices.ContainsFunc(op.Volumes(), isTracked) && !hasShared &&
			(len(op.Lost) == 0 || !IsReachable(v, node)) // a recovery swaps before it has the records
		return r.Done || abandoned || v.Nodes.Ref(node) == nil
	})
}

// Volumes returns the volumes of all parts.
func (op *Operation) Volumes() (all []state.Volume) {
	for _, p := range op.Parts {
		all = append(all, p.Volumes...)
	}
	return all
}

// LoadsDump reports whether the operation restores a dump.
func (op *Operation) LoadsDump() bool {
	return op.Kind == Restore && slices.ContainsFunc(op.Parts, func(p Part) bool { return p.Snapshot.Dump })
}

// Stops reports whether the operation stops the users of a part.
func (op *Operation) Stops(p Part) bool {
	if op.Kind == Backup {
		needsStop := !p.IsSeparate() || p.Snapshot.NeedsStop
		return p.Policy.Consistency == manifest.ConsistencyStopped && len(p.Volumes) > 0 && needsStop
	}
	return op.Kind != Verify
}

// Summary describes the operation in a few words.
func (op *Operation) Summary(v *state.View) string {
	var names []string
	for _, vol := range op.Volumes() {
		name := vol.Name
		for _, p := range op.Parts {
			if p.IsJointDump() && slices.Contains(p.Volumes, vol) { // it may not contain each of them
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
		return what + " to " + NodeName(v, op.To)
	case op.Extract != "":
		return "restore of " + path.Join(names[0], op.Extract)
	case op.Rehearse:
		return "rehearsed restore of " + strings.Join(names, ", ")
	case op.Retired:
		return what + " that was on " + NodeName(v, op.LostNode())
	case len(op.Lost) > 0:
		return what + " on " + NodeName(v, op.Parts[0].Node)
	case op.Rollback != nil:
		return what + " with a rollback to " + op.Rollback.Revision.String()
	}
	return what
}

// NodeName returns the name of a node, or its ID if it has none.
func NodeName(v *state.View, id string) string {
	e, _ := v.Nodes.Get(id)
	return cmp.Or(e.Value.Name, id)
}

// IsReachable reports whether a node is a member and has not been declared gone.
func IsReachable(v *state.View, node string) bool {
	e := v.Nodes.Ref(node)
	return e != nil && e.Value.Gone == nil
}

// IsOnlyProof reports whether an undo has no data to restore, provided that its task has used no database.
func (op *Operation) IsOnlyProof() bool { return op.Undoes != "" && len(op.Volumes()) == 0 }

// HostFiles counts the new and changed files of host paths that a restore has set aside.
func (op *Operation) HostFiles() (count int) {
	for _, p := range op.Parts {
		count += p.Snapshot.HostFiles
	}
	return count
}

// HasSetAside reports whether a copy is the old data of the operation.
func (op *Operation) HasSetAside(c state.Copy) bool { return c.ID == op.ID }

// MayUse reports whether the operation may read a snapshot for one of its parts.
func (op *Operation) MayUse(part Part, s Snapshot) bool {
	if op.Foreign || s.Stack == op.Stack && s.Source == part.Source {
		return true
	}
	if len(op.Lost) > 0 {
		part.Volumes = OnNode(part.Volumes, op.LostNode())
	}
	isLacking := func(vol state.Volume) bool {
		isSkipped := op.Rehearse && vol.Unwritten
		return !s.Has(vol) && !isSkipped
	}
	return part.Inherits(s) && !slices.ContainsFunc(part.Volumes, isLacking)
}

// AwaitsTakeover reports whether an undecided operation is a recovery whose records are still on the
// lost node.
func (op *Operation) AwaitsTakeover() bool { return len(op.Lost) > 0 && op.Phase != Loading }

// Arrived returns the record that a volume of a move has on the destination.
func (op *Operation) Arrived(vol state.Volume) state.Volume {
	for _, part := range op.Parts {
		if vol.Kind == manifest.MountBind && part.Destinations[vol.Name] != "" {
			vol.Name = part.Destinations[vol.Name]
			break
		}
	}
	vol.Node = op.To
	return vol
}

// TakesAlong reports whether a user of a volume follows it. Those of other stacks that read a host path do not.
func (op *Operation) TakesAlong(vol state.Volume, service string) bool {
	return op.Release == "" || vol.Kind != manifest.MountBind || strings.HasPrefix(service, op.Stack+"/")
}

// IsApplyingRetention reports whether a backup has succeeded and is deleting old snapshots.
func (op *Operation) IsApplyingRetention() bool {
	return op.Kind == Backup && op.Phase == Cleaning && op.Error == ""
}

// LostNode returns the node whose volumes a recovery takes over.
func (op *Operation) LostNode() string { return op.Lost[0].Node }

// WithLostNode returns the nodes of the operation, and the lost one if it is a recovery.
func (op *Operation) WithLostNode() []string {
	if len(op.Lost) == 0 {
		return op.Nodes()
	}
	return append(op.Nodes(), op.LostNode())
}

// CanRetire reports whether the lost node of a recovery is back, and has yet to set its data aside.
func (op *Operation) CanRetire(v *state.View) bool {
	return op.Unretired && IsReachable(v, op.LostNode())
}

// LostPart returns the directories that gitopsd manages for a recovery's volumes on the lost node.
func (op *Operation) LostPart() Part {
	part := op.Parts[0]
	part.Node, part.InPlace = op.LostNode(), false
	part.Volumes = slices.DeleteFunc(slices.Clone(op.Lost), func(vol state.Volume) bool {
		return vol.Kind == manifest.MountBind || slices.ContainsFunc(op.Parts, func(p Part) bool {
			return p.HostPaths[vol.Name] != "" || p.InPlace && Group(p.Volumes).Overlaps(Group{vol})
		})
	})
	return part
}

// LeavesStateToSeries reports whether an operation is a backup that no deployment waits for, and whose policy does not
// save the cluster state with each of its own.
func (op *Operation) LeavesStateToSeries() bool {
	policy := &op.Parts[0].Policy
	return op.Kind == Backup && (op.Trigger == Scheduled || op.Trigger == Manual) && (policy.Default || !policy.ClusterState)
}

// IsRoutine reports whether an operation is a backup with the default policy that no deployment waits for. A cluster
// runs one of those at a time.
func (op *Operation) IsRoutine() bool {
	return op.Kind == Backup && op.Parts[0].Policy.Default && (op.Trigger == Scheduled || op.Trigger == Manual)
}

// IsFinished reports whether nothing is left to do, except on unreachable nodes.
func (op *Operation) IsFinished(v *state.View) bool {
	pending := op.PendingNodes(v)
	canContinue := len(pending) == 0 || slices.ContainsFunc(pending, func(n string) bool { return IsReachable(v, n) })
	return op.Phase == Done || (op.Phase == Cleaning && !canContinue) || len(op.StrandedOn(v)) > 0
}

// IsUndoing reports whether the operation has failed, and may have changed the data.
func (op *Operation) IsUndoing() bool { return op.Phase == Aborting || op.Phase == Reverting }

// StrandedOn returns the unreachable nodes on which the operation has to be undone.
//
// Such a restore is stranded. It has ended for its caller, and a failover or a recovery may take its volumes. It keeps
// its phase and its holds on the lost node, so that no task starts on half-restored data if that node returns.
func (op *Operation) StrandedOn(v *state.View) []string {
	if !op.IsUndoing() {
		return nil
	}
	return slices.DeleteFunc(op.Nodes(), func(node string) bool {
		r, _ := op.ReportOf(v, node)
		return r.Done || IsReachable(v, node) || v.Nodes.Ref(node) == nil
	})
}

// IsBeingRecovered reports whether a recovery is taking the volumes of a failed restore. It returns them if it fails.
func (op *Operation) IsBeingRecovered(v *state.View) bool {
	if !op.IsUndoing() {
		return false
	}
	for id, e := range Operations.All(v) {
		if id != op.ID && !e.Value.IsDecided() && e.Value.Phase != Queued &&
			SharesCopy(e.Value.Lost, op.Volumes()) {
			return true
		}
	}
	return false
}

// ReleasesClients reports whether a failed restore has no data left that the services of its stack could reach.
func (op *Operation) ReleasesClients(v *state.View) bool {
	return len(op.StrandedOn(v)) == len(op.Nodes()) || op.IsBeingRecovered(v)
}

// IsHolding reports whether the operation keeps services from running.
func (op *Operation) IsHolding() bool {
	return !op.HeldAt.IsZero() && !op.IsDecided() && op.Phase != Uploading
}
