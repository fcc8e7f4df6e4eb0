package reconcile

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file moves published ports and routes between services without stopping a task first. That is possible because
// no task binds a published port: its node forwards it, to the service that package endpoints chooses.

// startsBeside reports whether the tasks of next may start while those of old, another service, still run.
func startsBeside(next, old *manifest.Service) bool {
	canOverlap := func(s *manifest.Service) bool { return !s.Job() && !s.Single() && s.NetworkMode == "" }
	return (next.Update.StartFirst || next.BlueGreen != nil) && canOverlap(next) && canOverlap(old)
}

// sharedPort returns a host port that both services publish, or 0.
func sharedPort(a, b *manifest.Service) uint16 {
	keys := make(map[string]bool, len(b.Ports))
	for _, p := range b.Ports {
		keys[schedule.PortKey(p)] = true
	}
	for _, p := range a.Ports {
		if p.Published != 0 && keys[schedule.PortKey(p)] {
			return p.Published
		}
	}
	return 0
}

// sharesEntrance reports whether two services have a host port or a public route in common.
func sharesEntrance(a, b *manifest.Service) bool {
	return sharedPort(a, b) != 0 || slices.ContainsFunc(a.Routes, func(r manifest.Route) bool {
		return !r.Internal && slices.ContainsFunc(b.Routes, func(o manifest.Route) bool { return o.Match("") == r.Match("") })
	})
}

// departure is a service that has left Git and will be removed.
type departure struct {
	key   string
	stack *state.Stack
	spec  *manifest.Service
}

// departures lists such services of all stacks. The list is built at most once per decision.
func (d *decision) departures() []departure {
	if d.departing != nil {
		return d.departing
	}
	d.departing = []departure{}
	for name := range d.v.Stacks.All() {
		stack := &d.v.Stacks.Ref(name).Value
		rel := d.index().applied(*stack)
		for key, e := range d.v.Services.Below(name + "/") {
			isPruned := rel != nil && !rel.Stack.PruneOff && rel.Services[key[len(name)+1:]] == ""
			if !stack.Removing && !isPruned {
				continue
			}
			if spec, known := d.spec(e.Value.Target); known {
				d.departing = append(d.departing, departure{key, stack, spec})
			}
		}
	}
	return d.departing
}

// portDonors returns the services whose host ports the target may take while their tasks still exist.
func (s *serviceRun) portDonors(target *manifest.Service) []string {
	donors, known := s.donors[target]
	if known || len(target.Ports) == 0 {
		return donors
	}
	for _, holder := range s.board().PortHolders(s.key, target) {
		if s.succeeds(holder, target) || s.yieldsInPlace(holder, target) || s.swapsPortsWith(holder, target) {
			donors = append(donors, holder)
		}
	}
	s.donors = map[*manifest.Service][]string{target: donors}
	return donors
}

// succeeds reports whether the target takes over from a departing service without waiting for it to stop.
func (s *serviceRun) succeeds(holder string, target *manifest.Service) bool {
	return slices.ContainsFunc(s.departures(), func(old departure) bool {
		goneAfterPlan := s.dry != nil && old.stack.Name != s.name
		return old.key == holder && old.stack.Source == s.next.Source && (goneAfterPlan || startsBeside(target, old.spec))
	})
}

// yieldsInPlace reports whether the holder gives up the target's ports without a restart, and so at once. If the target
// waited for that, nothing would be behind the ports meanwhile.
func (s *serviceRun) yieldsInPlace(holder string, target *manifest.Service) bool {
	next := s.wantedSpec(holder)
	if next == nil || sharedPort(target, next) != 0 || !strings.HasPrefix(holder, s.name+"/") {
		return false
	}
	current, known := s.spec(s.v.Services.Ref(holder).Value.Target)
	awaitsPorts := len(s.board().PortHolders(holder, next)) > 0
	return known && !awaitsPorts && manifest.EffectOf(current, next) == manifest.InPlace
}

// swapsPortsWith reports whether the holder gives up the target's ports, but itself waits for a port of this service,
// directly or through others. Neither could go first.
func (s *serviceRun) swapsPortsWith(holder string, target *manifest.Service) bool {
	if next := s.wantedSpec(holder); next == nil || sharedPort(target, next) != 0 {
		return false
	}
	if s.dry != nil && !strings.HasPrefix(holder, s.name+"/") { // a dry run reorders only the services of one stack
		return true
	}
	waiting := []string{holder}
	for i := 0; i < len(waiting); i++ {
		next := s.wantedSpec(waiting[i])
		if next == nil {
			continue
		}
		for _, other := range s.board().PortHolders(waiting[i], next) {
			if !slices.Contains(waiting, other) {
				waiting = append(waiting, other)
			}
		}
	}
	return slices.Contains(waiting, s.key)
}

// failedEntranceMove returns the failure of a service whose rollback leaves a host port, a route or a Kubernetes Service
// with two services or with none. Only a rollback of the whole stack corrects that. Otherwise it returns nil.
func (s *stackRun) failedEntranceMove(stable *state.Release) *state.Reason {
	for _, name := range s.names {
		svc := s.plannedService(name)
		if svc.Bad == "" {
			continue
		}
		restored := s.v.ServiceSpec(svc.Target)
		failed := s.v.ServiceSpec(svc.Bad)
		for _, other := range s.names {
			before := s.v.ServiceSpec(stable.Services[other])
			now := s.v.ServiceSpec(s.plannedService(other).Target)
			tookItsPort := sharedPort(restored, now) != 0 && sharedPort(restored, before) == 0
			gaveItAnEntrance := sharesEntrance(failed, before) && !sharesEntrance(failed, now)
			if other != name && (tookItsPort || gaveItAnEntrance || slices.ContainsFunc(before.Frontends, s.isUnserved)) {
				return stackRollbackReason(name, cmp.Or(svc.BadReason, svc.Reason))
			}
		}
	}
	return nil
}

// isUnserved reports whether no service of the stack is to have a frontend.
func (s *stackRun) isUnserved(f manifest.Frontend) bool {
	return !slices.ContainsFunc(s.names, func(name string) bool {
		return s.v.ServiceSpec(s.plannedService(name).Target).Frontend(f.Name) != nil
	})
}

// wantedSpec returns the spec that a service is to be updated to. It is nil if that spec failed, or binds its ports on
// the host itself.
func (d *decision) wantedSpec(key string) *manifest.Service {
	name, service, _ := strings.Cut(key, "/")
	stack, _ := d.v.Stacks.Get(name)
	rel := d.index().applied(stack.Value)
	svc := d.v.Services.Ref(key)
	if rel == nil || svc == nil || svc.Value.Bad == rel.Services[service] {
		return nil
	}
	if spec, known := d.spec(rel.Services[service]); known && spec.NetworkMode == "" {
		return spec
	}
	return nil
}

// inheritedBaseline returns what works in the departing service that a new one starts beside, or nil. The new service
// is then not ready until it listens there too.
func (s *serviceRun) inheritedBaseline(hash string) *state.Baseline {
	next, known := s.spec(hash)
	if !known || len(next.Ports)+len(next.Routes) == 0 {
		return nil
	}
	for _, old := range s.departures() {
		if old.stack.Source == s.next.Source && startsBeside(next, old.spec) && sharesEntrance(next, old.spec) {
			return (&serviceRun{stackRun: s.stackRun, key: old.key}).currentBaseline()
		}
	}
	return nil
}

// stackStartsBeside reports whether the services of a new stack take over a port or route of a removed stack, and may
// all run beside it.
func stackStartsBeside(v *state.View, next []*manifest.Service, removed *state.Stack) bool {
	takesOver := false
	for _, e := range v.Services.Below(removed.Name + "/") {
		old := v.ServiceSpec(e.Value.Target)
		declarations := &v.ReleaseOf(removed, old.Name, e.Value.Target).Stack
		if e.Value.Removing || len(data.Mounts(declarations, old, nil)) > 0 {
			return false
		}
		for _, spec := range next {
			if !spec.Job() && !old.Job() && !startsBeside(spec, old) {
				return false
			}
			takesOver = takesOver || sharesEntrance(spec, old)
		}
	}
	return takesOver
}

// servesForSuccessor reports whether a removed stack keeps running, because it is being deployed under a new name. That
// ends with the outcome of the new stack, or as soon as that lacks room.
func (s *stackRun) servesForSuccessor() bool {
	for name, e := range s.v.Stacks.All() {
		isFirstRollout := e.Value.Stable == nil && e.Value.Outcome.Kind == "" && !e.Value.Removing
		rel := s.index().applied(e.Value)
		if !isFirstRollout || rel == nil || e.Value.Source != s.next.Source {
			continue
		}
		var specs []*manifest.Service
		lacksRoom := false
		for _, service := range rel.Names() {
			specs = append(specs, s.v.ServiceSpec(rel.Services[service]))
			svc, _ := s.v.Services.Get(state.ServiceKey(name, service))
			lacksRoom = lacksRoom || isUnschedulable(svc.Value.Reason)
		}
		if !lacksRoom && stackStartsBeside(s.v, specs, &s.next) {
			return true
		}
	}
	return false
}

// addStacksWithChangedSuccessors adds the removed stacks to a set if servesForSuccessor may have another result.
func (ix *Index) addStacksWithChangedSuccessors(after uint64, set map[string]bool) {
	v := ix.v
	stacks, _ := v.Since(after, "stacks")
	services, _ := v.Since(after, "services")
	lacksRoom := func(key string) bool {
		e := v.Services.Ref(key)
		return e != nil && isUnschedulable(e.Value.Reason)
	}
	if len(stacks) == 0 && !slices.ContainsFunc(services, lacksRoom) {
		return
	}
	maps.Copy(set, ix.removingStacks())
}
