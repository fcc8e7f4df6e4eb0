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
	Suspected              // they are missing; others are being asked, or say that they hear it
	Gone                   // they are missing for Timing.Gone, and nobody who was asked heard a newer one
	Left                   // it said goodbye
)

func (s State) String() string {
	return [...]string{"here", "suspected", "gone", "left"}[min(s, Left)]
}

// Timing is how fast a server notices that a node is gone.
type Timing struct {
	Beat    time.Duration // between two heartbeats
	Suspect time.Duration // without a heartbeat for this long a node is suspected and others are asked
	Gone    time.Duration // and after this long without one, here or there, it is gone; above Suspect by 4 beats at least
}

// LAN tells of a node that died 3.0 to 3.4 s later. With a fifth of all packets lost, of 400,000 heartbeats one is followed by a suspicion.
var LAN = Timing{Beat: 200 * time.Millisecond, Suspect: 1600 * time.Millisecond, Gone: 3 * time.Second}

// TimingFor returns the timing that declares a node gone after timeout, which must be at least 2 s.
// The heartbeat interval is that of LAN, so nodes with different timeouts can share a cluster.
func TimingFor(timeout time.Duration) Timing {
	return Timing{Beat: LAN.Beat, Suspect: min(LAN.Suspect, timeout-4*LAN.Beat), Gone: timeout}
}

const (
	// askedPeers is how many others are asked at a time, each time others where there are more. As many as memberlist asks to probe.
	askedPeers = 3
	// minRounds is how often others were asked at least before a node is gone: a packet may be lost, three times three are not.
	minRounds = 3
	// maxWaiting bounds the questions that wait for a probe's answer.
	maxWaiting = 64
)

// change says that a member came into a state, or is in it with another incarnation.
type change struct {
	id          string
	incarnation uint64
	state       State
}

// detector judges the other nodes by the messages that arrive from them. It is a function of what it is told and when: it has no clock, and what it
// wants sent it returns. now is the time since some start.
//
// All silence is measured in attended time: where this process did not run for a while, as when it was stopped or the machine slept, messages were not
// read either, so that while counts as one beat.
type detector struct {
	self        string
	incarnation uint64
	timing      Timing
	watch       bool // heartbeats come to this node: it is a server

	seq     uint64
	peers   map[string]*peer
	order   []string // the ids of peers, sorted
	last    time.Duration
	lost    time.Duration
	waiting []question
	changes []change // since the last drain
}

type peer struct {
	incarnation uint64
	server      bool
	state       State
	since       time.Duration // not of attended time

	direct, relayed uint64        // the highest sequence number that arrived, from itself and as told by others
	heard, told     time.Duration // when these were heard, in attended time
	vouched         uint64        // the highest sequence number of a voucher

	rounds int // of asking, since it was suspected
	nextAt time.Duration
}

// question is another node's: was about heard? It waits for the answer to a probe.
type question struct {
	asker, about string
	until        time.Duration
}

func newDetector(self string, incarnation uint64, timing Timing, watch bool) *detector {
	return &detector{self: self, incarnation: incarnation, timing: timing, watch: watch, peers: map[string]*peer{}}
}

// attend turns now into attended time.
func (d *detector) attend(now time.Duration) time.Duration {
	if gap := now - d.last; gap > 3*d.timing.Beat {
		d.lost += gap - d.timing.Beat
		d.last = now
	}
	return now - d.lost
}

// known says that id is a member with this incarnation. It begins as here: it has just been heard of.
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

// expected says that id should be a member, of whose incarnation nothing was heard yet.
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

// vanished says that memberlist holds id for dead. A node to which no heartbeats come goes by that.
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
	at := d.attend(now)
	*p = peer{incarnation: incarnation, server: p.server, state: s, since: now, heard: at, told: at}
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

// newer says whether a message is newer than the last of its sender, who is a member. Another was sent twice by the network, or recorded and sent again by
// somebody.
func (d *detector) newer(m message) bool {
	p := d.peers[m.from]
	return p != nil && (m.incarnation > p.incarnation || m.incarnation == p.incarnation && m.seq > p.direct && p.state != Left)
}

// receive takes a message and returns what is to be sent for it. One that is not newer counts for nothing.
func (d *detector) receive(now time.Duration, m message) []message {
	if !d.newer(m) {
		return nil
	}
	p := d.peers[m.from]
	at := d.attend(now)
	if m.incarnation > p.incarnation {
		s := Here
		if !d.watch && p.state != Here {
			s = Suspected // until memberlist has it: otherwise nobody would tell when it dies again
		}
		d.restart(now, m.from, p, m.incarnation, s)
	}
	p.direct, p.heard = m.seq, at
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
		out = d.answer(at, m.from, m.about)
	case relay:
		d.takeRelay(now, at, m)
	}
	d.waiting = slices.DeleteFunc(d.waiting, func(q question) bool {
		if q.about == m.from && q.until > at {
			out = append(out, d.relay(q.asker, q.about, p, 0))
		}
		return q.about == m.from || q.until <= at
	})
	return out
}

// answer answers a question: with what was heard lately, or with what a probe brings.
func (d *detector) answer(at time.Duration, asker, about string) []message {
	p := d.peers[about]
	if p == nil || p.state == Left {
		return nil
	}
	if age := at - p.heard; p.direct > 0 && age < 3*d.timing.Beat {
		return []message{d.relay(asker, about, p, age)}
	}
	asked := func(q question) bool { return q.asker == asker && q.about == about }
	d.waiting = slices.DeleteFunc(d.waiting, asked)
	if len(d.waiting) < maxWaiting {
		d.waiting = append(d.waiting, question{asker, about, at + d.timing.Suspect})
	}
	return []message{d.message(probe, about)}
}

// takeRelay takes what another node heard of about. It counts from when it was heard there.
func (d *detector) takeRelay(now, at time.Duration, m message) {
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
	p.relayed, p.told = m.aboutSeq, max(p.told, at-m.age)
	if p.state == Gone {
		p.rounds, p.nextAt = 0, at
		d.enter(now, m.about, p, Suspected)
	}
}

// takeVoucher records that the machine of a crashed agent is still up. The node stays suspected
// instead of becoming gone. A voucher never brings back a node that is gone or has left.
func (d *detector) takeVoucher(now time.Duration, m message) {
	if p := d.peers[m.from]; p != nil && m.incarnation == p.incarnation && m.seq > p.vouched {
		p.vouched, p.told = m.seq, d.attend(now)
	}
}

// tick is called each beat. It judges, and returns the heartbeats and questions to send.
func (d *detector) tick(now time.Duration) []message {
	at := d.attend(now)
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
		if p.state == Left || at-p.heard < d.timing.Suspect {
			continue
		}
		if p.state == Here {
			p.rounds, p.nextAt = 0, at
			d.enter(now, id, p, Suspected)
		}
		if p.state == Suspected && p.rounds >= minRounds && at-max(p.heard, p.told) >= d.timing.Gone {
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
		for _, other := range d.others(id, p.rounds) {
			m := d.message(ask, other)
			m.about = id
			out = append(out, m)
		}
		p.rounds++
	}
	return out
}

// others picks whom to ask about id: servers that are here first, as they get heartbeats, then workers that are here, then who is suspected. Each round
// begins with others.
func (d *detector) others(id string, round int) []string {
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
			if len(picked) < askedPeers {
				picked = append(picked, g[(round*askedPeers+i)%len(g)])
			}
		}
	}
	return picked
}

// goodbye tells all others that this node leaves.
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
