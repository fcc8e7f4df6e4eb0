package address

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/network/floating"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// maxAge is the time without contact to a leader after which the view may be outdated.
	maxAge         = 2 * time.Second
	requestTimeout = 2 * time.Second
	probeTimeout   = 250 * time.Millisecond
	// An address counts as silent after silentProbes unanswered probes in a row, and as free after freeProbes. Without
	// a leader it takes unconfirmedProbes.
	silentProbes      = 4
	freeProbes        = 2
	unconfirmedProbes = 8
	// A holder announces every second for eagerTime after a change, and at refreshInterval from then on.
	eagerTime       = 10 * time.Second
	refreshInterval = 10 * time.Second
	renewInterval   = 2 * time.Second
	// lifetimeSlack lets an address outlast the leader's patience, so that a stopped agent leaves no gap.
	lifetimeSlack = renewInterval + 2*time.Second
	// minHangGrace keeps a busy agent from losing an address. With the slack, it equals the lease of an exclusive task.
	minHangGrace = 6 * time.Second
	// failureRetry is how long a node stays out of line after the kernel refused an address.
	failureRetry = 10 * time.Second
)

// nodeLoop keeps this machine's addresses in line with the leases.
type nodeLoop struct {
	*service
	slots map[netip.Addr]*slot
	// isCurrent is set while the view is known to follow a leader.
	isCurrent bool
	checkedAt time.Time // when isCurrent was last evaluated
	// isIrreplaceable is set if the cluster can move no address without this agent.
	isIrreplaceable bool
	reachable       int // number of nodes; when it changes, some clients may have missed announcements
}

// slot is the state of one address on this machine.
type slot struct {
	*nodeLoop
	addr   netip.Addr
	claim  floating.Claim // zero unless the machine has the address
	link   floating.Link
	report report

	epoch       uint64 // of the lease that the fields below refer to
	misses      int    // unanswered probes in a row
	isRelaying  bool
	mutedAt     time.Time
	eagerUntil  time.Time
	probedAt    time.Time
	renewedAt   time.Time
	announcedAt time.Time

	failure  error
	failedAt time.Time
}

func (s *service) runNode(ctx context.Context, _ control.State) error {
	n := &nodeLoop{service: s, slots: map[netip.Addr]*slot{}}
	claims, err := s.Machine.Claims()
	if err != nil {
		return err
	}
	for addr, claim := range claims { // an earlier agent may have stopped during a handover
		n.slots[addr] = &slot{nodeLoop: n, addr: addr, claim: claim, isRelaying: true}
	}
	defer n.extendForRestart()
	var seen uint64
	var steppedAt time.Time
	work := periodic.OnChange("addresses", s.State)
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		if leases.Changed(v, seen) || len(n.slots) > 0 && time.Since(steppedAt) >= tick {
			steppedAt = time.Now()
			n.step(ctx)
		}
		seen = v.Index
		if len(n.slots) == 0 {
			return 0, nil
		}
		return max(tick-time.Since(steppedAt), time.Millisecond), nil
	})
}

// extendForRestart keeps the addresses for as long as the leader waits for an agent that was stopped.
func (n *nodeLoop) extendForRestart() {
	for addr, s := range n.slots {
		if s.isClaimed() && s.mutedAt.IsZero() {
			if err := n.Machine.Hold(addr, s.claim, n.lifetime(max(nodes.LeftGrace, n.CrashGrace))); err != nil {
				n.Logger.Warn("failed to keep a floating address for the restart", "address", addr, "err", err)
			}
		}
	}
}

func (n *nodeLoop) lifetime(grace time.Duration) time.Duration {
	if n.isIrreplaceable {
		return 0
	}
	return grace + lifetimeSlack
}

func (n *nodeLoop) step(ctx context.Context) {
	if len(n.slots) == 0 && len(addressNames(n.View())) == 0 {
		return
	}
	n.confirmView(ctx)
	v := n.View()
	for _, name := range addressNames(v) {
		if addr, err := netip.ParseAddr(name); err == nil && n.slots[addr] == nil {
			n.slots[addr] = &slot{nodeLoop: n, addr: addr}
		}
	}
	n.observeCluster(v)
	var group sync.WaitGroup
	for _, s := range n.slots {
		group.Go(func() { s.step(ctx, v) })
	}
	group.Wait()
	current := map[string]report{}
	for addr, s := range n.slots {
		if _, exists := leases.Get(v, addr.String()); exists {
			current[addr.String()] = s.report
		} else if !s.isClaimed() {
			delete(n.slots, addr)
		}
	}
	n.sendReports(ctx, current)
}

func (n *nodeLoop) confirmView(ctx context.Context) {
	// An agent that has hung reads old heartbeats when it resumes, so their age proves nothing.
	if !n.isCurrent || n.Fresh.Age() > maxAge || time.Since(n.checkedAt) > maxAge {
		n.isCurrent = n.catchUp(ctx)
	}
	n.checkedAt = time.Now()
}

// catchUp reports whether a leader has confirmed the view. A low age is not enough: a node that has just started, or
// that was cut off, hears heartbeats before it has the entries that it missed.
func (s *service) catchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return s.Fresh.Age() <= maxAge && s.Fresh.Consistent(ctx) == nil
}

func (n *nodeLoop) observeCluster(v *state.View) {
	if _, voters := n.Fresh.Voters(); len(voters) > 0 {
		n.isIrreplaceable = len(voters) <= 2 && slices.Contains(voters, n.ID)
	}
	reachable := 0
	for id := range v.Nodes.All() {
		if isReachable(v, id) {
			reachable++
		}
	}
	if reachable != n.reachable {
		for _, s := range n.slots {
			s.eagerUntil = time.Now().Add(eagerTime)
		}
	}
	n.reachable = reachable
}

func (n *nodeLoop) sendReports(ctx context.Context, current map[string]report) {
	records := reports.OnNode(n.ID)
	stored, _ := records.Get(n.View(), singleton)
	if !n.isCurrent || maps.Equal(stored.Value, current) {
		return
	}
	change := records.Set(singleton, current)
	if len(current) == 0 {
		change = records.Delete(singleton, stored.Version)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := commit(ctx, n.State, change); err != nil {
		n.Logger.Debug("failed to report floating addresses", "err", err)
	}
}

func (s *slot) isClaimed() bool { return s.claim != floating.Claim{} }

func (s *slot) step(ctx context.Context, v *state.View) {
	e, exists := leases.Get(v, s.addr.String())
	l := e.Value
	isOutdated := !s.isCurrent && v.Index < s.claim.Index // a restarted agent is still replaying its log
	name := l.Interface
	if isOutdated {
		name = s.claim.Interface
	} else if l.Routed {
		name = floating.Loopback
	}
	var linkErr, err error
	s.link, linkErr = floating.Locate(s.addr, name)
	if l.Epoch != s.epoch && !isOutdated {
		s.epoch, s.misses, s.report = l.Epoch, 0, report{}
	}
	switch isPrevious := l.Previous == s.ID && s.isClaimed(); {
	case isOutdated, isPrevious && l.Taken.IsZero() && s.mutedAt.IsZero():
		err = s.keep()
	case isPrevious:
		err = s.finishConnections(l)
	case exists && l.Holder == s.ID:
		err = s.hold(v, l)
	default:
		err = s.release("another node has the lease, or the address was removed")
		if l.Successor == s.ID {
			s.watchHolder(ctx, l)
		}
	}
	if err != nil {
		if messageOf(err) != messageOf(s.failure) {
			s.Logger.Warn("failed to update a floating address", "address", s.addr, "err", err)
		}
		s.failure, s.failedAt = err, time.Now()
	} else if time.Since(s.failedAt) > failureRetry {
		s.failure = nil
	}
	s.report.Error, s.report.Own = messageOf(cmp.Or(linkErr, s.failure)), ""
	if s.link.Own.IsValid() {
		s.report.Own = s.link.Own.String()
	}
}

// isOnEthernet reports whether the address can be probed and announced now.
func (s *slot) isOnEthernet() bool { return s.link.Own.IsValid() }

// probe asks who has the address, at most once per interval. It returns the hardware address of another machine.
func (s *slot) probe(interval time.Duration) (other string, isProbed bool) {
	if !s.isOnEthernet() || time.Since(s.probedAt) < interval-tick/4 {
		return "", false
	}
	s.probedAt = time.Now()
	mac, err := floating.Probe(s.addr, s.link, probeTimeout)
	if err != nil {
		s.Logger.Debug("failed to probe a floating address", "address", s.addr, "err", err)
		return "", false
	}
	s.misses++
	if mac != nil {
		s.misses = 0
	}
	return mac.String(), true
}

// keep renews an address that the machine has. Without a leader, it yields to any other machine that answers: that
// one got the address from a majority.
func (s *slot) keep() error {
	if !s.isCurrent {
		if other, _ := s.probe(tick); other != "" {
			return s.release("there is no leader, and " + other + " answers for it")
		}
	}
	if time.Since(s.renewedAt) < renewInterval {
		return nil
	}
	return s.renew(s.claim)
}

// renew sets the lifetime after which the kernel drops the address if the agent hangs. It does not cover CrashGrace,
// which a hung agent does not get. If the address expires after a crash, the next node in line notices the silence.
func (s *slot) renew(claim floating.Claim) error {
	if err := s.Machine.Hold(s.addr, claim, s.lifetime(max(s.FailureTimeout, minHangGrace))); err != nil {
		return err
	}
	s.claim, s.renewedAt = claim, time.Now()
	s.held.Store(s.addr.String(), true)
	return nil
}

func (s *slot) hold(v *state.View, l lease) error {
	isNew := s.report.Held != l.Epoch
	switch {
	case s.link.Name != "" && isNew && s.canTake(l):
		if err := s.take(v, l); err != nil {
			return err
		}
	case s.isClaimed() && s.mutedAt.IsZero():
		if err := s.keep(); err != nil {
			return err
		}
	default:
		return nil
	}
	if s.isRelaying && l.Previous == "" {
		if err := s.Machine.EndHandover(s.addr); err != nil {
			return err
		}
		s.isRelaying = false
	}
	if !s.isCurrent || s.report.Held != l.Epoch || !s.isOnEthernet() {
		return nil
	}
	return s.announce(l)
}

// canTake reports whether the address may be added now. An address that is new to the cluster must be unused. So must
// one that an unconfirmed view assigns, as after a reboot without quorum.
func (s *slot) canTake(l lease) bool {
	isOwn := s.isClaimed() && s.mutedAt.IsZero()
	switch {
	case isOwn:
		return s.isCurrent
	case l.Routed || s.isCurrent && l.WasHeld:
		return true
	}
	if other, isProbed := s.probe(tick); isProbed {
		s.report.Conflict = other
	}
	if s.isCurrent {
		return s.misses >= freeProbes
	}
	// Chance separates two nodes that yielded to each other.
	return l.WasHeld && s.misses >= unconfirmedProbes && rand.IntN(2) == 0
}

func (s *slot) take(v *state.View, l lease) error {
	if !s.mutedAt.IsZero() {
		if err := s.Machine.EndHandover(s.addr); err != nil {
			return err
		}
		s.mutedAt = time.Time{}
	}
	previous, _ := reportOf(v, l.Previous, l.Address)
	if to, err := netip.ParseAddr(previous.Own); err == nil && s.isOnEthernet() {
		s.isRelaying = true
		if err := s.Machine.Relay(s.addr, s.link, to); err != nil {
			s.Logger.Warn("the handover of a floating address will reset open connections", "address", s.addr, "err", err)
		}
	}
	if err := s.renew(floating.Claim{Interface: s.link.Name, Index: v.Index}); err != nil {
		return errors.Join(err, s.Machine.Release(s.addr))
	}
	s.Logger.Info("holding a floating address", "address", s.addr, "interface", s.link.Name)
	s.report.Held, s.report.Conflict = l.Epoch, ""
	s.announcedAt, s.probedAt, s.eagerUntil = time.Time{}, time.Now(), time.Now().Add(eagerTime)
	return nil
}

// announce repeats the announcement when it is due, and checks that no other machine answers.
func (s *slot) announce(l lease) error {
	if l.Previous == "" {
		if other, isProbed := s.probe(refreshInterval); isProbed {
			s.report.Conflict = other
		}
	}
	interval := refreshInterval
	if l.Previous != "" {
		interval = 0 // the previous holder answers requests until it learns that this node has taken over
	} else if s.report.Conflict != "" || time.Now().Before(s.eagerUntil) {
		interval = time.Second
	}
	if time.Since(s.announcedAt) < interval {
		return nil
	}
	s.announcedAt = time.Now()
	return floating.Announce(s.addr, s.link)
}

// finishConnections keeps accepting packets for the address after a handover, without claiming it on the link.
func (s *slot) finishConnections(l lease) error {
	limit := 2 * l.handoverTime() // in case the leader fails meanwhile
	if !s.mutedAt.IsZero() {
		if time.Since(s.mutedAt) > limit {
			return s.release("the handover has timed out")
		}
		return nil
	}
	if s.isOnEthernet() {
		if err := s.Machine.Mute(s.addr, s.link); err != nil {
			s.Logger.Warn("the handover of a floating address will reset open connections", "address", s.addr, "err", err)
			return s.release("it was handed over")
		}
	}
	s.mutedAt, s.claim.Interface = time.Now(), floating.Loopback
	s.held.Delete(s.addr.String())
	return s.Machine.Hold(s.addr, s.claim, limit)
}

func (s *slot) release(why string) error {
	s.report.Held, s.report.Conflict = 0, ""
	if !s.isClaimed() {
		return nil
	}
	if err := s.Machine.Release(s.addr); err != nil {
		return err
	}
	s.Logger.Info("released a floating address", "address", s.addr, "why", why)
	s.held.Delete(s.addr.String())
	s.claim, s.isRelaying, s.mutedAt, s.misses = floating.Claim{}, false, time.Time{}, 0
	return nil
}

// watchHolder reports when the holder's machine is down. Gossip cannot tell that from a restart if the agent stopped
// first, as in a reboot, and would wait a minute.
func (s *slot) watchHolder(ctx context.Context, l lease) {
	if l.Taken.IsZero() {
		return
	}
	if _, isProbed := s.probe(tick); !isProbed {
		return
	}
	s.report.Silent = 0
	if s.misses < silentProbes {
		return
	}
	// Some switches do not pass ARP between machines, so the agent must be silent too.
	ctx, cancel := context.WithTimeout(ctx, tick)
	defer cancel()
	client, err := s.Peers.Client(l.Holder)
	if err == nil {
		_, err = client.Ping(ctx)
	}
	if err != nil {
		s.report.Silent = l.Epoch
	}
}
