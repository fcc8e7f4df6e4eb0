package decide

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file connects the decision loop to package machine, which finds the nodes that have what a service uses of
// its host.

// hostUser returns a version of the service for package machine.
func (s *serviceRun) hostUser(spec *manifest.Service) *machine.Service {
	return machine.NewService(s.v, s.ix.nodes, data.User{Stack: s.name, Declarations: s.stackDeclarations(), Spec: spec})
}

// staysWithMachine reports whether a task could not start on another node.
func (d *decision) staysWithMachine(t *state.Task, spec *manifest.Service) bool {
	user := data.User{Stack: t.Stack, Declarations: data.StackOfTask(d.v, t), Spec: spec}
	return machine.NewService(d.v, d.ix.nodes, user).Stays()
}

func (s *stackRun) hostLooker() *machine.Looker {
	if s.looker == nil {
		s.looker = &machine.Looker{View: s.v, Stack: s.name}
	}
	return s.looker
}

// storeLook asks for the findings that the stack's placements need, and drops the others.
func (s *stackRun) storeLook() {
	if item := s.hostLooker().Change(); len(item) > 0 {
		s.plan.Items = append(s.plan.Items, item)
	}
}

// trackResidence returns the change that records the node of a service that uses its host. It belongs in the service's
// item, so that no task is deleted before that.
func (s *serviceRun) trackResidence(isKnown bool, target *manifest.Service) state.Item {
	if use := machine.UseOf(s.declarations, target); !use.IsAny() {
		return nil
	}
	stored, exists := state.Residences.Get(s.v, s.key)
	if !isKnown && exists { // it is that of a removed service
		return state.Item{state.Residences.Delete(s.key, stored.Version)}
	}
	user := s.hostUser(target)
	current := user.Residence(1)
	if current.Node == "" || state.Residences.Has(s.v, s.key, current) {
		return nil
	}
	if t := data.CurrentTask(s.v, state.SlotKey(s.key, 1)); !exists && !t.Done.IsZero() {
		s.reportNewPin(user)
	}
	return state.Item{state.Residences.Put(s.key, stored.Version, current)}
}

// reportNewPin names a service that an earlier release would have failed over.
func (s *serviceRun) reportNewPin(user *machine.Service) {
	node := user.Pin()
	if node == "" || len(user.Eligible()) < 2 || s.homeVolume(user.Spec, 1) != nil {
		return
	}
	why := plan.Reasonf(catalog.PlacementPinned, "%s stays on %s and no longer fails over, because it uses %s",
		s.key, s.v.NodeName(node), user.Tie)
	s.addStep(plan.Step{Action: plan.ActUpdate, Cause: plan.CauseHeal, Service: s.service, Node: node, Reason: why})
}

// noteSettled lets the later placements of this plan see a new task of a service that uses its host.
func (s *serviceRun) noteSettled(t *state.Task, spec *manifest.Service) {
	if use := machine.UseOf(s.declarations, spec); use.IsAny() && s.settled[s.key] == "" {
		s.settled[s.key] = t.Node
		if s.residents != nil && s.residents[s.next.Source] != nil {
			s.residents[s.next.Source][t.Node]++
		}
	}
}

// changesHost reports whether an update changes the eligible nodes of the service, or the host paths that it needs.
func (s *serviceRun) changesHost(svc *state.Service, next *manifest.Service) bool {
	old := s.v.ServiceSpec(svc.Target)
	return !hasSameNodes(old, next) || !slices.Equal(s.hostUser(old).Paths, s.hostUser(next).Paths)
}

func hasSameNodes(a, b *manifest.Service) bool {
	return a.Node == b.Node && slices.Equal(a.Placement.Constraints, b.Placement.Constraints)
}

// awaitsMove reports whether the stack is listed for another node, and some of its services cannot go there yet. All
// of them then keep their old version, because they could not reach each other across the two machines.
func (s *stackRun) awaitsMove() bool {
	if s.isMoveBlocked == nil {
		s.isMoveBlocked = new(s.release.Stack.Node != "" && s.blockMovingServices())
	}
	return *s.isMoveBlocked
}

func (s *stackRun) blockMovingServices() (isBlocked bool) {
	for _, name := range s.names {
		run := s.newServiceRun(name)
		e := s.v.Services.Ref(run.key)
		if e == nil || s.v.ServiceSpec(e.Value.Target).Node == s.release.Stack.Node {
			continue
		}
		why := run.checkUpdate(&e.Value, s.release.Services[name])
		// One command moves all the data, so it is reported once.
		if why.ID != "" && (!isBlocked || why.ID != catalog.PlacementDataNotMoved) {
			run.blockUpdate(why)
			isBlocked = true
		}
	}
	return isBlocked
}

// followsMovedData reports whether the data of the service has moved, and only its turn keeps the update from
// following. Its old version has no node meanwhile.
func (s *serviceRun) followsMovedData(target *manifest.Service, why state.Reason) bool {
	next := s.ix.spec(s.release.Services[s.service])
	isAboutMove := why.ID == catalog.PlacementDataNotMoved || why.ID == catalog.PlacementSuperseded
	return isAboutMove && next != nil && !hasSameNodes(target, next) && (len(s.dataBlockers) == 0 || s.awaitsLook)
}

// hasMovedAway reports whether data of the service, or of its listed stack, is on a node that its stable spec excludes.
// Going back would be another move.
func (s *serviceRun) hasMovedAway(svc *state.Service, target *manifest.Service) bool {
	stable := s.v.ServiceSpec(svc.Stable)
	if hasSameNodes(stable, target) {
		return false
	}
	home := s.homeNode(target, 1)
	return home != "" && !s.ix.nodes.MeetsConstraints(stable, home) || s.hasDataAwayFrom(stable.Node)
}

// hasDataAwayFrom reports whether the stack was listed for a node, and now has data on another.
func (s *stackRun) hasDataAwayFrom(listed string) bool {
	if listed == "" || listed == s.release.Stack.Node {
		return false
	}
	for _, e := range s.v.Volumes.All() {
		if e.Value.Stack == s.name && !e.Value.Orphan && s.v.NodeName(e.Value.Node) != listed {
			return true
		}
	}
	return false
}

// holdsHostPorts reports whether a start-first update would have used another node, where the ports of the host
// network are free, if the service did not stay on its own.
func (s *serviceRun) holdsHostPorts(target *manifest.Service) bool {
	if target.NetworkMode != "host" || !target.Update.StartFirst {
		return false
	}
	user := s.hostUser(target)
	return user.Stays() && len(user.Eligible()) > 1
}

// chooseMachine returns the nodes that have what a slot's new task uses of its host.
func (s *serviceRun) chooseMachine(ask schedule.Ask, slot int, home data.Home, linked []data.User) machine.Choice {
	user := s.hostUser(ask.Spec)
	return user.Choose(s.machineRequest(user, ask, slot, home, linked))
}

// checkMachine returns why an update must wait for files or data, or the zero Reason.
func (s *serviceRun) checkMachine(spec *manifest.Service, slot int, home data.Home) state.Reason {
	user := s.hostUser(spec)
	r := s.machineRequest(user, schedule.Ask{Service: s.key, Spec: spec}, slot, home, nil)
	t := data.CurrentTask(s.v, state.SlotKey(s.key, slot))
	r.IsServing = t != nil && t.Desired == state.DesiredRun && !s.isNodeAbsent(t.Node)
	r.AwaitsRetry = s.next.Outcome.Kind == state.Stalled && s.next.Outcome.Reason.ID == catalog.PlacementFilesMissing
	return user.Choose(r).Blocker
}

func (s *serviceRun) machineRequest(
	user *machine.Service, ask schedule.Ask, slot int, home data.Home, linked []data.User,
) machine.Request {
	r := machine.Request{
		Slot:      slot,
		Looker:    s.hostLooker(),
		Home:      cmp.Or(home.Node(), ask.Home),
		Linked:    linked,
		Inherited: func() state.Residence { return s.inheritedResidence(user) },
		Neighbors: func() []machine.Neighbor { return s.neighbors(user, slot) },
		Recorded:  s.locator().NodesWith,
		Fits:      func(node string) bool { return s.fitsOn(ask, slot, node) },
		Assumes:   s.dry != nil,
	}
	for _, vol := range home.All {
		r.Homes = append(r.Homes, *vol)
	}
	return r
}

// mayLeaveFor reports whether a slot that runs well could also run on another node.
func (s *serviceRun) mayLeaveFor(spec *manifest.Service, slot int, node string) bool {
	user := s.hostUser(spec)
	r := s.machineRequest(user, schedule.Ask{}, slot, data.Home{}, nil)
	r.Fits = func(string) bool { return false }
	choice := user.Choose(r)
	return choice.Blocker.ID == "" && (len(choice.Nodes) == 0 || slices.Contains(choice.Nodes, node))
}

// fitsOn reports whether a node could run a task once the tasks that it replaces have stopped.
func (s *serviceRun) fitsOn(ask schedule.Ask, slot int, node string) bool {
	ask.Home = node
	ask.Instead = s.slotOccupants(s.key, slot)
	ask.ReusesRoom = true
	ask.Stays = slices.ContainsFunc(ask.Instead, func(h schedule.Held) bool { return h.Node == node && !h.Leaving })
	return s.placeWithoutOutgoing(ask).Node != ""
}

// pickNode returns the best node of a choice. If none fits, it returns one whose refusal explains that.
func (s *serviceRun) pickNode(ask schedule.Ask, slot int, choice machine.Choice, linked []data.User) string {
	s.placedBecause = choice.Why
	if len(choice.Nodes) == 1 {
		return choice.Nodes[0]
	}
	for _, neighbor := range choice.Preferred {
		if slices.Contains(choice.Nodes, neighbor.Node) && (neighbor.Decides || s.fitsOn(ask, slot, neighbor.Node)) {
			s.placedBecause = neighbor.Why
			return neighbor.Node
		}
	}
	limited := *ask.Spec
	among := "node.id in " + strings.Join(choice.Nodes, "|")
	limited.Placement.Constraints = append(slices.Clone(limited.Placement.Constraints), among)
	ask.Narrow(&limited)
	ask.Home = ""
	return cmp.Or(s.chooseForGroup(ask, linked, slot), choice.Nodes[0])
}

// inheritedResidence returns the residence of a service that has left Git and used the host in the same way, as before
// a rename.
func (s *serviceRun) inheritedResidence(user *machine.Service) state.Residence {
	if !user.IsAny() || s.isKept || s.v.Nodes.Len() < 2 {
		return state.Residence{}
	}
	if s.departed == nil {
		s.departed = machine.Departed(s.v, s.ix.nodes)
	}
	for _, old := range s.departed {
		if lookup.Stack(s.v, old.Stack).Source == s.next.Source && old.What() == user.What() {
			return old.Residence(1)
		}
	}
	return state.Residence{}
}
