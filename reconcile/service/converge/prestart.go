package converge

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps a task from repeating the steps of pre_start. Once they have succeeded, an attempt has no containers
// for them.

func isStep(spec *manifest.Service, name string) bool {
	own := spec.Container(name)
	return own != nil && own.PreStart
}

// isPreStarted reports whether the task has steps, and is past them. Its containers show that too, because an agent that
// restarts without a leader has lost its last reports.
func (p *taskPlanner) isPreStarted() bool {
	spec := &p.a.Spec
	var last string
	for i := range spec.Containers {
		if spec.Containers[i].PreStart {
			last = spec.Containers[i].Name
		}
	}
	if last == "" {
		return false
	}
	return p.a.SkipsPreStart || p.a.Last.PreStarted || slices.ContainsFunc(p.all, func(c Container) bool {
		if c.Name == spec.Main().Name {
			return c.isLive() || !c.Started.IsZero()
		}
		return c.Name == last && c.hasSucceeded()
	})
}

// dropSteps removes the steps from the attempt if the task is past them, and returns how many containers it then lacks.
func (p *taskPlanner) dropSteps() (dropped int) {
	if !p.preStarted {
		return 0
	}
	p.cur = slices.DeleteFunc(p.cur, func(c Container) bool { return isStep(&p.a.Spec, c.Name) })
	for i := range p.a.Spec.Containers {
		if p.a.Spec.Containers[i].PreStart {
			dropped++
		}
	}
	return dropped
}

// IsRunningStep reports whether a task waits for a step of pre_start that has begun.
func IsRunningStep(spec *manifest.Service, r *state.Report) bool {
	return spec.HasPreStart() && !r.PreStarted && r.Phase == state.PhaseWaiting && r.Reason.ID == catalog.TaskInit
}
