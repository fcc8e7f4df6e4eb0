package state

import (
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Renewal asks a node to replace one container of a running task.
type Renewal struct {
	Gen int `json:"gen,omitempty" since:"16"` // the container must have been created for it
	// From is the spec of the container that it replaces.
	From string `json:"from,omitempty" since:"16"`
}

// Renewed is a node's report on a container with a [Renewal].
type Renewed struct {
	Gen int `json:"gen,omitempty" since:"16"` // of the last container that has started
	// For is the wanted generation that the other fields are about.
	For      int    `json:"for,omitempty" since:"16"`
	Health   Health `json:"health,omitempty" since:"16"`
	Failures int    `json:"failures,omitempty" since:"16"` // of the wanted container
	Reason   Reason `json:"reason,omitzero" since:"16"`
	// IsStopped confirms [Task.StopsRenewing].
	IsStopped bool `json:"stopped,omitempty" since:"16"`
	// NeedsTask is set if the new image may not find the data of the old one. Only a new task can await an approval.
	NeedsTask bool `json:"needsTask,omitempty" since:"16"`
}

// AwaitsRenewal reports whether the wanted container of that name has yet to start.
func (t *Task) AwaitsRenewal(r *Report, name string) bool {
	return t.Renewals[name].Gen != r.Renewed[name].Gen
}

// RenewedOf returns what a report says about the wanted container of that name.
func (t *Task) RenewedOf(r *Report, name string) Renewed {
	if own := r.Renewed[name]; own.For == t.Renewals[name].Gen {
		return own
	}
	return Renewed{}
}

// IsRenewalPending reports whether one of the containers of the latest update has yet to start.
func (t *Task) IsRenewalPending(r *Report) bool {
	return slices.ContainsFunc(t.Renewing, func(name string) bool { return t.AwaitsRenewal(r, name) })
}

// UpdatedPart returns a spec of the task with only the containers that its latest update has changed.
func (t *Task) UpdatedPart(spec *manifest.Service) *manifest.Service { return spec.Only(t.Renewing) }

// CopiesOfTask returns the checkpoints that preceded the start of a task, or that of its latest renewal.
func CopiesOfTask(v *View, stack, id string) []Copy {
	t, _ := v.Tasks.Get(id)
	return slices.DeleteFunc(CopiesOf(v, stack), func(c Copy) bool {
		isEarlier := len(t.Value.Renewing) > 0 && c.Created.Before(t.Value.RenewedIn)
		return c.Task != id || isEarlier
	})
}
