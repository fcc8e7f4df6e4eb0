package decide

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file records the [state.Gap] of a stop-first replacement, in which new connections wait.

// portGrace is how long a task that serves may take to open the other ports of its predecessor.
const portGrace = 2 * time.Second

// trackGap follows the service's gap, or announces one for a task that this plan has prepared.
func (s *serviceDraft) trackGap() {
	g := &s.svc.Gap
	if g.Gen != 0 && !g.IsOver {
		s.followGap(g)
	}
	switch {
	case len(s.preparedTasks) == 0:
	case !g.Waits:
		s.announceGap(g, s.preparedTasks[0], len(s.preparedTasks))
	case s.v.Format >= state.ReplacementsFormat && s.preparedTasks[0].Slot == s.taskOfGen(g.Gen).Slot:
		g.Next = s.preparedTasks[0].Gen
	}
}

// taskOfGen returns a task that counts as stopped if the service has none of that generation.
func (s *serviceDraft) taskOfGen(gen int) *state.Task {
	for id, e := range s.v.TasksOf(s.key) {
		if e.Value.Gen == gen {
			return &s.v.Tasks.Ref(id).Value
		}
	}
	return &state.Task{Desired: state.DesiredStop}
}

// announceGap opens a gap if that many prepared tasks replace all that serve.
func (s *serviceDraft) announceGap(g *state.Gap, successor *state.Task, prepared int) {
	var ports []uint16
	serving, sharesAddress := 0, false
	for _, e := range s.v.TasksOf(s.key) {
		if r := imagecheck.ReportOf(s.v, &e.Value); e.Value.Desired == state.DesiredRun && r.Running() && r.Ready() {
			serving++
			ports = endpoints.OpenTCPPorts(r)
		}
		for _, network := range state.Keys(e.Value.Addrs) { // the network is full
			sharesAddress = sharesAddress || e.Value.ID != successor.ID && e.Value.Addrs[network] == successor.Addrs[network]
		}
	}
	if len(ports) == 0 || serving > prepared || successor.Backup != "" {
		return
	}
	waits := !sharesAddress && endpoints.MayWait(s.v, s.svc, s.v.ServiceSpec(successor.Spec))
	*g = state.Gap{Gen: successor.Gen, Ports: ports, Waits: waits, Last: g.Last}
}

// followGap ends the wait when the successor serves or fails, or at the limit.
func (s *serviceDraft) followGap(g *state.Gap) {
	now := s.now.Log
	successor, next := s.taskOfGen(g.Gen), s.taskOfGen(g.Next)
	if successor.Desired == state.DesiredStop && next.Desired != state.DesiredStop {
		successor, next = next, s.taskOfGen(0)
		g.Gen, g.Next, g.WasPassedOn = g.Next, 0, !g.Began.IsZero()
	}
	if !g.HasBegun(s.v, s.key) {
		if successor.Desired != state.DesiredReady { // it was withdrawn, or runs beside another task
			*g = state.Gap{Last: g.Last}
		}
		return
	}
	if s.isServedWhileStopping() && successor.Desired != state.DesiredStop {
		g.Began = time.Time{}
		return
	}
	if g.Began.IsZero() {
		g.Began = now
	}
	report := lookup.Report(s.v, successor.ID)
	switch {
	case successor.Desired == state.DesiredStop, report.HasFinished(), slices.Contains(s.svc.Failed, successor.ID):
		g.IsOver = true
	case next.Desired != state.DesiredStop && s.isOutdatedServer(g, successor):
		g.IsOver = true
	case s.servesAllPorts(g, successor, endpoints.OpenTCPPorts(report)):
		if g.IsOver = true; !g.WasPassedOn {
			g.Last = manifest.Duration(max(now.Sub(g.Began).Round(100*time.Millisecond), 100*time.Millisecond))
		}
	}
	if g.Waits && (g.IsOver || s.hasReached(g.Began.Add(state.WaitLimit))) {
		g.Waits = false
		g.Released = now
		if g.Next = 0; next.Desired == state.DesiredReady {
			s.announceGap(g, next, 1)
		}
	}
}

// isServedWhileStopping reports whether a task that was told to stop takes new connections.
func (s *serviceDraft) isServedWhileStopping() bool {
	for _, e := range s.v.TasksOf(s.key) {
		if (endpoints.Observer{}).KeptBy(s.v, &e.Value) == state.TrafficAll {
			return true
		}
	}
	return false
}

// isOutdatedServer reports whether a successor that is being replaced itself has the ports of the gap. No rollout
// records that it is ready.
func (s *serviceDraft) isOutdatedServer(g *state.Gap, successor *state.Task) bool {
	report := lookup.Report(s.v, successor.ID)
	isClosed := func(port uint16) bool { return !slices.Contains(endpoints.OpenTCPPorts(report), port) }
	return report.Ready() && !slices.Contains(s.svc.Withheld, successor.Gen) && !slices.ContainsFunc(g.Ports, isClosed)
}

// servesAllPorts reports whether the successor has become ready, and has had time to open the ports of the gap.
func (s *serviceDraft) servesAllPorts(g *state.Gap, successor *state.Task, open []uint16) bool {
	if successor.Done.IsZero() || len(open) == 0 {
		return false
	}
	isClosed := func(port uint16) bool { return !slices.Contains(open, port) }
	return !slices.ContainsFunc(g.Ports, isClosed) || s.hasReached(successor.Done.Add(portGrace))
}

// hasReached reports whether a log time has come, and otherwise requests a decision for then.
func (s *stackRun) hasReached(at time.Time) bool {
	if s.now.Log.Before(at) {
		s.plan.WakeAt(s.name, at)
	}
	return !s.now.Log.Before(at)
}
