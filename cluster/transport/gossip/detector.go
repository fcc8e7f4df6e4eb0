package gossip

import (
	"slices"
	"time"
)

// State is what this node sees of a member.
type State uint8

// The states of a member.
const (
	Here      State = iota // its heartbeats arrive
	Suspected              // its heartbeats are missing; peers are being queried, or still receive them
	Gone                   // its heartbeats are missing for Timing.Gone, and no queried peer has a newer one
	Left                   // it announced a graceful shutdown
)

func (s State) String() string {
	return [...]string{"here", "suspected", "gone", "left"}[min(s, Left)]
}

// Timing is how fast a server notices that a node is gone.
type Timing struct {
	Beat    time.Duration // between two heartbeats
	Suspect time.Duration // after this long without a heartbeat, a node is suspected and peers are queried
	Gone    time.Duration // after this long without a direct or relayed one, it is gone; at least Suspect plus 4 beats
}

// LAN detects a failed node after 3.0 to 3.4 s. At 20% packet loss, one heartbeat in 400,000 is followed by a
// suspicion.
var LAN = Timing{Beat: 200 * time.Millisecond, Suspect: 1600 * time.Millisecond, Gone: 3 * time.Second}

// TimingFor returns the timing that declares a node gone after timeout, which must be at least 2 s.
// The heartbeat interval is that of LAN, so nodes with different timeouts can share a cluster.
func TimingFor(timeout time.Duration) Timing {
	return Timing{Beat: LAN.Beat, Suspect: min(LAN.Suspect, timeout-4*LAN.Beat), Gone: timeout}
}

const (
	// indirectChecks is the number of peers queried per round, as for memberlist's indirect probes. Rounds rotate
	// through the peers.
	indirectChecks = 3
	// minRounds is the minimum number of query rounds before a node is gone. One packet may be lost, but three rounds
	// of three are unlikely to be.
	minRounds = 3
	// maxWaiting bounds the queries that wait for the response to a probe.
	maxWaiting = 64
)

// change records that a member has a new state or a new incarnation.
type change struct {
	id          string
	incarnation uint64
	state       State
}

// detector is the heartbeat failure detector. It is deterministic: it has no clock, and it returns the messages to
// send. The now arguments are durations since an arbitrary start.
//
// Silence is measured in running time. While this process is paused, as when it is stopped or the machine sleeps, it
// reads no messages, so a pause counts as one beat.
type detector struct {
	self        string
	incarnation uint64
	timing      Timing
	watch       bool // this node is a server and receives heartbeats

	seq   uint64
	peers map[string]*peer
	//inplace:ok it never leaves the detector
	order   []string // the ids of peers, sorted
	last    time.Duration
	lost    time.Duration
	waiting []query  //inplace:ok it never leaves the detector
	changes []change // since the last drain
}

type peer struct {
	incarnation uint64
	server      bool
	state       State
	since       time.Duration // in elapsed time, not running time

	direct, relayed     uint64        // the highest sequence numbers received directly and through peers
	directAt, relayedAt time.Duration // when those were received, in running time
	vouched             uint64        // the highest sequence number of a voucher

	rounds int // query rounds since the node became suspected
	nextAt time.Duration
}

// query is another node's request for the last heartbeat of about. It waits for the response to a probe.
type query struct {
	asker, about string
	until        time.Duration
}

func newDetector(self string, incarnation uint64, timing Timing, watch bool) *detector {
	return &detector{self: self, incarnation: incarnation, timing: timing, watch: watch, peers: map[string]*peer{}}
}

// runningTime converts now to running time.
func (d *detector) runningTime(now time.Duration) time.Duration {
	if gap := now - d.last; gap > 3*d.timing.Beat {
		d.lost += gap - d.timing.Beat
		d.last = now
	}
	return now - d.lost
}

// known records that id is a member with this incarnation. A new incarnation starts as Here, because memberlist has
// just reported it.
func (d *detector) known(now time.Duration, id string, incarnation uint64, server bool) {
	if id == d.self {
		return
	}
	p := d.peers[id]
	if p == nil {
		p = d.add(id)
	} else if incarnation < p.incarnation {
		return
	}
	p.server = server
	switch {
	case incarnation > p.incarnation:
		d.restart(now, id, p, incarnation, Here)
	case !d.watch && p.state != Left:
		d.enter(now, id, p, Here)
	}
}

func (d *detector) add(id string) *peer {
	p := &peer{}
	d.peers[id] = p
	at, _ := slices.BinarySearch(d.order, id)
	d.order = slices.Insert(d.order, at, id)
	return p
}

// expected records that id should be a member, although nothing was received from this incarnation yet.
func (d *detector) expected(now time.Duration, id string, incarnation uint64, server bool) {
	p := d.peers[id]
	if id == d.self || p != nil && incarnation <= p.incarnation {
		return
	}
	if p == nil {
		p = d.add(id)
	}
	p.server = server
	d.restart(now, id, p, incarnation, Suspected)
}

// vanished records that memberlist has declared id dead. Only nodes that receive no heartbeats act on it.
func (d *detector) vanished(now time.Duration, id string) {
	if p := d.peers[id]; p != nil && !d.watch && p.state != Left {
		d.enter(now, id, p, Gone)
	}
}

// forget drops a member that was removed.
func (d *detector) forget(id string) {
	delete(d.peers, id)
	d.order = slices.DeleteFunc(d.order, func(other string) bool { return other == id })
}

func (d *detector) restart(now time.Duration, id string, p *peer, incarnation uint64, s State) {
	at := d.runningTime(now)
	*p = peer{incarnation: incarnation, server: p.server, state: s, since: now, directAt: at, relayedAt: at}
	d.changes = append(d.changes, change{id, incarnation, s})
}

func (d *detector) enter(now time.Duration, id string, p *peer, s State) {
	if p.state == s {
		return
	}
	p.state, p.since = s, now
	d.changes = append(d.changes, change{id, p.incarnation, s})
}

// drain returns what has changed since the last drain.
func (d *detector) drain() []change {
	list := d.changes
	d.changes = nil
	return list
}

// isNewer reports whether a message comes from a member and is newer than its last one. Other messages are network
// duplicates or replays.
func (d *detector) isNewer(m message) bool {
	p := d.peers[m.from]
	return p != nil && (m.incarnation > p.incarnation || m.incarnation == p.incarnation && m.seq > p.direct && p.state != Left)
}

// receive processes a message and returns the messages to send in response. It ignores a message that is not newer.
func (d *detector) receive(now time.Duration, m message) []message {
	if !d.isNewer(m) {
		return nil
	}
	p := d.peers[m.from]
	at := d.runningTime(now)
	if m.incarnation > p.incarnation {
		s := Here
		if !d.watch && p.state != Here {
			s = Suspected // until memberlist reports it alive; otherwise its next failure would go unnoticed
		}
		d.restart(now, m.from, p, m.incarnation, s)
	}
	p.direct, p.directAt = m.seq, at
	switch {
	case m.kind == bye:
		d.enter(now, m.from, p, Left)
		return nil
	case d.watch:
		d.enter(now, m.from, p, Here)
	}
	var out []message
	switch m.kind {
	case probe:
		out = append(out, d.message(beat, m.from))
	case ask:
		out = d.answerQuery(at, m.from, m.about)
	case relay:
		d.receiveRelay(now, at, m)
	}
	d.waiting = slices.DeleteFunc(d.waiting, func(q query) bool {
		if q.about == m.from && q.until > at {
			out = append(out, d.relay(q.asker, q.about, p, 0))
		}
		return q.about == m.from || q.until <= at
	})
	return out
}

// answerQuery relays a recent heartbeat of about. If there is none, it probes that node and relays the response later.
func (d *detector) answerQuery(at time.Duration, asker, about string) []message {
	p := d.peers[about]
	if p == nil || p.state == Left {
		return nil
	}
	if age := at - p.directAt; p.direct > 0 && age < 3*d.timing.Beat {
		return []message{d.relay(asker, about, p, age)}
	}
	asked := func(q query) bool { return q.asker == asker && q.about == about }
	d.waiting = slices.DeleteFunc(d.waiting, asked)
	if len(d.waiting) < maxWaiting {
		d.waiting = append(d.waiting, query{asker, about, at + d.timing.Suspect})
	}
	return []message{d.message(probe, about)}
}

// receiveRelay processes a heartbeat that a peer has relayed. The heartbeat counts from when the peer received it.
func (d *detector) receiveRelay(now, at time.Duration, m message) {
	p := d.peers[m.about]
	if !d.watch || p == nil || m.aboutIncarnation < p.incarnation || m.age > d.timing.Gone {
		return
	}
	if m.aboutIncarnation > p.incarnation {
		d.restart(now, m.about, p, m.aboutIncarnation, Here)
	}
	if p.state == Left || m.aboutSeq <= max(p.direct, p.relayed) {
		return
	}
	p.relayed, p.relayedAt = m.aboutSeq, max(p.relayedAt, at-m.age)
	if p.state == Gone {
		p.rounds, p.nextAt = 0, at
		d.enter(now, m.about, p, Suspected)
	}
}

// recordVoucher records that the machine of a crashed agent is still up. The node stays suspected
// instead of becoming gone. A voucher never brings back a node that is gone or has left.
func (d *detector) recordVoucher(now time.Duration, m message) {
	if p := d.peers[m.from]; p != nil && m.incarnation == p.incarnation && m.seq > p.vouched {
		p.vouched, p.relayedAt = m.seq, d.runningTime(now)
	}
}

// tick is called once per beat. It updates the states of the members, and returns the heartbeats and queries to send.
func (d *detector) tick(now time.Duration) []message {
	at := d.runningTime(now)
	d.last = now
	var out []message
	for _, id := range d.order {
		if p := d.peers[id]; p.server && p.state != Left {
			out = append(out, d.message(beat, id))
		}
	}
	if !d.watch {
		return out
	}
	for _, id := range d.order {
		p := d.peers[id]
		if p.state == Left || at-p.directAt < d.timing.Suspect {
			continue
		}
		if p.state == Here {
			p.rounds, p.nextAt = 0, at
			d.enter(now, id, p, Suspected)
		}
		if p.state == Suspected && p.rounds >= minRounds && at-max(p.directAt, p.relayedAt) >= d.timing.Gone {
			d.enter(now, id, p, Gone)
		}
		if at < p.nextAt {
			continue
		}
		p.nextAt = at + 2*d.timing.Beat
		if p.state == Gone {
			p.nextAt = at + d.timing.Gone
		}
		out = append(out, d.message(probe, id))
		for _, other := range d.pickPeers(id, p.rounds) {
			m := d.message(ask, other)
			m.about = id
			out = append(out, m)
		}
		p.rounds++
	}
	return out
}

// pickPeers selects the peers to query about id. It prefers live servers, which receive heartbeats, then live workers,
// then suspected nodes. Each round starts at different peers.
func (d *detector) pickPeers(id string, round int) []string {
	var groups [3][]string
	for _, other := range d.order {
		p := d.peers[other]
		switch {
		case other == id || p.state == Gone || p.state == Left:
		case p.state == Suspected:
			groups[2] = append(groups[2], other)
		case p.server:
			groups[0] = append(groups[0], other)
		default:
			groups[1] = append(groups[1], other)
		}
	}
	var picked []string
	for _, g := range groups {
		for i := range g {
			if len(picked) < indirectChecks {
				picked = append(picked, g[(round*indirectChecks+i)%len(g)])
			}
		}
	}
	return picked
}

// goodbye returns a leave message for every peer.
func (d *detector) goodbye() []message {
	var out []message
	for _, id := range d.order {
		out = append(out, d.message(bye, id))
	}
	return out
}

func (d *detector) message(k kind, to string) message {
	d.seq++
	return message{to: to, kind: k, from: d.self, incarnation: d.incarnation, seq: d.seq}
}

func (d *detector) relay(to, about string, p *peer, age time.Duration) message {
	m := d.message(relay, to)
	m.about, m.aboutIncarnation, m.aboutSeq, m.age = about, p.incarnation, p.direct, max(age, 0)
	return m
}
