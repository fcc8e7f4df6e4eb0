package decide

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file places the one-off task of `gitopsctl run`. Package operate has its other rules.

// oneOffGen is above the generation of any other task.
const oneOffGen = 1<<31 - 1

// OneOffVersion is the version of a service that a one-off task runs.
type OneOffVersion struct {
	state.Applied
	Spec   string
	Digest string // of the image; empty for the one that is pinned for Spec
}

// LookError says that the nodes must look at their disks before a one-off task can be placed. Store the findings in
// the view as the stack's record in [state.HostLooks], and try again.
type LookError struct{ Look state.HostLook }

func (*LookError) Error() string { return "the nodes have not been asked for the service's host paths" }

// DigestIn returns the digest that a stack has pinned for the version's image, or "".
func (o OneOffVersion) DigestIn(v *state.View, stack string) string {
	spec := v.FindSpec(o.Spec)
	if spec == nil || spec.Main().IsBuilt() {
		return ""
	}
	return images.PinOf(v, stack, o.Spec, spec.Name)
}

// BeginOneOffAt returns the change that creates a one-off task beside the first slot of a service. It allocates
// addresses, so it must be committed in the decision loop.
func BeginOneOffAt(v *state.View, stack, service, request string, version OneOffVersion, now plan.Now) (state.Item, error) {
	e, _ := v.Stacks.Get(stack)
	key := state.ServiceKey(stack, service)
	stored := v.Releases.Ref(version.Release)
	target := v.FindSpec(version.Spec)
	if stored == nil || target == nil || e.Value.Applied == nil || e.Value.Removing {
		return nil, fmt.Errorf("%s is not deployed", key)
	}
	release := &stored.Value
	d := NewIndex(v).decision(now)
	s := (&stackRun{decision: d, name: stack, entry: e, next: e.Value, release: *release}).newServiceRun(service)
	s.declarations = &release.Stack
	spec := operate.OneOffSpec(target)
	if !target.IsPod() {
		spec.Main().PostStart = target.Main().PostStart
	}
	t := state.Task{
		ID: state.OneOffID(stack, request), Stack: stack, Service: service, Spec: manifest.Hash(spec),
		Revision: version.Revision, Release: version.Release, Desired: state.DesiredRun, Made: now.Log,
		Why: plan.Reasonf(catalog.TaskOneOff, "runs a command for %s", key),
		// As the newest task, whose spec shares data, it never delays a task of the service. No revision supersedes a
		// task that is done.
		Gen: oneOffGen, Done: now.Log,
	}
	if digest := cmp.Or(version.Digest, version.DigestIn(v, stack)); digest != "" {
		t.Images = map[string]string{service: digest}
	}
	why := s.placeOneOff(&t, target, spec, s.ix.platforms(version.Spec))
	if why.ID == catalog.PlacementLooking {
		return nil, &LookError{Look: s.hostLooker().Needed()}
	}
	if why.ID == "" {
		t.Addrs, why = s.addresses(t.Node, spec, rollout.Move{Slot: t.Slot})
	}
	if why.ID != "" {
		return nil, fmt.Errorf("cannot run a command for %s: %s", key, why.Message)
	}
	if claim := volumes.FindConflict(v, volumes.VolumeRun, "", volumes.OfTask(v, &t, spec)...); claim != nil {
		return nil, fmt.Errorf("cannot run a command for %s: %s", key, claim)
	}
	item := slices.Concat(d.changedNetworks()...)
	item = append(item, s.recordVolumes(t.Node, spec, t.Slot)...)
	item = append(item, operate.HoldForOneOff(v, &t)...)
	return append(item, state.Set(t.Spec, state.Spec{Service: *spec}), state.Put(t.ID, 0, t)), nil
}

// placeOneOff sets the slot and node of a one-off task: where the data is, or else beside a task of the service, or
// else wherever it fits.
func (s *serviceRun) placeOneOff(t *state.Task, target, spec *manifest.Service, platforms []string) state.Reason {
	t.Slot = 1
	for _, other := range deployment.TasksOf(s.v, s.key) {
		isUsable := other.Desired == state.DesiredRun && (other.Slot == 1 || target.IsGlobal())
		if isUsable {
			t.Slot, t.Node = other.Slot, other.Node
		}
	}
	if why := cmp.Or(s.pendingVolumeRemoval(spec, t.Slot), s.lockedVolume(spec, t.Slot)); why.ID != "" {
		return why
	}
	ask := schedule.Ask{Service: s.key, Spec: spec, Platforms: platforms, MayOvercommit: s.mayOvercommit(target, 1)}
	if !target.IsGlobal() {
		if why := s.restrictToData(&ask, t.Slot); why.ID != "" {
			return why
		}
	}
	t.Node = cmp.Or(ask.Home, t.Node)
	switch hasData := len(data.Mounts(s.declarations, spec, nil)) > 0; {
	case t.Node != "" && s.isNodeAbsent(t.Node):
		return plan.Reasonf(catalog.TaskUnplaced, "its data is on %s, which is unreachable", s.v.NodeName(t.Node))
	case t.Node != "":
		return state.Reason{}
	case target.IsGlobal() && hasData && s.v.Nodes.Len() > 1:
		return plan.Reasonf(catalog.TaskUnplaced, "each node has its own data, and no task shows which to use")
	}
	place := s.board().Place(ask)
	if t.Node = place.Node; t.Node == "" {
		return state.Reason{ID: catalog.TaskUnplaced, Message: place.Refusal}
	}
	return state.Reason{}
}
