package reconcile

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the old and new tasks of a service from holding exclusive data at the same time.
//
// Data is exclusive if it is an anonymous volume or a writable mount on a path that the image
// declares as VOLUME. The leader updates such a service stop-first. It learns the VOLUME paths from
// task reports, which is too late if only the new image declares them. Each node therefore also
// delays the start of a conflicting task ([DataGates]), and the leader then stops the old one.

// dataMount is persistent data that a container can write to.
type dataMount struct {
	// id identifies the data on its node: a host path, or a kind followed by a name.
	id        string
	container string
	target    string // path in the container
	anonymous bool   // each slot has its own
	declared  bool   // the image declares target as VOLUME
	remote    bool   // every node sees the same data
}

func (m dataMount) isExclusive() bool { return m.anonymous || m.declared }

// overlaps reports whether two mounts are the same data, or one contains the other.
func (m dataMount) overlaps(o dataMount) bool {
	if m.anonymous || o.anonymous {
		return m.id == o.id
	}
	return isWithin(m.id, o.id) || isWithin(o.id, m.id)
}

// dataMounts lists the writable data of a service. imageVolumes is [state.Report.Volumes].
func dataMounts(stack *manifest.Stack, spec *manifest.Service, imageVolumes map[string][]string) []dataMount {
	var out []dataMount
	for i := range spec.Containers {
		c := &spec.Containers[i]
		mounts := slices.Clip(c.Mounts)
		for _, target := range imageVolumes[c.Name] {
			if !slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool { return m.Target == target }) {
				mounts = append(mounts, manifest.Mount{Kind: manifest.MountAnonymous, Target: target})
			}
		}
		for _, m := range mounts {
			if data, ok := dataMountOf(stack, c.Name, m); ok {
				data.declared = slices.Contains(imageVolumes[c.Name], m.Target)
				out = append(out, data)
			}
		}
	}
	return out
}

// dataMountOf identifies the data behind a mount. It returns false for a mount without writable data.
func dataMountOf(stack *manifest.Stack, container string, m manifest.Mount) (dataMount, bool) {
	out := dataMount{container: container, target: m.Target, remote: m.Shared}
	if m.Shared = false; m.ReadOnly || !m.Local() {
		return out, false
	}
	out.id = dataKey(m.Kind, VolumeName(stack.Name, container, 0, m))
	switch m.Kind {
	case manifest.MountAnonymous:
		out.anonymous = true
	case manifest.MountBind:
		out.id = m.Source
	case manifest.MountData, manifest.MountContent:
		out.id = path.Join(cmp.Or(stack.DataRoot, "data/"+stack.Name), m.Source)
	case manifest.MountVolume:
		if i := slices.IndexFunc(stack.Volumes, func(v manifest.Volume) bool { return v.Name == m.Source }); i >= 0 {
			out.id = cmp.Or(volumeDevice(stack.Volumes[i]), out.id)
			out.remote = out.remote || !stack.Volumes[i].Local()
		}
		out.id = path.Join(out.id, m.Subpath)
	}
	return out, true
}

// volumeDevice returns the host path, device or network share that a volume's options name, if any.
// It identifies the data even after a stack rename has changed the volume's name.
func volumeDevice(v manifest.Volume) string {
	device := v.Options["device"]
	if !strings.Contains(device, "/") {
		return "" // "tmpfs", for example
	}
	for option := range strings.SplitSeq(v.Options["o"], ",") {
		if server, ok := strings.CutPrefix(option, "addr="); ok && !v.Local() {
			return server + device
		}
	}
	return device
}

// exclusion describes which old tasks must be gone before a new task starts, and why.
type exclusion struct {
	scope rollout.Exclusion
	mount dataMount
}

// add widens the exclusion to cover the exclusive data that an old task shares with the target.
func (e *exclusion) add(old, next []dataMount, target *manifest.Service) {
	for _, m := range next {
		conflicts := func(o dataMount) bool { return m.overlaps(o) && (m.isExclusive() || o.isExclusive()) }
		if !slices.ContainsFunc(old, conflicts) {
			continue
		}
		scope := rollout.ExcludeService
		onePerNode := isGlobal(target) && !m.remote
		if m.anonymous || onePerNode || target.Stateful || target.Job() {
			scope = rollout.ExcludeSlot
		}
		if scope > e.scope {
			*e = exclusion{scope, m}
		}
	}
}

// cause says what makes the data exclusive.
func (e *exclusion) cause() string {
	if e.mount.anonymous && !e.mount.declared {
		return e.mount.target + " is an anonymous volume"
	}
	return "the image declares " + e.mount.target + " as VOLUME"
}

// exclusionOf finds the exclusive data that the existing tasks of a service share with its target.
// Until the new image has been pulled, it is assumed to declare the same paths as the old one.
func exclusionOf(ix *Index, stack *manifest.Stack, target *manifest.Service, slots []rollout.Slot) exclusion {
	var out exclusion
	if target.ShareData {
		return out
	}
	var volumes map[string][]string
	specs := make([]string, 0, 2)
	for _, slot := range slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			volumes = mergeVolumes(volumes, t.Report.Volumes)
			if !slices.Contains(specs, t.Spec) {
				specs = append(specs, t.Spec)
			}
			if t.AwaitsData() { // the only evidence before format 5
				out.scope = rollout.ExcludeSlot
			}
		}
	}
	next := dataMounts(stack, target, volumes)
	for _, hash := range specs {
		if old := ix.spec(hash); old != nil && len(next) > 0 {
			out.add(dataMounts(stack, old, volumes), next, target)
		}
	}
	return out
}

// mergeVolumes adds the paths of more to all, which it may modify.
func mergeVolumes(all, more map[string][]string) map[string][]string {
	for _, container := range state.Keys(more) {
		if all == nil {
			all = map[string][]string{}
		}
		for _, target := range more[container] {
			if !slices.Contains(all[container], target) {
				all[container] = append(all[container], target)
			}
		}
	}
	return all
}

// startsFirst reports whether a replacement may start before the task it replaces has stopped.
func (s *serviceRun) startsFirst(target *manifest.Service) bool {
	return target.Update.StartFirst && !target.Single() && s.exclusion == rollout.ExcludeNone
}

// LocalTask is a task as its own node observes it.
type LocalTask struct {
	Task *state.Task
	Spec *manifest.Service
	// Volumes has the form of [state.Report.Volumes]. It must be known before the task starts.
	Volumes map[string][]string
	// Active is set while a container of the task runs or is paused, or an action is in flight.
	Active bool
	// Ended is set if the task is complete, failed or gone.
	Ended bool
}

// DataGates returns, by task ID, why tasks of one node must not start: another task of the same
// service holds their exclusive data. Of two tasks that could both start, the older one may.
func DataGates(v *state.View, tasks []LocalTask) map[string]state.Reason {
	var gates map[string]state.Reason
	for _, t := range tasks {
		if t.Active || t.Task.Desired != state.DesiredRun {
			continue
		}
		for _, other := range tasks {
			sameService := other.Task.Stack == t.Task.Stack && other.Task.Service == t.Task.Service
			hasPrecedence := other.Task.Gen < t.Task.Gen && other.Task.Desired == state.DesiredRun && !other.Ended
			if holds := other.Active || hasPrecedence; !sameService || !holds {
				continue
			}
			if target, ok := dataConflict(v, other, t); ok {
				if gates == nil {
					gates = map[string]state.Reason{}
				}
				gates[t.Task.ID] = reasonf(rollout.ReasonDataAwaited, "waiting for %s to release %s",
					other.Task.ID, target)
				break
			}
		}
	}
	return gates
}

// dataConflict returns the container path of data that two tasks of a service must not share.
func dataConflict(v *state.View, old, next LocalTask) (string, bool) {
	if old.Task.Gen > next.Task.Gen {
		old, next = next, old
	}
	sameSlot := old.Task.Slot == next.Task.Slot
	restarted := old.Task.Restart != next.Task.Restart
	sameVersion := old.Task.Spec == next.Task.Spec && !restarted
	if next.Spec.ShareData || (sameVersion && !sameSlot) {
		return "", false
	}
	var e exclusion
	stack := stackOfTask(v, next.Task)
	e.add(dataMounts(stack, old.Spec, old.Volumes), dataMounts(stack, next.Spec, next.Volumes), next.Spec)
	if sameSlot {
		return e.mount.target, e.scope != rollout.ExcludeNone
	}
	// Before format 5 the leader cannot know that it has to stop the other slots.
	if e.scope != rollout.ExcludeService || v.Format < formatDataSafety {
		return "", false
	}
	return e.mount.target, restarted || manifest.EffectOf(old.Spec, next.Spec) == manifest.Replace
}

// stackOfTask returns the stack-level declarations of the release that a task belongs to.
func stackOfTask(v *state.View, t *state.Task) *manifest.Stack {
	if e := v.Stacks.Ref(t.Stack); e != nil && e.Value.Applied != nil {
		return &v.ReleaseOf(&e.Value, t.Service, t.Spec).Stack
	}
	return &manifest.Stack{Name: t.Stack}
}

// formatDataSafety is the log format that added image volumes and the other data safety fields.
const formatDataSafety = 5

// describeSafeUpdate describes the replacement of a service's tasks, including any change of
// strategy that exclusive data forces.
func describeSafeUpdate(v *state.View, stack *manifest.Stack, spec *manifest.Service, replicas int) string {
	tasks := tasksOf(v, state.ServiceKey(stack.Name, spec.Name))
	e := exclusionOf(NewIndex(v), stack, spec, []rollout.Slot{{Tasks: tasks}})
	requested := describeStrategy(spec, replicas)
	if e.mount.target == "" {
		return requested
	}
	safe := *spec
	safe.Update.StartFirst, safe.BlueGreen = false, nil
	budget := ""
	if e.scope == rollout.ExcludeService && spec.Disruption != (manifest.Disruption{}) {
		budget = ", exceeding the disruption budget"
	}
	if e.scope == rollout.ExcludeService && (replicas > 1 || isGlobal(spec)) {
		safe.Update.Parallelism, safe.Canary = 0, nil
	}
	if forced := describeStrategy(&safe, replicas) + budget; forced != requested {
		return fmt.Sprintf("%s, because %s; set x-gitops.shareData if old and new tasks can share it",
			forced, e.cause())
	}
	return requested
}
