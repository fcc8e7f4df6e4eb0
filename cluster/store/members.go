package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Server is a member of the cluster as the log has it.
type Server struct {
	ID      string
	Address string
	Voter   bool // it counts for a majority
}

// Servers lists the members, in the order in which they were added.
func (s *Store) Servers() ([]Server, error) {
	r := s.raft.Load()
	if r == nil {
		return nil, fmt.Errorf("list the servers: %w", ErrNoQuorum)
	}
	f := r.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, fmt.Errorf("list the servers: %w", err)
	}
	return servers(f.Configuration()), nil
}

func servers(c raft.Configuration) []Server {
	var list []Server
	for _, m := range c.Servers {
		list = append(list, Server{ID: string(m.ID), Address: string(m.Address), Voter: m.Suffrage == raft.Voter})
	}
	return list
}

// PutServer adds a member, or changes the address or the vote of one. Only the leader can. A member gets a vote only when it takes the log: raft counts the vote from then on, and
// one that does not, as with a full disk, could keep all others from deciding anything, for good.
func (s *Store) PutServer(ctx context.Context, m Server) error {
	if list, err := s.Servers(); m.Voter && err == nil && slices.ContainsFunc(list, func(old Server) bool { return old.ID == m.ID && !old.Voter }) {
		if err := s.Takes(ctx, m.ID); err != nil {
			return fmt.Errorf("promote server %s to voter: %w", m.ID, err)
		}
	}
	err := s.change(ctx, func(r *raft.Raft, timeout time.Duration) raft.IndexFuture {
		if m.Voter {
			return r.AddVoter(raft.ServerID(m.ID), raft.ServerAddress(m.Address), 0, timeout)
		}
		// AddNonvoter leaves the vote of a member that has one.
		list, err := s.Servers()
		for _, old := range list {
			if err == nil && old.ID == m.ID && old.Voter {
				return r.DemoteVoter(raft.ServerID(m.ID), 0, timeout)
			}
		}
		return r.AddNonvoter(raft.ServerID(m.ID), raft.ServerAddress(m.Address), 0, timeout)
	})
	if err != nil {
		return fmt.Errorf("add server %s: %w", m.ID, err)
	}
	return nil
}

// RemoveServer takes a member out of the cluster. Only the leader can.
func (s *Store) RemoveServer(ctx context.Context, id string) error {
	err := s.change(ctx, func(r *raft.Raft, timeout time.Duration) raft.IndexFuture {
		return r.RemoveServer(raft.ServerID(id), 0, timeout)
	})
	if err != nil {
		return fmt.Errorf("remove server %s: %w", id, err)
	}
	return nil
}

func (s *Store) change(ctx context.Context, do func(*raft.Raft, time.Duration) raft.IndexFuture) error {
	ctx, cancel := context.WithTimeout(ctx, s.opts.ProposeTimeout)
	defer cancel()
	if _, err := s.awaitLead(ctx); err != nil {
		return err
	}
	select {
	case err := <-s.call(func(r *raft.Raft) raft.Future { return do(r, s.opts.ProposeTimeout) }):
		switch {
		case errors.Is(err, raft.ErrNotLeader):
			return ErrNotLeader
		case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown):
			return fmt.Errorf("%w: %w", ErrUnknown, err)
		}
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnknown, s.explain(ctx))
	}
}

// transport is how raft reaches other servers, and what closes it. A server without a network is alone: its transport reaches nobody.
func (s *Store) transport(ctx context.Context) (raft.Transport, func() error) {
	if s.opts.Network == nil {
		_, solo := raft.NewInmemTransport(raft.ServerAddress(s.opts.Address))
		return solo, solo.Close
	}
	layer := &stream{Network: s.opts.Network, of: s, addr: address(s.opts.Address), open: map[*conn]bool{}}
	t := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Logger:                  s.conf.Logger,
		Stream:                  layer,
		MaxPool:                 3,
		Timeout:                 2 * s.opts.Timing.Heartbeat,
		MsgpackUseNewTimeFormat: true,
		ServerAddressProvider:   byID{},
	})
	c := &calm{
		NetworkTransport: t, of: s, ending: ctx.Done(),
		requests: make(chan raft.RPC), heard: map[raft.ServerID]chan struct{}{},
	}
	var relay sync.WaitGroup
	closed := make(chan struct{})
	relay.Go(func() { s.incoming.relay(t.Consumer(), c.requests, closed) })
	return c, func() error {
		close(closed)
		relay.Wait()
		return errors.Join(t.Close(), layer.closeAll())
	}
}

// calm keeps raft from telling servers again and again what they know. Whoever leads looks each commitTick for what is new to each other server, and would send what
// it finds even if it is nothing. And it says ten times in a heartbeat that it leads, to servers without a vote, too, who would not do anything if it did not.
//
// It also keeps raft from waiting for longer and longer with the log for a server that is away, up to 10 s: that one would wait as long when it is back.
type calm struct {
	*raft.NetworkTransport
	of       *Store
	ending   <-chan struct{}
	requests chan raft.RPC

	mu    sync.Mutex
	heard map[raft.ServerID]chan struct{} // closed when the server answers a heartbeat; there while somebody waits for that
}

// standings are how other servers take the log, by id.
type standings struct {
	mu sync.Mutex
	of map[raft.ServerID]standing
}

type standing struct {
	term    uint64    // of the leader that sent the log last
	has     uint64    // the newest entry that the server took in that term
	refuses time.Time // the first time after a success that it did not; zero = it took what it was sent last
}

// note keeps how it ended that a server was sent the log up to an entry.
func (f *standings) note(id raft.ServerID, term, last uint64, took bool, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.of[id]
	if s.term != term {
		s = standing{term: term}
	}
	switch {
	case took:
		s.has, s.refuses = max(s.has, last), time.Time{}
	case s.refuses.IsZero():
		s.refuses = now
	}
	f.of[id] = s
}

func (f *standings) get(id string) standing {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.of[raft.ServerID(id)]
}

// Unreached is for how long the log has not reached other servers, by id, while this one leads. Those that take it are not listed.
func (s *Store) Unreached() map[string]time.Duration {
	term, _ := s.Leading()
	s.standings.mu.Lock()
	defer s.standings.mu.Unlock()
	out := map[string]time.Duration{}
	for id, r := range s.standings.of {
		if r.term == term && !r.refuses.IsZero() {
			out[string(id)] = max(0, s.opts.Now().Sub(r.refuses))
		}
	}
	return out
}

// Takes returns when another server has taken an entry that is newer than the call. Nothing else shows that it can: one whose disk is full notices it by the next entry, which may
// come days later. Only the leader can ask. The error says that the server did not within Options.ProposeTimeout; [Store.Unreached] lists it then, until it takes one.
func (s *Store) Takes(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, s.opts.ProposeTimeout)
	defer cancel()
	lead, err := s.awaitLead(ctx)
	if err != nil {
		return err
	}
	last := s.raft.Load().LastIndex()
	s.call(func(r *raft.Raft) raft.Future { return r.Barrier(s.opts.ProposeTimeout) }) // is an entry that says nothing
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for {
		if at := s.standings.get(id); at.term == lead.term && at.has > last {
			return nil
		}
		select {
		case <-lead.over:
			return ErrNotLeader
		case <-ctx.Done():
			s.standings.note(raft.ServerID(id), lead.term, 0, false, s.opts.Now())
			return fmt.Errorf("server %s is not replicating the Raft log; check its disk, clock and firewall", id)
		case <-look.C:
		}
	}
}

const (
	// commitTick is how long another server may wait to hear that the newest entry is committed, where no other follows. A person waits for that who asks another node
	// than the one that leads.
	commitTick = 40 * time.Millisecond
	// tellAnyway is how long a connection is silent at most: so that one that a firewall forgot is not found to be dead by the next entry.
	tellAnyway = 2 * time.Second
)

// byID has raft's transport dial servers by their ids: see [stream.Dial].
type byID struct{}

func (byID) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raft.ServerAddress(id), nil
}

// Consumer returns the requests of other servers, which have passed [incomingAppends.relay].
func (c *calm) Consumer() <-chan raft.RPC { return c.requests }

// EncodePeer is of raft.Transport: how this server tells others its address.
func (c *calm) EncodePeer(_ raft.ServerID, own raft.ServerAddress) []byte { return []byte(own) }

// AppendEntries is of raft.Transport. Raft has a goroutine for the heartbeats of each server, and one for the log.
func (c *calm) AppendEntries(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	heartbeat := len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0
	if heartbeat && !c.of.hasVote(id) {
		select {
		case <-time.After(c.of.opts.Timing.Heartbeat):
		case <-c.ending:
		}
	}
	err := c.NetworkTransport.AppendEntries(id, target, req, resp)
	switch {
	case heartbeat && err == nil:
		c.mu.Lock()
		if heard := c.heard[id]; heard != nil {
			close(heard)
			delete(c.heard, id)
		}
		c.mu.Unlock()
	case !heartbeat:
		c.of.standings.note(id, req.Term, lastOf(req), err == nil && resp.Success, c.of.opts.Now())
		if err != nil {
			c.await(id, req.Term)
		}
	}
	return err
}

// lastOf is the entry up to which a server has the log when it took a request.
func lastOf(req *raft.AppendEntriesRequest) uint64 {
	return req.PrevLogEntry + uint64(len(req.Entries))
}

// await returns when a server answers heartbeats, or has not to be sent the log in this term any more.
func (c *calm) await(id raft.ServerID, term uint64) {
	c.mu.Lock()
	heard := c.heard[id]
	if heard == nil {
		heard = make(chan struct{})
		c.heard[id] = heard
	}
	c.mu.Unlock()
	look := time.NewTicker(time.Second)
	defer look.Stop()
	for c.of.feeds(id, term) {
		select {
		case <-heard:
			return
		case <-c.ending:
			return
		case <-look.C:
		}
	}
}

// feeds says whether this server leads in a term, and another one is of the cluster.
func (s *Store) feeds(id raft.ServerID, term uint64) bool {
	r := s.raft.Load()
	if r == nil || r.State() != raft.Leader || r.CurrentTerm() != term {
		return false
	}
	f := r.GetConfiguration()
	return f.Error() == nil && slices.ContainsFunc(f.Configuration().Servers, func(m raft.Server) bool { return m.ID == id })
}

// hasVote says whether a server counts for a majority, as the newest configuration here has it.
func (s *Store) hasVote(id raft.ServerID) bool {
	r := s.raft.Load()
	if r == nil {
		return true
	}
	f := r.GetConfiguration()
	return f.Error() != nil || slices.ContainsFunc(f.Configuration().Servers, func(m raft.Server) bool { return m.ID == id && m.Suffrage == raft.Voter })
}

// pace gives this server more time to miss the leader while it has no vote: it hears of it less often, see calm.
func (s *Store) pace(ctx context.Context, r *raft.Raft) {
	for {
		changed := s.fsm.changed(s.View().Index) // by an entry that changes the configuration, too
		timeouts := r.ReloadableConfig()
		want := timeouts
		want.HeartbeatTimeout, want.ElectionTimeout = s.conf.HeartbeatTimeout, s.conf.ElectionTimeout
		votes := s.hasVote(s.conf.LocalID)
		if !votes {
			want.HeartbeatTimeout, want.ElectionTimeout = 4*want.HeartbeatTimeout, 4*want.ElectionTimeout
		}
		if timeouts != want {
			if votes { // it has just got the vote: the last word of the leader may be as old as it is for servers without one
				select {
				case <-ctx.Done():
				case <-time.After(2 * s.conf.HeartbeatTimeout):
				}
			}
			if err := r.ReloadConfig(want); err != nil {
				s.opts.Logger.Error("failed to change the Raft heartbeat timeout", "error", err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// AppendEntriesPipeline is of raft.Transport.
func (c *calm) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := c.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	return newPipeline(p, func(req *raft.AppendEntriesRequest, took bool) {
		c.of.standings.note(id, req.Term, lastOf(req), took, c.of.opts.Now())
	}), nil
}

type pipeline struct {
	raft.AppendPipeline
	last, commit uint64 // what was said last: the newest entry, and the newest committed one
	at           time.Time
	answers      chan raft.AppendFuture
	closed       <-chan struct{}
	close        func()
	note         func(req *raft.AppendEntriesRequest, took bool) // called with each answer
}

func newPipeline(p raft.AppendPipeline, note func(*raft.AppendEntriesRequest, bool)) *pipeline {
	ctx, cancel := context.WithCancel(context.Background())
	out := &pipeline{AppendPipeline: p, answers: make(chan raft.AppendFuture), closed: ctx.Done(), close: cancel, note: note}
	go out.relay()
	return out
}

// relay hands the answers on. Raft reads none after the first refusal, as of a server with a full disk, while it may still be sending: that would then wait for ever for
// a place among the calls under way (1.7.3), and the server would get no entry any more until another one leads.
func (p *pipeline) relay() {
	for refused := false; ; {
		select {
		case answer := <-p.AppendPipeline.Consumer():
			if refused {
				continue
			}
			refused = !answer.Response().Success
			p.note(answer.Request(), !refused)
			select {
			case p.answers <- answer:
			case <-p.closed:
				return
			}
		case <-p.closed:
			return
		}
	}
}

// Consumer is of raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// Close is of raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.close()
	return p.AppendPipeline.Close()
}

// AppendEntries is of raft.AppendPipeline, for one caller at a time. What is not sent has no answer, so that nobody takes the server for heard.
func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if len(req.Entries) == 0 && req.PrevLogEntry == p.last && req.LeaderCommitIndex == p.commit && time.Since(p.at) < tellAnyway {
		return nil, nil //nolint:nilnil // raft takes answers from the consumer alone
	}
	p.last, p.commit, p.at = lastOf(req), req.LeaderCommitIndex, time.Now()
	return p.AppendPipeline.AppendEntries(req, resp)
}

// stream makes a Network raft's, with the address under which the cluster knows this server. It closes the connections at the end: raft leaves those that
// others opened to it, and their goroutines, as they are.
type stream struct {
	Network
	of   *Store
	addr address

	mu     sync.Mutex
	open   map[*conn]bool
	closed bool
}

func (s *stream) Addr() net.Addr { return s.addr }

func (s *stream) Accept() (net.Conn, error) {
	c, err := s.Network.Accept()
	if err != nil {
		return nil, err
	}
	return s.keep(c)
}

// Dial is given an id, see byID.
func (s *stream) Dial(id raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	members, err := s.of.Servers()
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(members, func(m Server) bool { return m.ID == string(id) })
	if at < 0 {
		return nil, fmt.Errorf("dial %s: not a member of the cluster", id)
	}
	c, err := s.Network.Dial(string(id), members[at].Address, timeout)
	if err != nil {
		return nil, err
	}
	return s.keep(c)
}

func (s *stream) keep(c net.Conn) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.Join(net.ErrClosed, c.Close())
	}
	k := &conn{Conn: c, of: s}
	s.open[k] = true
	return k, nil
}

func (s *stream) closeAll() error {
	s.mu.Lock()
	s.closed = true
	open := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	var err error
	for _, c := range open {
		err = errors.Join(err, c.Close())
	}
	return err
}

type conn struct {
	net.Conn
	of *stream
	by time.Time // when the call that is written now has to have its answer; zero = other limits hold
}

// slowest is how many bytes a second a way has to bring at least. Raft gives a call as long as a heartbeat, whatever it carries: over a thin line a server that was away
// for long would get the same first entries again and again.
const slowest = 32 << 10

func (c *conn) SetDeadline(t time.Time) error {
	c.by = t
	return c.Conn.SetDeadline(t)
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.by = time.Time{}
	return c.Conn.SetWriteDeadline(t)
}

func (c *conn) Write(b []byte) (int, error) {
	if !c.by.IsZero() {
		if err := c.SetDeadline(c.by.Add(time.Duration(len(b)) * time.Second / slowest)); err != nil {
			return 0, err
		}
	}
	return c.Conn.Write(b)
}

func (c *conn) Close() error {
	c.of.mu.Lock()
	delete(c.of.open, c)
	c.of.mu.Unlock()
	if err := c.Conn.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

type address string

func (address) Network() string  { return "raft" }
func (a address) String() string { return string(a) }
