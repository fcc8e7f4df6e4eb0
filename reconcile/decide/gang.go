package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file schedules gangs. A gang gets nodes for all its missing tasks or for none, so a waiting gang holds nothing
// that another could need. Its tasks are created prepared, and run once all of them are.

// gangPlan is where the missing tasks of a gang go in this decision.
type gangPlan struct {
	reserved []gangSlot // on the board until their tasks are created
	refusal  state.Reason
}

type gangSlot struct {
	service string
	slot    int
	spec    *manifest.Service
	node    string
	task    *state.Task // of the current run; nil if there is none
}

// gangSlots returns the slots of all members.
func (s *stackRun) gangSlots(gang string) (out []gangSlot) {
	for _, name := range s.names {
		spec, ok := s.spec(s.release.Services[name])
		if !ok || spec.JobLimit.Gang != gang {
			continue
		}
		key := state.ServiceKey(s.name, name)
		svc, _ := s.v.Services.Get(key)
		if planned := s.services[name]; planned != nil {
			svc.Value = *planned
		}
		for slot := 1; slot <= spec.Replicas; slot++ {
			at := gangSlot{service: name, slot: slot, spec: spec}
			for id, e := range s.v.TasksIn(state.SlotKey(key, slot)) {
				t := &s.v.Tasks.Ref(id).Value
				was, known := s.spec(e.Value.Spec)
				isLost := s.isNodeAbsent(t.Node) && !lookup.Report(s.v, id).HasFinished()
				if known && t.Desired != state.DesiredStop && t.Restart >= svc.Value.Restart && !isLost &&
					manifest.EffectOf(was, spec) != manifest.Replace && (at.task == nil || t.Gen > at.task.Gen) {
					at.task = t
				}
			}
			out = append(out, at)
		}
	}
	return out
}

// planGang reserves a node for each missing task, the largest first. It reserves nothing unless all fit.
func (s *stackRun) planGang(gang string) *gangPlan {
	missing := slices.DeleteFunc(s.gangSlots(gang), func(at gangSlot) bool { return at.task != nil })
	slices.SortStableFunc(missing, func(a, b gangSlot) int { return compareDemand(b.spec, a.spec) })
	plan := &gangPlan{}
	var lacking state.Reason
	for _, at := range missing {
		member, hash := s.newServiceRun(at.service), s.release.Services[at.service]
		member.declarations = &s.release.Stack
		ask := schedule.Ask{
			Service: member.key, Spec: at.spec, Platforms: s.ix.platforms(hash), Claimed: member.claimedNodes(at.spec),
		}
		place := schedule.Placement{Refusal: member.restrictToData(&ask, at.slot).Message}
		if place.Refusal == "" {
			place = s.board().Place(ask)
		}
		if at.node = place.Node; at.node != "" {
			s.board().Take(at.node, member.key, at.spec)
			plan.reserved = append(plan.reserved, at)
		} else if lacking.ID == "" {
			lacking = s.refusalReason(place).Restate("task %d of %s: %s", at.slot, at.service, place.Refusal)
		}
	}
	if lacking.ID == "" {
		return plan
	}
	for _, at := range plan.reserved {
		s.board().Release(at.node, state.ServiceKey(s.name, at.service), at.spec)
	}
	return &gangPlan{refusal: lacking.Restate("gang %s waits: there is room for %d of %s; %s",
		gang, len(plan.reserved), state.Count(len(missing), "task"), lacking.Message)}
}

// compareDemand orders specs by their constraints, then by their reservations.
func compareDemand(a, b *manifest.Service) int {
	demand := func(s *manifest.Service) []int64 {
		out := []int64{int64(len(s.Placement.Constraints)), 0, 0}
		for i := range s.Containers {
			out[1] += int64(s.Containers[i].Resources.ReserveMemory)
			out[2] += int64(s.Containers[i].Resources.ReserveCPU)
		}
		return out
	}
	return slices.Compare(demand(a), demand(b))
}

// placeInGang binds a request to the node that is reserved for its slot, or returns why the gang waits.
func (s *serviceRun) placeInGang(ask *schedule.Ask, slot int) (refusal state.Reason) {
	gang := ask.Spec.JobLimit.Gang
	if s.gangs[gang] == nil {
		if s.gangs == nil {
			s.gangs = map[string]*gangPlan{}
		}
		s.gangs[gang] = s.planGang(gang)
	}
	plan := s.gangs[gang]
	if i := slices.IndexFunc(plan.reserved, func(at gangSlot) bool { return at.service == s.service && at.slot == slot }); i >= 0 {
		ask.Node = plan.reserved[i].node
		s.board().Release(ask.Node, s.key, plan.reserved[i].spec)
		plan.reserved = slices.Delete(slices.Clone(plan.reserved), i, i+1)
	}
	return plan.refusal
}

// awaitsGang reports whether a prepared task must wait for the others of its gang. The rollout stalls if one of them has.
func (s *serviceRun) awaitsGang(svc *state.Service, spec *manifest.Service) (waits bool) {
	if spec.JobLimit.Gang == "" || s.dry != nil {
		return false
	}
	for _, at := range s.gangSlots(spec.JobLimit.Gang) {
		if at.task != nil {
			if report, _ := s.v.Reports.Get(at.task.ID); at.task.Desired == state.DesiredRun || report.Value.Phase == state.PhaseCreated {
				continue
			}
		}
		waits = true
		other, _ := s.v.Services.Get(state.ServiceKey(s.name, at.service))
		hasFailed := at.task != nil && other.Value.Step == state.StepPaused && slices.Contains(other.Value.Failed, at.task.ID)
		if hasFailed && svc.Step == state.StepUpdating {
			transition.Pause(svc, plan.PassOn(catalog.JobFailed, "gang "+spec.JobLimit.Gang+" cannot start: ", other.Value.Reason))
		}
	}
	return waits
}
