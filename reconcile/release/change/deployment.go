package change

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Deployment compares the stable release of one stack with its applied one. Its filters decide about rollbacks of the
// whole stack.
type Deployment struct {
	View            *state.View
	Stack           *state.Stack
	Stable, Applied *state.Release
}

// WasHandedOver reports whether a removed service was stopped for a successor. If it returns to Git, it starts as a new
// service.
func WasHandedOver(svc *state.Service) bool { return svc.Step == state.StepDone && svc.Stable == "" }

// StartsAnew reports whether a service has no task to update: it does not exist, is being removed, or has given way.
func StartsAnew(v *state.View, key string) bool {
	e := v.Services.Ref(key)
	return e == nil || e.Value.Removing || WasHandedOver(&e.Value)
}

// Removed returns the services of the stable release that the applied one lacks, sorted by name.
func (d Deployment) Removed() (removed []data.User) {
	for _, old := range lookup.Specs(d.View, d.Stable) {
		if DepartureOf(d.Stack, d.Applied, old.Name).IsDropped() {
			removed = append(removed, data.User{Stack: d.Stack.Name, Declarations: &d.Stable.Stack, Spec: old})
		}
	}
	return removed
}

func (d Deployment) linkTo(old data.User, next *manifest.Service) link {
	return link{old, data.User{Stack: d.Stack.Name, Declarations: &d.Applied.Stack, Spec: next}}
}

// HasTakenOver reports whether a removed service has given its data, port or address to next.
func (d Deployment) HasTakenOver(next *manifest.Service) bool {
	return slices.ContainsFunc(d.Removed(), func(old data.User) bool { return d.hasHandedOver(old, next) })
}

func (d Deployment) hasHandedOver(old data.User, next *manifest.Service) bool {
	e := d.View.Services.Ref(state.ServiceKey(old.Stack, old.Spec.Name))
	if e == nil {
		return false
	}
	l := d.linkTo(old, next)
	if !WasHandedOver(&e.Value) {
		return l.canOverlap() && l.passesPort()
	}
	return l.passesData() || l.passesPort() || l.passesAddress(d.View) || l.isExclusive()
}

// Predecessor is a service that another one replaces.
type Predecessor struct {
	data.User
	Hash string // of its spec
}

// DataPredecessors returns the services that wrote to data of next: the removed ones of its stack, and those of the
// stacks that it takes over from.
func (d Deployment) DataPredecessors(next *manifest.Service) (all []Predecessor) {
	for _, old := range d.Removed() {
		all = append(all, Predecessor{old, d.Stable.Services[old.Spec.Name]})
	}
	for _, name := range lookup.Ties(d.Stack).Takes {
		giver := d.View.Stacks.Ref(name)
		if giver == nil {
			continue
		}
		for _, e := range d.View.Services.Below(giver.Value.Name + "/") {
			if WasHandedOver(&e.Value) {
				all = append(all, Predecessor{userOf(d.View, &giver.Value, e.Value.Target), e.Value.Target})
			}
		}
	}
	return slices.DeleteFunc(all, func(old Predecessor) bool { return !d.linkTo(old.User, next).passesData() })
}

// Heirs returns the new services for which a removed one was stopped, and that have all its data.
func (d Deployment) Heirs(old data.User) (heirs []*manifest.Service) {
	e := d.View.Services.Ref(state.ServiceKey(old.Stack, old.Spec.Name))
	if e == nil || !WasHandedOver(&e.Value) {
		return nil
	}
	for _, vol := range d.View.Volumes.All() {
		if vol.Value.Kind == manifest.MountAnonymous && data.UsesVolume(old.Stack, old.Spec, vol.Value) {
			return nil
		}
	}
	stored := data.Stored(d.View, old.Declarations, old.Spec, nil)
	for _, next := range lookup.Specs(d.View, d.Applied) {
		mounts := data.Mounts(&d.Applied.Stack, next, nil)
		isLeftBehind := func(m data.Mount) bool { return !slices.ContainsFunc(mounts, m.Overlaps) }
		isNew := d.Stable.Services[next.Name] == ""
		if isNew && d.hasHandedOver(old, next) && !slices.ContainsFunc(stored, isLeftBehind) {
			heirs = append(heirs, next)
		}
	}
	return heirs
}

// StrandsEntrance reports whether the rollback of one service leaves a host port, a route or a Kubernetes Service with
// two services or with none, or a split with weights or access rules from two commits. planned returns a service of the
// applied release as it will be after this decision.
func (d Deployment) StrandsEntrance(rolledBack string, planned func(name string) *state.Service) bool {
	names := d.Applied.Names()
	targetOf := func(name string) *manifest.Service { return d.View.ServiceSpec(planned(name).Target) }
	isUnserved := func(f manifest.Frontend) bool {
		return !slices.ContainsFunc(names, func(name string) bool { return targetOf(name).Frontend(f.Name) != nil })
	}
	restored, failed := targetOf(rolledBack), d.View.ServiceSpec(planned(rolledBack).Bad)
	return slices.ContainsFunc(names, func(other string) bool {
		before, now := d.View.ServiceSpec(d.Stable.Services[other]), targetOf(other)
		tookItsPort := linkSpecs(restored, now).passesPort() && !linkSpecs(restored, before).passesPort()
		gaveItAnEntrance := linkSpecs(before, failed).passesEntrance() && !linkSpecs(now, failed).passesEntrance()
		lostAFrontend := slices.ContainsFunc(before.Frontends, isUnserved)
		mixesSplit := shiftsRequests(linkSpecs(restored, failed), linkSpecs(before, now)) || mixesAccessRules(restored, now)
		return other != rolledBack && (tookItsPort || gaveItAnEntrance || lostAFrontend || mixesSplit)
	})
}
