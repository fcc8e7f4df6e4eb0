package reach

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which new connections wait for a task of this node in a [state.Gap], and when they continue.

const (
	// listenDelay passes between a task's first port and its first clients. PostgreSQL turns them away at first.
	listenDelay = 100 * time.Millisecond
	// traefikDelay replaces it for Traefik, which answers 404 until it has read its routes.
	traefikDelay = time.Second
	waitRenewal  = network.RefusalTime / 2
)

// Waiter is an optional extension of [Network] that makes connections wait. cluster/network implements it.
type Waiter interface {
	SetWait(ctx context.Context, task string, w network.Wait, lifetime time.Duration) error
	WaitLeft(task string) time.Duration
}

var _ Waiter = (*network.Manager)(nil)

// wait is what the node remembers about the successor of a gap.
type wait struct {
	applied *network.Wait // nil until the task is attached
	renewAt time.Time
	// until is when clients stop waiting, on this node's clock. It is zero before the gap.
	until       time.Time
	listensAt   time.Time // when its first port was seen
	wasWithheld bool      // so it has answered a check when it is admitted
	nodeAddrs   []netip.Addr
	lastErr     string
}

// applyWaits updates the waits of the local tasks, and returns when to do so again, or zero.
func (m *Manager) applyWaits(ctx context.Context, services []endpoints.Service, now time.Time) (wake time.Time) {
	waiter, ok := m.cfg.Network.(Waiter)
	if !ok {
		return wake
	}
	former := m.waits
	m.waits = map[string]*wait{}
	for _, s := range services {
		mayBeFiltered := s.Gap.Waits || m.pass.View.At.Before(s.Gap.Released.Add(state.WaitLimit+network.RefusalTime))
		for i := 0; mayBeFiltered && i < len(s.Tasks); i++ {
			t := s.Tasks[i]
			w, isKnown := former[t.ID]
			isSuperseded := isKnown && s.Gap.Waits && t.Desired == state.DesiredStop // its clients find the next one
			isOfGap := t.Gen == s.Gap.Gen || t.Gen == s.Gap.Next || isSuperseded
			if _, isRenewing := m.pass.RenewedPorts[t.ID]; isRenewing || t.Node != m.cfg.Node || !isOfGap {
				continue
			}
			if delete(former, t.ID); !isKnown {
				w = &wait{}
				if t.IsAwaited { // an earlier agent has begun it
					w.until = now.Add(waiter.WaitLeft(t.ID))
				}
			}
			m.waits[t.ID] = w
			isOver := w.applied != nil && w.applied.IsOver()
			if !isSuperseded && !isOver {
				wake = plan.Earlier(wake, m.applyWait(ctx, waiter, w, services, s, t, now))
			}
		}
	}
	for task, ports := range m.pass.RenewedPorts {
		w := cmp.Or(former[task], m.waits[task], &wait{})
		delete(former, task)
		m.waits[task] = w
		if next := (network.Wait{Ports: ports, IsPassive: true}); !reflect.DeepEqual(&next, w.applied) || !now.Before(w.renewAt) {
			m.warnOnChange(&w.lastErr, "waiting clients", waiter.SetWait(ctx, task, next, state.WaitLimit))
			w.applied, w.renewAt = &next, now.Add(state.WaitLimit/2)
		}
		wake = plan.Earlier(wake, w.renewAt)
	}
	for task, w := range former {
		if w.applied != nil && !w.applied.IsOver() {
			m.warnOnChange(&w.lastErr, "waiting clients", waiter.SetWait(ctx, task, network.Wait{}, 0))
		}
	}
	return wake
}

func (m *Manager) applyWait(
	ctx context.Context, waiter Waiter, w *wait, services []endpoints.Service, s endpoints.Service, t endpoints.Task, now time.Time,
) (wake time.Time) {
	isAdmitted := s.TakesTraffic(m.pass.View, t)
	report := m.pass.Reports[t.ID]
	open := endpoints.OpenTCPPorts(&report)
	w.wasWithheld = w.wasWithheld || slices.Contains(s.Withheld, t.Gen)
	if len(open) > 0 && w.listensAt.IsZero() {
		w.listensAt = now
	}
	if due := w.servesAt(t.Manifest, isAdmitted); now.Before(due) {
		open, wake = nil, due
	}
	isAboutToServe := isAdmitted && !wake.IsZero() && !w.until.IsZero()
	isCutShort := !s.Gap.Waits && !isAboutToServe && (w.until.IsZero() || now.Before(w.until))
	switch {
	case isCutShort:
		w.until = now
	case len(endpoints.Keeping(s.Tasks, "tcp")) > 0: // the gap begins again when that task leaves
		if !w.until.IsZero() {
			w.until, w.renewAt = time.Time{}, now
		}
	case t.IsAwaited && w.until.IsZero():
		w.until = now.Add(state.WaitLimit)
		w.renewAt = now
	}
	lifetime := state.WaitLimit
	if !w.until.IsZero() {
		lifetime = max(0, w.until.Sub(now))
	}
	next := network.Wait{IsAdmitted: isAdmitted, Proxies: neighboursOf(t, services, discovery.IsProxy)}
	isEarly := func(p uint16, protocol string) bool { return s.IsOpenEarly(t, endpoints.SocketName(p, protocol)) }
	if lifetime > 0 {
		next.Ports = slices.DeleteFunc(slices.Clone(s.Gap.Ports), func(p uint16) bool {
			mayOpen := isAdmitted || isEarly(p, "tcp")
			return mayOpen && slices.Contains(open, p)
		})
		next.Own = m.ownDestinations(s, w, next.Ports)
		wake = plan.Earlier(wake, w.until)
	}
	if isReroutedEverywhere := !s.Gap.Waits && now.After(w.until.Add(waitRenewal)); !isAdmitted && !isReroutedEverywhere {
		next.Refused = slices.DeleteFunc(routedPorts(&s.Gap, t.Manifest), func(p uint16) bool { return isEarly(p, "tcp") || isEarly(p, "udp") })
	}
	if len(open) > 0 && !next.IsOver() {
		next.Callers = callersOf(t, services)
	}
	if !reflect.DeepEqual(&next, w.applied) || !now.Before(w.renewAt) {
		err := waiter.SetWait(ctx, t.ID, next, lifetime)
		if errors.Is(err, os.ErrNotExist) && w.applied == nil { // the end of the attachment starts a pass
			return time.Time{}
		}
		m.warnOnChange(&w.lastErr, "waiting clients", err)
		w.applied, w.renewAt = &next, plan.Later(now.Add(waitRenewal), w.until)
	}
	return plan.Earlier(wake, w.renewAt)
}

// ownDestinations returns the ways by which a successor would reach its own waiting ports.
func (m *Manager) ownDestinations(s endpoints.Service, w *wait, waiting []uint16) []network.Destinations {
	if w.nodeAddrs == nil {
		local, _ := net.InterfaceAddrs() // those in the log may do
		for _, addr := range local {
			prefix, _ := netip.ParsePrefix(addr.String())
			w.nodeAddrs = append(w.nodeAddrs, prefix.Addr())
		}
		for _, n := range m.pass.View.Nodes.All() {
			addr, _ := netip.ParseAddr(n.Value.Addr)
			w.nodeAddrs = append(w.nodeAddrs, addr)
		}
		w.nodeAddrs = slices.DeleteFunc(slices.Clone(w.nodeAddrs), func(addr netip.Addr) bool { return !addr.Is4() || addr.IsLoopback() })
	}
	published, virtual := network.Destinations{Addrs: w.nodeAddrs}, network.Destinations{Ports: waiting}
	for _, p := range endpoints.Ports(s.Service, s.Manifest) {
		if p.Proto() == "tcp" && slices.Contains(waiting, p.Target) {
			published.Ports = append(published.Ports, p.Published)
		}
	}
	for _, id := range state.Keys(s.VIPs) {
		if addr, err := netip.ParseAddr(s.VIPs[id]); err == nil {
			virtual.Addrs = append(virtual.Addrs, addr)
		}
	}
	return []network.Destinations{published, virtual}
}

// servesAt returns from when a task that listens can be expected to answer.
func (w *wait) servesAt(spec *manifest.Service, isAdmitted bool) time.Time {
	switch {
	case discovery.IsDockerTraefik(spec):
		return w.listensAt.Add(traefikDelay)
	case isAdmitted && w.wasWithheld:
		return w.listensAt
	}
	return w.listensAt.Add(listenDelay)
}

// routedPorts returns the ports of a successor to which clients are led only because of the gap.
func routedPorts(gap *state.Gap, spec *manifest.Service) []uint16 {
	ports := slices.Clone(gap.Ports)
	for _, p := range spec.Ports {
		ports = append(ports, p.Target)
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// callersOf returns the addresses of the tasks that reach a starting task by its name. Traefik and the clients of a
// Kubernetes Service reach only ready tasks.
func callersOf(successor endpoints.Task, services []endpoints.Service) []netip.Addr {
	awaitsReadiness := func(f manifest.Frontend) bool { return !f.NotReady }
	if slices.ContainsFunc(successor.Manifest.Frontends, awaitsReadiness) {
		return nil
	}
	return neighboursOf(successor, services, func(spec *manifest.Service) bool { return !discovery.IsDockerTraefik(spec) })
}

// neighboursOf returns the addresses that the tasks of some services have on the networks of a successor.
func neighboursOf(
	successor endpoints.Task, services []endpoints.Service, isSelected func(*manifest.Service) bool,
) (addrs []netip.Addr) {
	for _, s := range services {
		if !isSelected(s.Manifest) {
			continue
		}
		for _, at := range successor.Manifest.Networks {
			addrs = append(addrs, endpoints.Addrs(s.Tasks, at.Network)...)
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return slices.Compact(addrs)
}
