package decide

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/graph"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file moves published ports and routes between services without stopping a task first. That is possible because
// no task binds a published port: its node forwards it, to the service that package endpoints chooses.

// portDonors returns the services whose host ports the target may take while their tasks still exist.
func (s *serviceRun) portDonors(target *manifest.Service) []string {
	donors, known := s.donors[target]
	if known || len(target.Ports) == 0 {
		return donors
	}
	for _, holder := range s.portHolders(s.key, target) {
		isLeaving := s.changes.DonatesPorts(holder, &s.next, target, s.dry != nil)
		if isLeaving || s.yieldsInPlace(holder, target) || s.swapsPortsWith(holder, target) {
			donors = append(donors, holder)
		}
	}
	s.donors = map[*manifest.Service][]string{target: donors}
	return donors
}

// portHolders returns the other services that have a host port of a spec, apart from those of other machines.
func (s *serviceRun) portHolders(key string, spec *manifest.Service) []string {
	return slices.DeleteFunc(s.board().PortHolders(key, spec), func(holder string) bool {
		for _, e := range s.v.TasksOf(holder) {
			if manifest.CanSee(s.v.NodeName(e.Value.Node), spec.Machine(), false) { // it may be moving away
				return false
			}
		}
		held := s.v.FindSpec(lookup.Service(s.v, holder).Target)
		return held != nil && !change.MayShareMachine(held, spec)
	})
}

// yieldsInPlace reports whether the holder gives up the target's ports without a restart, and so at once. If the target
// waited for that, nothing would be behind the ports meanwhile.
func (s *serviceRun) yieldsInPlace(holder string, target *manifest.Service) bool {
	next := s.wantedSpec(holder)
	stack, _, _ := strings.Cut(holder, "/")
	takesBack := change.IsKeeping(&s.next) && lookup.Stack(s.v, stack).Source == s.next.Source
	isRelated := stack == s.name || takesBack || s.next.Ties != nil && slices.Contains(s.next.Ties.Takes, stack)
	if next == nil || !change.GivesUpPorts(next, target) || !isRelated {
		return false
	}
	current, known := s.spec(s.v.Services.Ref(holder).Value.Target)
	awaitsPorts := len(s.portHolders(holder, next)) > 0
	// A stack that keeps the ports for this one has them in its new tasks too, and drops them in place afterward.
	isKeptForThis := stack != s.name && change.IsKeeping(&s.v.Stacks.Ref(stack).Value)
	return known && !awaitsPorts && (isKeptForThis || manifest.EffectOf(current, next) == manifest.InPlace)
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
	waiting := graph.Reach([]string{holder}, func(key string) []string {
		if next := s.wantedSpec(key); next != nil {
			return s.portHolders(key, next)
		}
		return nil
	})
	return slices.Contains(waiting, s.key)
}

// wantedSpec returns the spec that a service is to be updated to. It is nil if that spec failed, or binds its ports on
// the host itself.
func (d *decision) wantedSpec(key string) *manifest.Service {
	name, service, _ := strings.Cut(key, "/")
	rel := lookup.Applied(d.v, name)
	svc := d.v.Services.Ref(key)
	if svc == nil || svc.Value.Bad == rel.Services[service] {
		return nil
	}
	if spec, known := d.spec(rel.Services[service]); known && spec.NetworkMode == "" {
		return spec
	}
	return nil
}

// hasServingPredecessor reports whether a new service starts beside a leaving one that serves its port or route.
func (s *serviceRun) hasServingPredecessor(svc *state.Service, target *manifest.Service) bool {
	isNew := svc.Stable == "" && !s.isKept
	return isNew && len(s.outgoingTasks()) > 0 && s.changes.ServingPredecessor(&s.next, target) != ""
}

// inheritedBaseline returns what works in the leaving service that a new one replaces, or nil. The new service is then
// not ready until it listens too.
func (s *serviceRun) inheritedBaseline(hash string) *state.Baseline {
	next, known := s.spec(hash)
	if !known {
		return nil
	}
	if key := s.changes.ServingPredecessor(&s.next, next); key != "" {
		return answers.Baseline(s.v, key)
	}
	if key := s.changes.FormerSelf(&s.next, next); key != "" && !next.Job() {
		if former := answers.Baseline(s.v, key); former != nil {
			return &state.Baseline{Open: former.Open}
		}
	}
	return nil
}
