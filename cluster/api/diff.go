package api

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ListDifferences compares Git with what runs.
var ListDifferences = newEndpoint[StackQuery, []Difference]("GET /v1/diff", RoleViewer, stackScope,
	"Compare Git with what runs")

// Kinds of [state.Drift] that only the API reports.
const (
	// DriftField is a field of a service or stack. Want is its JSON value in Git, and Have the one that runs.
	DriftField = "field"
	// DriftFile is a mount of repository files. Have is a unified diff from what runs to Git.
	DriftFile = "file"
	// WantWritten is the Want of a DriftFile in a writable mount, whose changes stay.
	WantWritten = "written"
	// WantSeed is the Want of a DriftFile in the copy of a seed whose files have changed in Git.
	WantSeed = "seed"
	// DriftUnchecked is no difference: the task or stack could not be compared. Have says why.
	DriftUnchecked = "unchecked"
	// WantReachable is the Want of a DriftUnchecked that is due to an absent node.
	WantReachable = "reachable"
)

// Difference is a service or stack that does not run what Git asks for. Its Task is STACK/SERVICE or STACK.
type Difference struct {
	TaskDrift
	Git     manifest.Revision `json:"git,omitzero"`
	Running manifest.Revision `json:"running,omitzero"`
	Tasks   []string          `json:"tasks,omitempty"` // that run the other version
	Reason  state.Reason      `json:"reason,omitzero"` // why it differs
}
