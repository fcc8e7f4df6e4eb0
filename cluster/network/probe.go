package network

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// This file probes the overlay: whether each peer is reachable, and the path MTU to it.

const (
	// probePort is the discard port. Nothing listens: the peer's kernel answers with a reset.
	probePort = 9
	// probeTimeout leaves time for one retransmission.
	probeTimeout = 2 * time.Second
	minMTU       = 576
)

// probeRules answer the probes of peers, also while the agent is down.
func probeRules(own netip.Addr) []ruleSpec {
	toOwn := prefixMatch(netDst, netip.PrefixFrom(own, own.BitLen()))
	return []ruleSpec{{
		text:  "probe of " + own.String() + " by a peer: reset",
		exprs: join(toOwn, payload(netSrc), inSet(meshPeerSet), protocol(unix.IPPROTO_TCP), refuse(TCP)),
	}}
}

// ProbePeers probes every peer once and returns the IDs of those that did not answer through the
// overlay, sorted. A peer answers once [Manager.SetBalancing] was called there. Unless Config.MTU is
// set, it also adjusts the route to each peer to the path MTU. Call it every few seconds.
func (m *Manager) ProbePeers(ctx context.Context) (unreachable []string, err error) {
	m.mu.Lock()
	peers := m.peers
	m.mu.Unlock()
	answered, mtus := make([]bool, len(peers)), make([]int, len(peers))
	var group sync.WaitGroup
	for i, p := range peers {
		group.Go(func() {
			readMTU := m.probePathMTU(ctx, p)
			answered[i] = m.probePeer(ctx, p) // its round trip gives ICMP errors time to arrive
			mtus[i] = readMTU()
		})
	}
	group.Wait()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	paths, changed := map[string]pathMTU{}, false
	for i, p := range peers {
		if !answered[i] {
			unreachable = append(unreachable, p.Node)
		}
		paths[p.Node] = m.paths[p.Node].update(mtus[i])
		changed = changed || paths[p.Node].current != m.paths[p.Node].current
	}
	m.paths = paths
	if changed {
		err = m.applyOverlay(false)
	}
	return unreachable, err
}

func (m *Manager) probePeer(ctx context.Context, p Peer) bool {
	d := net.Dialer{Timeout: probeTimeout}
	if m.cfg.Overlay != Routes {
		// The host may have no other IPv4 address, and this one cannot leave by the default route.
		d.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
	}
	c, err := d.DialContext(ctx, "tcp4", netip.AddrPortFrom(p.Block.Addr(), probePort).String())
	if err == nil {
		c.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// probePathMTU sends a full-size datagram to the peer's overlay port, which discards it. A router
// with a smaller MTU answers with ICMP. The returned function must be called; it returns the path
// MTU that the kernel knows by then, or 0.
func (m *Manager) probePathMTU(ctx context.Context, p Peer) (read func() int) {
	unknown := func() int { return 0 }
	if m.cfg.MTU != 0 || m.cfg.Overlay == Routes { // without a tunnel, tasks discover it themselves
		return unknown
	}
	c, err := new(net.Dialer).DialUDP(ctx, "udp", netip.AddrPort{}, m.endpoint(p))
	if err != nil {
		return unknown
	}
	level, option, headers := unix.IPPROTO_IP, unix.IP_MTU, 28
	if p.Addr.Is6() {
		level, option, headers = unix.IPPROTO_IPV6, unix.IPV6_MTU, 48
	}
	known := func() (mtu int) {
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { mtu, _ = unix.GetsockoptInt(int(fd), level, option) })
		}
		return min(mtu, 1500)
	}
	_ = c.SetWriteDeadline(time.Now().Add(probeTimeout))
	_, _ = c.Write(make([]byte, max(0, known()-headers))) // the next round repeats a lost probe
	return func() int {
		defer c.Close()
		return known()
	}
}

// pathMTU is the path MTU to a peer; 0 means unknown.
type pathMTU struct{ current, last int }

// update lowers the MTU at once, but raises it only after two measurements: the kernel forgets the
// path MTU every ten minutes, and the ICMP error for the next probe may be lost.
func (p pathMTU) update(measured int) pathMTU {
	switch {
	case measured <= 0:
		return p
	case p.last == 0:
		return pathMTU{measured, measured}
	}
	return pathMTU{min(measured, p.last), measured}
}

// routeMTU returns the MTU for the routes to a peer, or 0 if the link's MTU fits the path.
func (m *Manager) routeMTU(node string, linkMTU int) int {
	path := m.paths[node].current
	mtu := path - overhead[m.cfg.Overlay]
	if path == 0 || mtu >= linkMTU {
		return 0
	}
	return max(minMTU, mtu&^15) // WireGuard pads packets to a multiple of 16 bytes
}
