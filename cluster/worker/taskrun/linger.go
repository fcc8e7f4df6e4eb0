package taskrun

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file leaves a stopping task its traffic for as long as it serves and no other task does.

const (
	// acceptDelay passes between the stop signal and the test whether the task still accepts connections.
	acceptDelay = 900 * time.Millisecond
	acceptPoll  = 50 * time.Millisecond
	// backlogLimit is how long it may leave connections unaccepted before it loses its traffic again.
	backlogLimit = time.Second
	// lastRequests is how long before the kill it loses its traffic. Other nodes need that much again.
	lastRequests = 400 * time.Millisecond
)

// lingerNetwork is a [Network] that can hand the traffic of a task to its successor.
type lingerNetwork interface {
	HideRefusals(task string, ports []uint16, lifetime time.Duration) error
	HandOverFlows(heirs map[netip.Addr]netip.Addr) error
}

var _ lingerNetwork = (*network.Manager)(nil)

// isLastServer reports whether no other task takes the traffic of this one, or that of its node's own ports.
func (j *Job) isLastServer() bool {
	tasks := endpoints.Find(j.cfg.Log.View(), endpoints.Observer{}, j.Task.Key()).Tasks
	isOfNode := func(p manifest.Port) bool { return p.Mode == manifest.PortModeHost || p.HostIP != "" }
	if slices.ContainsFunc(j.Task.Spec.Ports, isOfNode) {
		tasks = endpoints.Filter(tasks, func(t endpoints.Task) bool { return t.Node == j.Task.Node })
	}
	return !endpoints.IsServed(tasks)
}

func (j *Job) servesDuringHooks() bool { return j.Keeps == state.TrafficAll && j.isLastServer() }

// leaveTraffic waits until the task has no request in progress, and gets no new one.
func (j *Job) leaveTraffic(ctx context.Context) {
	if j.Keeps == state.TrafficAll {
		j.Keeps = state.TrafficUDP
		j.SetKeeps(j.Keeps)
	}
	j.drainProxies(ctx)
	if !j.drainForSuccessor(ctx) && !j.drainBalanced(ctx) {
		j.drainConnections(ctx)
	}
}

// serveWhileStopping gives the task its TCP connections back if it accepts them despite the stop signal, until it no longer
// does or is about to be killed. A database would accept them only to refuse them.
func (j *Job) serveWhileStopping(ctx context.Context, grace time.Duration, isServing *atomic.Bool) {
	ports := endpoints.OpenTCPPorts(&j.Task.Last)
	lead := lastRequests
	if j.View != nil && j.View.Nodes.Len() > 1 {
		lead *= 2
	}
	if j.Keeps == "" || len(ports) == 0 || grace < 2*(acceptDelay+lead) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, grace-lead)
	defer cancel()
	if !ctxtime.Sleep(ctx, acceptDelay) || migration.IsDatabase(j.View, j.Task.Key(), &j.Task.Spec) || !j.isLastServer() {
		return
	}
	main, err := j.cfg.Runtime.Get(ctx, ContainerID(j.Task.ID, j.Task.Spec.Main().Name, j.Task.Spec.Name, j.Action.Attempt))
	if err != nil || !j.acceptsConnections(ctx, main.PID, ports) {
		return
	}
	if nets, ok := j.cfg.Network.(lingerNetwork); ok && j.Task.Spec.NetworkMode == "" {
		if err := nets.HideRefusals(j.Task.ID, ports, grace); err != nil {
			j.log.Warn("failed to hide the refusals of a stopping task", "task", j.Task.ID, "err", err)
		}
	}
	isServing.Store(true)
	j.SetKeeps(state.TrafficAll)
	for accepted := time.Now(); ctxtime.Sleep(ctx, acceptPoll) && time.Since(accepted) < backlogLimit; {
		isOpen, hasBacklog := inspectListeners(main.PID, ports)
		if !isOpen {
			break
		} else if !hasBacklog {
			accepted = time.Now()
		}
	}
	j.SetKeeps(state.TrafficUDP)
	isServing.Store(false)
}

// acceptsConnections connects to each port. Listening is not enough, because a server may leave them in its backlog.
func (j *Job) acceptsConnections(ctx context.Context, pid int, ports []uint16) bool {
	addr := reach.FirstAddr(&j.Task)
	if j.Task.Spec.NetworkMode == "host" {
		addr = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	if isOpen, _ := inspectListeners(pid, ports); !isOpen {
		return false
	}
	probing, cancel := context.WithTimeout(ctx, backlogLimit)
	defer cancel()
	for _, port := range ports {
		if ProbeTCP(probing, netip.AddrPortFrom(addr, port).String()) != nil {
			return false
		}
	}
	for ctxtime.Sleep(probing, acceptPoll) {
		if isOpen, hasBacklog := inspectListeners(pid, ports); !isOpen || !hasBacklog {
			return isOpen
		}
	}
	return false
}

// inspectListeners reports whether a process's namespace has all the ports open, and whether one has unaccepted connections.
func inspectListeners(pid int, ports []uint16) (isOpen, hasBacklog bool) {
	all, _ := network.Listeners(pid, network.TCP) // it has none once it has exited
	isClosed := func(port uint16) bool {
		return !slices.ContainsFunc(all, func(l network.Listener) bool { return l.Addr.Port() == port })
	}
	hasBacklog = slices.ContainsFunc(all, func(l network.Listener) bool { return l.HasBacklog && slices.Contains(ports, l.Addr.Port()) })
	return !slices.ContainsFunc(ports, isClosed), hasBacklog
}

// handOverFlows gives the UDP flows that the stopped task has opened to its successor on this node, if it has one.
func (j *Job) handOverFlows() {
	nets, ok := j.cfg.Network.(lingerNetwork)
	heirs := map[netip.Addr]netip.Addr{}
	for _, e := range j.cfg.Log.View().TasksIn(state.SlotKey(j.Task.Key(), j.Task.Slot)) {
		if e.Value.Desired == state.DesiredStop || e.Value.Node != j.Task.Node {
			continue
		}
		for id, text := range j.Task.Addrs {
			own, _ := netip.ParseAddr(text)
			if heir, err := netip.ParseAddr(e.Value.Addrs[id]); err == nil && heir != own {
				heirs[own] = heir
			}
		}
	}
	if !ok || len(heirs) == 0 {
		return
	}
	if err := nets.HandOverFlows(heirs); err != nil {
		j.log.Warn("failed to hand UDP flows to the next task", "task", j.Task.ID, "err", err)
	}
}
