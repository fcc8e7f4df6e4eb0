package change

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file keeps a service that has left Git from writing beside another. Services that are both in Git are judged
// when their commit is accepted.

// RivalTarget returns the path of the data that a task must not begin to write while another one can, or "". Either
// they run the same program there, or one was added after the other had left Git.
func RivalTarget(v *state.View, t, other *state.Task) string {
	if t.Key() == other.Key() || !hasLeftGit(v, t) && !hasLeftGit(v, other) {
		return ""
	}
	spec, otherSpec := v.ServiceSpec(t.Spec), v.ServiceSpec(other.Spec)
	if spec.Job() || otherSpec.Job() || spec.ShareData || otherSpec.ShareData {
		return ""
	}
	isStranger := isAddedSince(v, t, other) || isAddedSince(v, other, t)
	theirs := commonData(v, other)
	for _, m := range commonData(v, t) {
		conflicts := func(o data.Mount) bool {
			return m.Overlaps(o) && (isStranger || data.WriterKeyOf(spec, m) == data.WriterKeyOf(otherSpec, o))
		}
		if (m.Remote || t.Node == other.Node) && slices.ContainsFunc(theirs, conflicts) {
			return m.Target
		}
	}
	return ""
}

// Rivals returns the tasks for which [RivalTarget] holds, and that run or may start.
func (c *Cluster) Rivals(t *state.Task) (found []Writer) {
	v := c.View
	add := func(other state.Task) {
		mayWrite := lookup.Report(v, other.ID).Phase != state.PhaseGone && v.Nodes.Has(other.Node)
		if target := RivalTarget(v, t, &other); target != "" && mayWrite {
			d := departureOf(v, &other)
			found = append(found, Writer{Task: &other, Target: target, IsRetained: !d.HasLeftGit() || d.isRetained()})
		}
	}
	switch {
	case len(commonData(v, t)) == 0:
	case hasLeftGit(v, t):
		for _, e := range v.Tasks.All() {
			add(e.Value)
		}
		for key, e := range v.Services.All() { // one of Git keeps its claim when a backup or a restore releases it
			stack, name, _ := strings.Cut(key, "/")
			next := state.Task{Stack: stack, Service: name, Spec: e.Value.Target, Node: t.Node}
			if e.Value.Hold == state.HoldStopped && len(deployment.HoldsOn(v, stack, name)) == 0 && !hasLeftGit(v, &next) {
				add(next)
			}
		}
	default:
		for _, old := range c.leavingServices() {
			for _, e := range v.TasksOf(old.key) {
				add(e.Value)
			}
		}
	}
	return found
}

// Sharers returns the value of [state.Service.Sharers] for a service that leaves Git.
func Sharers(v *state.View, stack *state.Stack, hash string) (keys []string) {
	own := userOf(v, stack, hash)
	if len(mountsOf(own)) == 0 {
		return nil
	}
	for key, e := range v.Services.All() {
		other := lookup.Stack(v, lookup.StackName(key))
		isSharer := other.Applied != nil && WouldShareData(mountsOf(own), mountsOf(userOf(v, other, e.Value.Stable)), true)
		if key == own.Key() || isSharer {
			keys = append(keys, key)
		}
	}
	return keys
}

func departureOf(v *state.View, t *state.Task) Departure {
	stack := lookup.Stack(v, t.Stack)
	return DepartureOf(stack, v.AppliedRelease(stack), t.Service)
}

func hasLeftGit(v *state.View, t *state.Task) bool { return departureOf(v, t).HasLeftGit() }

func isAddedSince(v *state.View, left, other *state.Task) bool {
	sharers := lookup.Service(v, left.Key()).Sharers
	return len(sharers) > 0 && !slices.Contains(sharers, other.Key())
}

func commonData(v *state.View, t *state.Task) []data.Mount {
	mounts := data.Stored(v, data.StackOfTask(v, t), v.ServiceSpec(t.Spec), nil)
	return slices.DeleteFunc(mounts, func(m data.Mount) bool {
		isOfSystem := data.IsSystem(m.ID) && !data.IsWithin(m.ID, "/tmp") // as a monitor mounts
		return !m.IsCommon() || isOfSystem
	})
}
