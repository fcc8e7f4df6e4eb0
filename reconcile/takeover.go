package reconcile

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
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

// portDonors returns the services whose host ports the target may take while their tasks still exist.
func (s *serviceRun) portDonors(target *manifest.Service) []string {
	donors, known := s.donors[target]
	if known || len(target.Ports) == 0 {
		return donors
	}
	for _, holder := range s.board().PortHolders(s.key, target) {
		isLeaving := s.changes.DonatesPorts(holder, &s.next, target, s.dry != nil)
		if isLeaving || s.yieldsInPlace(holder, target) || s.swapsPortsWith(holder, target) {
			donors = append(donors, holder)
		}
	}
	s.donors = map[*manifest.Service][]string{target: donors}
	return donors
}

// yieldsInPlace reports whether the holder gives up the target's ports without a restart, and so at once. If the target
// waited for that, nothing would be behind the ports meanwhile.
func (s *serviceRun) yieldsInPlace(holder string, target *manifest.Service) bool {
	next := s.wantedSpec(holder)
	if next == nil || !change.GivesUpPorts(next, target) || !strings.HasPrefix(holder, s.name+"/") {
		return false
	}
	current, known := s.spec(s.v.Services.Ref(holder).Value.Target)
	awaitsPorts := len(s.board().PortHolders(holder, next)) > 0
	return known && !awaitsPorts && manifest.EffectOf(current, next) == manifest.InPlace
}

// swapsPortsWith reports whether the holder gives up the target's ports, but itself waits for a port of this service,
// directly or through others. Neither could go first.
func (s *serviceRun) swapsPortsWith(holder string, target *manifest.Service) bool {
	if next := s.wantedSpec(holder); next == nil || !change.GivesUpPorts(next, target) {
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

// inheritedBaseline returns what works in the leaving service that a new one starts beside, or nil. The new service
// is then not ready until it listens there too.
func (s *serviceRun) inheritedBaseline(hash string) *state.Baseline {
	if next, known := s.spec(hash); known {
		if key := s.changes.ServingPredecessor(&s.next, next); key != "" {
			return s.currentBaseline(key)
		}
	}
	return nil
}
