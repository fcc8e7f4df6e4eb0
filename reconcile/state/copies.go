package state

import (
	"slices"
	"strings"
	"time"
)

// Copies are written by the node that has them. A name starts with the copy's stack and a slash.
const Copies Records[Copy] = "copy"

// Undos are named by service key.
const Undos Records[Undo] = "undo"

func init() { Declare(Copies, Undos) }

// CopyKind says why a node keeps a copy.
type CopyKind string

// The kinds of copies.
const (
	CopyCheckpoint CopyKind = "checkpoint" // from before a new image started
	CopyReplaced   CopyKind = "replaced"   // by a restore or rollback
	CopyMoved      CopyKind = "moved"      // left on the old node
	CopyPruned     CopyKind = "pruned"
	CopyStandby    CopyKind = "standby"
	CopyContainer  CopyKind = "container" // what a container wrote outside its mounts
)

// Copy is an earlier state of one volume, or of a container's files, on a node's disk.
type Copy struct {
	// ID is shared by the copies of one deployment or operation.
	ID      string    `json:"id"`
	Kind    CopyKind  `json:"kind"`
	Source  string    `json:"source,omitempty"`
	Stack   string    `json:"stack"`
	Service string    `json:"service,omitempty"` // one that writes the data
	Volume  Volume    `json:"volume"`            // for a container, only its name, slot and node
	Taken   time.Time `json:"taken"`             // on the node's clock
	Created time.Time `json:"created"`           // log time; for a checkpoint, the start of its deployment
	Bytes   int64     `json:"bytes,omitempty"`
	// Path is empty if the record has no data. Skipped then says why, unless the data was restored.
	Path    string   `json:"path,omitempty"`
	Skipped string   `json:"skipped,omitempty"`
	LeftOut []string `json:"leftOut,omitempty"` // relative paths
	// HasList is set if the copy has only some files of a large directory. Outdated says why a checkpoint's other files
	// are no longer as they were, once its node has found that out.
	HasList  bool   `json:"hasList,omitempty" since:"16"`
	Outdated string `json:"outdated,omitempty" since:"16"`
	// Images has, by service, the images that last used the data.
	Images map[string]string `json:"images,omitempty"`
	// Release is the one that had those images before a checkpoint. Without it, IsInterim is only a guess.
	Release string `json:"release,omitempty" since:"15"`

	// Task is the one whose start a checkpoint preceded.
	Task string `json:"task,omitempty"`
	// IsIndirect marks the data of a database that the task uses over the network.
	IsIndirect bool `json:"indirect,omitempty"`
	// IsInterim marks data on which Images were not seen to work, or that they left for older ones.
	IsInterim bool `json:"interim,omitempty"`
	// IsExclusive is set while only Task has used the data since, and its node watches for clients. A record without
	// data has it too, because an undo needs no copy of what has not changed.
	IsExclusive bool `json:"exclusive,omitempty"`
	// HasUnloggedTables marks the copy of a running PostgreSQL whose restore would empty such tables.
	HasUnloggedTables bool `json:"unlogged,omitempty" since:"12"`

	// Wanted is the [Task.Restart] at which the leader wants a container's files back. The node then sets Returned to
	// it, and Problem if it has failed.
	Wanted   uint64 `json:"wanted,omitempty"`
	Returned uint64 `json:"returned,omitempty"`
	Problem  string `json:"problem,omitempty"`

	IsRestored  bool `json:"restored,omitempty"`
	IsDiscarded bool `json:"discarded,omitempty"` // the leader asks the node to delete it
}

// SkippedSystemPath is why a path such as /etc/localtime has no checkpoint.
const SkippedSystemPath = "belongs to the system"

// SkippedEvicted marks a part of a checkpoint that its node has deleted. The other nodes then delete theirs.
const SkippedEvicted = "was deleted to make room"

// IsGap reports whether the record stands for data that a checkpoint lacks, and that is worth a mention.
func (c *Copy) IsGap() bool { return c.Skipped != "" && c.Skipped != SkippedSystemPath }

// IsUsable reports whether the copy can be restored.
func (c *Copy) IsUsable() bool { return c.Path != "" && !c.IsDiscarded }

// CopiesOf returns the copies of a stack, or all if it is empty, newest first.
func CopiesOf(v *View, stack string) (all []Copy) {
	if stack != "" {
		stack += "/"
	}
	for node := range v.Nodes.All() {
		for _, e := range Copies.OnNode(node).Below(v, stack) {
			if e.Value.Volume.Node == node { // a node speaks only for its own disk
				all = append(all, e.Value)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b Copy) int { return b.Created.Compare(a.Created) })
	return all
}

// Undo asks for the checkpoints of a failed task to be restored. Its service rolls back once they are.
type Undo struct {
	Task string `json:"task"`
	Why  Reason `json:"why"` // the task's failure
	// SetAside is the ID of the copies with what the task wrote. It is set once the data is back.
	SetAside string `json:"setAside,omitempty"`
	Refusal  string `json:"refusal,omitempty"`
	// WithDatabases is set once the node has found that the task has used its own databases, and nothing else has.
	WithDatabases bool `json:"withDatabases,omitempty" since:"11"`
	// Deployment is the start of the stack's deployment if that has broken a site, although the task itself runs.
	Deployment time.Time `json:"deployment,omitzero" since:"11"`
	// HostFiles counts the new and changed files of host paths that were set aside.
	HostFiles int `json:"hostFiles,omitempty" since:"12"`
}

// IsPending reports whether the request has no result yet.
func (u Undo) IsPending() bool { return u.Task != "" && u.SetAside == "" && u.Refusal == "" }

// UndoOf returns the request for the current failure of a service or of its deployment, or the zero Undo.
func UndoOf(v *View, key string, svc *Service) Undo {
	if v.Records.Len() == 0 {
		return Undo{}
	}
	e, isRequested := Undos.Get(v, key)
	if !isRequested || svc.Step == StepPaused && slices.Contains(svc.Failed, e.Value.Task) {
		return e.Value
	}
	name, _, _ := strings.Cut(key, "/")
	stack, _ := v.Stacks.Get(name)
	o := &stack.Value.Outcome
	if o.Started.Equal(e.Value.Deployment) && (o.Kind == "" || o.Kind == Stalled) && svc.Bad == "" {
		return e.Value
	}
	return Undo{}
}
