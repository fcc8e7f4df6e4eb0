package gossip

import (
	"bytes"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/vouch"
)

// Standby is the crash helper, which vouches for this machine after the agent has died. See package vouch. The
// name is a released one, and unrelated to the standby copies of volumes.
type Standby interface {
	// Grace is how long the helper vouches.
	Grace() time.Duration
	// Arm replaces the plan. It must not block or modify the plan.
	Arm(vouch.Plan)
}

// voucherPrefix starts every voucher and is authenticated with it. No memberlist packet starts with
// these bytes, and older versions drop a voucher as a packet that they cannot decrypt.
var voucherPrefix = []byte{0xf7, 'v', 1}

// voucherInputs records the inputs of the plan that the crash helper holds.
type voucherInputs struct {
	key     []byte
	servers []netip.AddrPort
}

// armVouchers gives the crash helper a new plan if the servers or the primary key have changed.
func (g *Gossip) armVouchers(last *voucherInputs) {
	if g.conf.Standby == nil {
		return
	}
	key := g.ring.GetPrimaryKey()
	self, servers := g.heartbeatAddresses()
	if bytes.Equal(key, last.key) && slices.Equal(servers, last.servers) {
		return
	}
	*last = voucherInputs{key, servers}
	aead, err := newCipher(key)
	if err != nil {
		g.log.Error("failed to prepare vouchers; an agent crash will move this node's tasks", "error", err)
		return
	}
	plan := vouch.Plan{Servers: servers, Interval: g.conf.Timing.Beat}
	if bind, err := netip.ParseAddrPort(g.conf.Bind); err == nil {
		plan.From = bind.Addr()
	}
	m := message{kind: beat, from: g.conf.ID, address: self, incarnation: g.conf.Incarnation}
	for range g.conf.Standby.Grace() / plan.Interval {
		m.seq++
		plan.Packets = append(plan.Packets, aead.Seal(slices.Clone(voucherPrefix), nil, m.encode(), voucherPrefix))
	}
	g.conf.Standby.Arm(plan)
}

// heartbeatAddresses returns the gossip addresses of this node and of all other servers.
func (g *Gossip) heartbeatAddresses() (self netip.AddrPort, servers []netip.AddrPort) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, id := range g.detector.order {
		if e := g.entries[id]; e != nil && e.meta.Role == Server {
			if address, err := netip.ParseAddrPort(e.address); err == nil {
				servers = append(servers, address)
			}
		}
	}
	return g.address, servers
}

// voucherFilter is a Transport that takes vouchers out of the packets meant for memberlist.
type voucherFilter struct {
	Transport
	gossip *Gossip
}

func (f voucherFilter) Receive() ([]byte, net.Addr, error) {
	for {
		packet, from, err := f.Transport.Receive()
		if err != nil || !f.gossip.receiveVoucher(packet) {
			return packet, from, err
		}
	}
}

// receiveVoucher reports whether a packet is a voucher, and passes an authentic one to the detector.
func (g *Gossip) receiveVoucher(packet []byte) bool {
	sealed, isVoucher := bytes.CutPrefix(packet, voucherPrefix)
	if !isVoucher {
		return false
	}
	text, _ := decrypt(g.ring, sealed, voucherPrefix)
	if m, err := decodeMessage(text); err == nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.detector.recordVoucher(g.now(), m)
	}
	return true
}
