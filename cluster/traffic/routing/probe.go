package routing

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	probeInterval = 20 * time.Second // of a port that accepts connections; others are retried every checkInterval
	probeTimeout  = 2 * time.Second
	// A failure is lasting after startGrace if the port has never accepted a connection, and otherwise after probeGrace.
	startGrace, probeGrace = 30 * time.Second, 6 * time.Second
	maxConcurrentProbes    = 32
	maxPortFaults          = 200 // per node
)

// taskPort is a port of a task on this node to which the proxies send requests.
type taskPort struct {
	task string
	addr netip.AddrPort
}

func portKey(task string, port uint16) string { return task + ":" + strconv.Itoa(int(port)) }

// portFault says why a port does not accept connections.
type portFault struct {
	Cause     string `json:"cause"`
	IsLasting bool   `json:"lasting,omitempty"`
}

// portState is the result of the probes of one port.
type portState struct {
	due, failingSince time.Time
	hasWorked         bool
	fault             portFault
}

// prober connects to the routed ports of this node's tasks. Readiness alone does not show that a route works, because
// its check may use another port, or not exist.
type prober struct {
	*router
	dial      func(context.Context, netip.AddrPort) error
	listeners func(task string) []netip.AddrPort
	ports     map[taskPort]*portState
}

func dialPort(ctx context.Context, addr netip.AddrPort) error {
	conn, err := (&net.Dialer{Timeout: probeTimeout}).DialContext(ctx, "tcp", addr.String())
	if err == nil {
		_ = conn.Close() // only the handshake matters
	}
	return err
}

func (r *router) runProbes(ctx context.Context, _ control.State) error {
	p := prober{router: r, dial: dialPort, listeners: r.Worker.Listeners}
	var ports *[]taskPort
	work := periodic.Work{Name: "route-probes", Event: r.portsOffered.Event}
	return work.Run(ctx, func(ctx context.Context, _ *state.View) (interval time.Duration, _ error) {
		offered := r.offered.Load()
		if offered == nil {
			return 0, nil
		}
		if offered != ports {
			ports = offered
			p.follow(*ports)
		}
		isStored := p.report(ctx, p.probe(ctx))
		if isStored {
			r.probed.Store(ports)
		}
		if !isStored || len(p.ports) > 0 {
			interval = checkInterval
		}
		return interval, nil
	})
}

// offerPorts replaces the ports that the prober follows.
func (r *router) offerPorts(ports []taskPort) {
	r.offered.Store(&ports)
	r.portsOffered.Set()
}

// follow sets the ports to probe. Those that remain keep their state.
func (p *prober) follow(ports []taskPort) {
	old := p.ports
	p.ports = make(map[taskPort]*portState, len(ports))
	for _, port := range ports {
		p.ports[port] = old[port]
		if old[port] == nil {
			p.ports[port] = &portState{}
		}
	}
}

// probe connects to the ports that are due, and returns the faults by portKey.
func (p *prober) probe(ctx context.Context) map[string]portFault {
	now, slots := p.Now().Wall, make(chan struct{}, maxConcurrentProbes)
	var probes sync.WaitGroup
	for port, s := range p.ports {
		if wait := s.due.Sub(now); wait > 0 && wait <= probeInterval { // more means that the clock was set back
			continue
		}
		slots <- struct{}{}
		probes.Go(func() {
			defer func() { <-slots }()
			p.record(port, s, p.dial(ctx, port.addr), now)
		})
	}
	probes.Wait()
	faults := map[string]portFault{}
	for port, s := range p.ports {
		if s.fault.Cause != "" {
			faults[portKey(port.task, port.addr.Port())] = s.fault
		}
	}
	for _, key := range state.Keys(faults)[min(len(faults), maxPortFaults):] {
		delete(faults, key)
	}
	return faults
}

func (p *prober) record(port taskPort, s *portState, err error, now time.Time) {
	if err == nil {
		*s = portState{due: now.Add(probeInterval), hasWorked: true}
		return
	}
	if s.failingSince.IsZero() {
		s.failingSince = now
	}
	grace := startGrace
	if s.hasWorked {
		grace = probeGrace
	} else {
		grace = max(grace, p.slowStartTime(port))
	}
	s.due, s.fault = now.Add(checkInterval/2), portFault{Cause: "does not accept connections"}
	if s.fault.IsLasting = now.Sub(s.failingSince) >= grace; s.fault.IsLasting && errors.Is(err, syscall.ECONNREFUSED) {
		s.fault.Cause = "refuses connections, and " + describeListeners(p.listeners(port.task), port.addr.Port())
	}
}

// slowStartTime returns the progress deadline of a task that is expected to open a port late, or zero.
func (p *prober) slowStartTime(port taskPort) time.Duration {
	v := p.View()
	task, _ := v.Tasks.Get(port.task)
	svc, _ := v.Services.Get(task.Value.Key())
	report, _ := v.Reports.Get(port.task)
	if !converge.MayOpenLate(fmt.Sprintf("%d/tcp", port.addr.Port()), svc.Value.Baseline, &report.Value) {
		return 0
	}
	return v.ServiceSpec(task.Value.Spec).Update.Deadline.Std()
}

func describeListeners(all []netip.AddrPort, wanted uint16) string {
	const shown = 5
	var ports []uint16
	for _, at := range all {
		if at.Port() == wanted {
			return fmt.Sprintf("the task listens only on %s", at)
		}
		if !at.Addr().IsLoopback() {
			ports = appendNew(ports, at.Port())
		}
	}
	if slices.Sort(ports); len(ports) == 0 {
		return "the task listens on no port"
	}
	return "the task listens on " + strings.ReplaceAll(strings.Trim(fmt.Sprint(ports[:min(len(ports), shown)]), "[]"), " ", ", ")
}

// report stores the faults, and reports whether they were already stored.
func (p *prober) report(ctx context.Context, faults map[string]portFault) bool {
	records := portFaults.OnNode(p.ID)
	stored, _ := records.Get(p.View(), singleton)
	if maps.Equal(stored.Value, faults) || ctx.Err() != nil {
		return true
	}
	change := records.Set(singleton, faults)
	if len(faults) == 0 {
		change = records.Delete(singleton, stored.Version)
	}
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	if err := commit(ctx, p.State, change); err != nil {
		p.Logger.Debug("failed to report unreachable routes", "err", err)
	}
	return false
}
