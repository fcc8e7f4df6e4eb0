package state

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Holds are named by [HoldName]. A hold may precede its stack, and lasts until its owner deletes it.
const Holds Records[Hold] = "hold"

// HoldName returns the record name of an owner's hold on a stack. Owners are independent: a service
// runs only when no hold covers it.
func HoldName(stack, owner string) string { return stack + "/" + owner }

// IsEjected reports whether Docker has taken over a stack. That outlasts its removal from Git.
func (v *View) IsEjected(stack string) bool {
	for _, hold := range Holds.Below(v, stack+"/") {
		if hold.Value.IsEjected {
			return true
		}
	}
	return false
}

// The reasons that adopt and eject give for their stops. See [Hold.Purpose].
const (
	NotAdopted = "not adopted from Docker yet"
	Ejecting   = "moving to Docker; if eject was killed, run it again or start the stack"
)

// The values of [Hold.Purpose].
const (
	PurposeAdoption = "adoption"
	PurposeEjection = "ejection"
)

// AwaitsAdoption reports whether adopt has stopped a stack, and has not started it.
func (v *View) AwaitsAdoption(stack string) bool {
	for _, hold := range Holds.Below(v, stack+"/") {
		if len(hold.Value.Targets) == 0 && hold.Value.Purpose == PurposeAdoption {
			return true
		}
	}
	return false
}

// Hold keeps services stopped. Their tasks are stopped, no task is created, and no rollout deadline
// runs. Completed tasks and the finished runs of jobs are kept, so they do not run again.
type Hold struct {
	Reason  Reason       `json:"reason"`
	Targets []HoldTarget `json:"targets,omitempty"` // empty means the whole stack
	// Volumes lists the keys of volumes that no new task of any stack may mount.
	Volumes []string `json:"volumes,omitempty"`
	// SkipHooks gives the services of a pinned stack their pinned spec without waiting for hooks, so
	// that the spec they were rolled back from never starts again.
	SkipHooks bool `json:"skipHooks,omitempty"`
	// Isolates keeps all clients from outside the stack away from the tasks that still run.
	Isolates bool `json:"isolates,omitempty"`
	// Backup is the ID of the operation, if it only reads the data and the same services run afterward.
	Backup string `json:"backup,omitempty" since:"12"`
	// IsEjected is set if Docker has taken over the stack, so that its data here is stale.
	IsEjected bool `json:"ejected,omitempty" since:"14"`
	// Purpose is set for the stops of adopt and eject.
	Purpose string `json:"purpose,omitempty" since:"15"`
	// Writers are the programs that Docker runs on the host paths of an ejected stack.
	Writers []HoldWriter `json:"writers,omitempty" since:"15"`
	// Renewed is a task of which only the containers of [Task.Renewing] stop.
	Renewed string `json:"renewed,omitempty" since:"16"`

	sparesRunning bool // the targets are unreadable, or their node stops them
}

// Salvage implements [Salvager]. It keeps the fields that it can read. With unreadable targets, no task of the stack
// starts, and those that run are left alone. With unreadable volumes, all volumes of the stack are locked.
func (h *Hold) Salvage(v *View, name string, data []byte) {
	var fields struct{ Targets, Volumes json.RawMessage }
	isObject := json.Unmarshal(data, &fields) == nil
	read := func(field json.RawMessage, into any) bool {
		return isObject && (field == nil || json.Unmarshal(field, into) == nil)
	}
	stack, _, _ := strings.Cut(name, "/")
	*h = Hold{Reason: Reason{ID: catalog.RecordUnreadable, Message: "held by the unreadable record " + Holds.Key(name)}}
	if !read(fields.Targets, &h.Targets) {
		h.Targets, h.sparesRunning = nil, true
	}
	if !read(fields.Volumes, &h.Volumes) {
		h.Volumes = nil
		for key, e := range v.Volumes.All() {
			if e.Value.Stack == stack {
				h.Volumes = append(h.Volumes, key)
			}
		}
	}
}

// HoldWriter is a program that writes to a host path.
type HoldWriter struct {
	Node    string `json:"node"`
	Path    string `json:"path"`
	Program string `json:"program"` // a hash
}

// HoldTarget selects the tasks of a service that a hold stops. The others keep running.
type HoldTarget struct {
	Service string `json:"service"`
	Node    string `json:"node,omitempty"` // empty means all
	Slot    int    `json:"slot,omitempty"` // 0 means all
}

// Covers reports whether the hold applies to a service of its stack.
func (h Hold) Covers(service string) bool {
	return len(h.Targets) == 0 || slices.ContainsFunc(h.Targets, func(t HoldTarget) bool {
		return t.Service == service
	})
}

// Stops reports whether the hold selects a task of its stack.
func (h Hold) Stops(task Task) bool {
	if isSuccessor := h.Backup != "" && h.Backup == task.Backup; h.sparesRunning || isSuccessor {
		return false
	}
	return len(h.Targets) == 0 || slices.ContainsFunc(h.Targets, func(t HoldTarget) bool {
		onNode, inSlot := t.Node == "" || t.Node == task.Node, t.Slot == 0 || t.Slot == task.Slot
		return t.Service == task.Service && onNode && inSlot
	})
}

// HoldPhase is the effect of holds on a service. It is empty for a service that runs normally.
type HoldPhase string

// The hold phases.
const (
	HoldStopped  HoldPhase = "stopped"
	HoldResuming HoldPhase = "resuming" // released, but some slot has not been ready since
)

// UpdateGates are named by stack.
const UpdateGates Records[UpdateGate] = "update-gate"

// UpdateGate identifies the update for which a stack's beforeUpdate snapshots have been taken.
type UpdateGate struct {
	Release string    `json:"release"`
	Started time.Time `json:"started"`           // of the stack's outcome
	Digests []string  `json:"digests,omitempty"` // written only before log format 13
}

// PendingImages are named "stack/service/container". Each is a digest that waited for the stack's beforeUpdate snapshots
// in a refresh before log format 13. The leader cancels them.
const PendingImages Records[Image] = "pending-image"

// FinalSnapshots are named by volume key. A node does not delete a volume that has one.
const FinalSnapshots Records[BackupOrigin] = "final-snapshot"

func init() { Declare(Holds, UpdateGates, PendingImages, FinalSnapshots) }

// BackupOrigin describes the service whose data a snapshot holds. It outlives the service.
type BackupOrigin struct {
	Policy   manifest.Backup   `json:"policy,omitzero"`
	Source   string            `json:"source,omitempty"`
	Service  string            `json:"service,omitempty"`
	Revision manifest.Revision `json:"revision,omitzero"`
	Images   map[string]string `json:"images,omitempty"`   // reference with digest, by container
	DataRoot string            `json:"dataRoot,omitempty"` // of the stack
}
