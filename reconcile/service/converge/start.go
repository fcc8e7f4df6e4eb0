package converge

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// planMissing handles a task that has no container.
func (p *taskPlanner) planMissing(rep state.Report) state.Report {
	if p.keepTerminalPhase(&rep) {
		return rep
	}
	if p.a.Report && p.a.Last.Phase == state.PhaseRunning {
		rep.Phase = state.PhaseRunning
		rep.Health = state.HealthUnhealthy
		rep.Reason = plan.Reasonf(catalog.DriftMissing, "its container was removed outside gitopsd")
		rep.Drift = p.findAllDrift()
		return rep
	}
	if len(p.images()) < len(p.a.Spec.Containers) {
		if rep.Reason.ID == "" {
			rep.Phase = state.PhasePulling
		}
		p.emit(Pull, Action{})
		return rep
	}
	if p.a.Last.Phase == state.PhaseRunning {
		rep.Ended = plan.Reasonf(catalog.DriftMissing, "had its container removed outside gitopsd")
	}
	return p.planCreate(rep, p.a.Last.Attempt+1, 0, p.a.Last.Failures)
}

// planCreate creates an attempt. Containers are created ahead of their start, which shortens it, and finds a wrong command
// while the old task still serves. But creation binds the mounts, so it waits for whatever prepares those.
func (p *taskPlanner) planCreate(rep state.Report, attempt, streak, failures int) state.Report {
	if t := p.mem.Trouble; t != nil {
		rep.Reason = t.Reason // until a retry succeeds; rep.Ended says why the previous attempt ended
	}
	if rep.Phase == "" {
		rep.Phase = state.PhasePulling
		if p.a.Last.Phase == state.PhaseCreated {
			rep.Phase = state.PhaseCreated // already reported as prepared
		}
	}
	if len(p.images()) < len(p.a.Spec.Containers) {
		p.emit(Pull, Action{})
		return rep
	}
	awaitsFiles := p.awaitsFiles()
	isJoined := p.a.Spec.JoinedService() != "" // it can be created only once that service has started
	isDeferred := p.a.Desired != state.DesiredRun && (awaitsFiles || isJoined || p.a.Backup != "" || p.sharesAddress())
	hasFetched := p.a.IsAuthorized || len(p.mem.Images) > 0 || rep.Phase == state.PhaseCreated
	switch {
	case isDeferred && p.a.AwaitsClients:
		return p.planAttach(rep)
	case isDeferred && !hasFetched && lookup.HasMount(&p.a.Spec, func(m manifest.Mount) bool { return m.Checkout }):
		p.emit(Pull, Action{}) // it checks that the disk has room for the new files
		return rep
	case isDeferred && p.a.Spec.Node != "" && !hasFetched:
		p.emit(Pull, Action{}) // a listed task must need nothing more of other machines once the old one stops
		return rep
	case isDeferred:
		rep.Phase = state.PhaseCreated // an old task holds its address and files until it is gone
		return rep
	case awaitsFiles:
		return rep
	case Gated(p.a.Gate) || isJoined && p.a.Gate.ID != "" || p.awaitsUnmount():
		return p.planAttach(rep)
	}
	p.emit(Create, Action{Attempt: attempt, Streak: streak, Failures: failures, Containers: ids(p.all)})
	return rep
}

// planAttach prepares all but the containers of a task.
func (p *taskPlanner) planAttach(rep state.Report) state.Report {
	switch {
	case !p.mem.Network || p.mem.Trouble != nil:
		p.emit(Attach, Action{})
	case p.a.Desired != state.DesiredRun:
		rep.Phase = state.PhaseCreated
	default:
		rep.Phase, rep.Reason, rep.Retry = state.PhaseWaiting, p.a.Gate, false
	}
	return rep
}

// awaitsUnmount reports whether the task's predecessor may still have a file system mounted below one of its sources. A
// new container would bind that, and then mount its own where nobody sees it.
func (p *taskPlanner) awaitsUnmount() bool {
	return p.a.Desired != state.DesiredRun && lookup.HasMount(&p.a.Spec, manifest.Mount.IsShared)
}

// sharesAddress reports whether another task may hold this task's address: either the address is
// fixed, or it is inherited from the replaced task because the network is full.
func (p *taskPlanner) sharesAddress() bool {
	if p.a.Spec.FixedAddress() {
		return true
	}
	for i := range p.in.Assigned {
		t := &p.in.Assigned[i].Task
		isSibling := t.ID != p.a.ID && t.Key() == p.a.Key()
		if isSibling && slices.ContainsFunc(p.a.Spec.Networks, func(at manifest.Attachment) bool {
			addr := t.Addrs[at.Network]
			return addr != "" && addr == p.a.Addrs[at.Network]
		}) {
			return true
		}
	}
	return false
}

// awaitsFiles reports whether the task will take over the files of a container that still exists. Two containers must
// not have them mounted at once. A task that is meant to run beside the old one starts without them.
func (p *taskPlanner) awaitsFiles() bool {
	if p.a.Spec.ContainerFiles != manifest.KeepFiles || p.a.Spec.Job() || len(p.all) > 0 {
		return false
	}
	for i := range p.in.Assigned {
		old := &p.in.Assigned[i]
		if old.Gen >= p.a.Gen || old.Slot != p.a.Slot || old.Service != p.a.Service || old.Stack != p.a.Stack {
			continue
		}
		runsBeside := old.Desired == state.DesiredRun && p.a.Desired == state.DesiredRun
		mayBeCreating := p.in.Memory[old.ID].Busy
		holdsFiles := old.Desired == state.DesiredRun || mayBeCreating ||
			slices.ContainsFunc(p.in.Containers, func(c Container) bool { return c.Task == old.ID })
		if holdsFiles && !runsBeside && manifest.KeepsContainers(&old.Spec, &p.a.Spec) {
			return true
		}
	}
	return false
}

// planStart handles an attempt whose containers exist but have not all started.
func (p *taskPlanner) planStart(rep state.Report) state.Report {
	if !p.complete { // the create was interrupted
		return p.planCreate(rep, p.cur[0].Attempt, p.cur[0].Streak, p.cur[0].Failures)
	}
	rep.Phase = state.PhaseCreated
	if p.a.Desired != state.DesiredRun {
		return rep
	}
	if p.a.Gate.ID != "" {
		rep.Phase, rep.Reason = state.PhaseWaiting, p.a.Gate
		return rep
	}
	if p.a.Spec.Exclusive && !p.in.Now.Before(p.a.Lease) {
		rep.Phase = state.PhaseWaiting
		rep.Reason = plan.Reasonf(catalog.TaskLease, "waits for the leader to grant its exclusive lease")
		return rep
	}
	begin, why := p.startable()
	if len(begin) > 0 {
		p.emit(Start, Action{Attempt: p.cur[0].Attempt, Containers: begin})
		return rep
	}
	rep.Phase, rep.Reason = state.PhaseWaiting, why
	isUnhealthy := func(c Container) bool { return c.Phase == Running && p.health(c.Name) == state.HealthUnhealthy }
	if slices.ContainsFunc(p.cur, isUnhealthy) {
		p.planUnhealthy(&rep)
	}
	return rep
}

// container returns the named container of the newest attempt, or nil if it has finished.
func (p *taskPlanner) container(name string) *Container { return findContainer(p.cur, name) }

func findContainer(all []Container, name string) *Container {
	if at := slices.IndexFunc(all, func(c Container) bool { return c.Name == name }); at >= 0 {
		return &all[at]
	}
	return nil
}

// health returns the result of a container's health check.
func (p *taskPlanner) health(name string) state.Health {
	if name == p.a.Spec.Main().Name {
		return p.mem.Health
	}
	return p.mem.Beside[name]
}

// startable returns the IDs of the containers that can start now, in order. If there are none, why is
// the reason.
func (p *taskPlanner) startable() (begin []string, why state.Reason) {
	for _, c := range p.a.Spec.StartOrder() {
		o := p.container(c.Name)
		switch {
		case o == nil: // finished
			continue
		case o.Phase == Created:
			if r := p.blockedBy(c, begin); r.ID == "" {
				begin = append(begin, o.ID)
			} else if why.ID == "" {
				why = r
			}
		case o.Init:
			why = state.Reason{ID: catalog.TaskInit, Message: "waits for init container " + c.Name}
		}
		if o.Init { // the others come after it
			break
		}
	}
	return begin, why
}

// blockedBy names the container of the same task that c waits for. Containers in begin count as
// started.
func (p *taskPlanner) blockedBy(c *manifest.Container, begin []string) state.Reason {
	for _, d := range c.DependsOn {
		o := p.container(d.Service)
		switch {
		case o == nil && d.Condition == manifest.Healthy && isOptional(&p.a.Spec, d.Service): // it exited first
		case o == nil:
			continue
		case d.Condition == manifest.Started && (o.Phase != Created || slices.Contains(begin, o.ID)):
			continue
		case d.Condition == manifest.Healthy && o.Phase != Created && p.health(o.Name) == state.HealthHealthy:
			continue
		}
		return plan.Reasonf(catalog.TaskOrder, "container %s waits for %s (%s)", c.Name, d.Service, d.Condition)
	}
	return state.Reason{}
}
