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

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// Server is a member of the Raft configuration.
type Server struct {
	ID      string
	Address string
	Voter   bool // it counts toward the quorum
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

// PutServer adds a member, or changes its address or suffrage. Only the leader can call it. A nonvoter is promoted only
// if it replicates the log. Raft counts a voter toward the quorum at once, so one that cannot replicate, as with a full
// disk, could block all commits permanently.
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
		// AddNonvoter does not demote an existing voter.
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

// RemoveServer removes a member from the Raft configuration. Only the leader can call it.
func (s *Store) RemoveServer(ctx context.Context, id string) error {
	err := s.change(ctx, func(r *raft.Raft, timeout time.Duration) raft.IndexFuture {
		return r.RemoveServer(raft.ServerID(id), 0, timeout)
	})
	if err != nil {
		return fmt.Errorf("remove server %s: %w", id, err)
	}
	return nil
}

// TransferLeadership makes a voter the leader, once it is shown to replicate the log. Only the leader can call it.
func (s *Store) TransferLeadership(ctx context.Context, to Server) error {
	if err := s.Takes(ctx, to.ID); err != nil {
		return err
	}
	select {
	case err := <-s.call(func(r *raft.Raft) raft.Future {
		return r.LeadershipTransferToServer(raft.ServerID(to.ID), raft.ServerAddress(to.Address))
	}):
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Store) change(ctx context.Context, do func(*raft.Raft, time.Duration) raft.IndexFuture) error {
	ctx, cancel := context.WithTimeout(ctx, s.opts.ProposeTimeout)
	defer cancel()
	if _, err := s.awaitLeadership(ctx); err != nil {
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
		return fmt.Errorf("%w: %w", ErrUnknown, s.timeoutError(ctx))
	}
}

// transport returns the Raft transport and a function that closes it. Without a Network, the transport reaches no other
// server.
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
	c := &pacedTransport{
		NetworkTransport: t, of: s, ending: ctx.Done(),
		requests: make(chan raft.RPC), acked: map[raft.ServerID]chan struct{}{},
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

// pacedTransport reduces Raft's idle traffic. The leader sends AppendEntries to each follower every commitTick, even if
// nothing is new. It also sends ten heartbeats per heartbeat timeout, even to nonvoters, which never start an election.
//
// It also avoids Raft's replication backoff for an unreachable server. The backoff grows to 10 s, and the server would
// wait that long for the log after it returns.
type pacedTransport struct {
	*raft.NetworkTransport
	of       *Store
	ending   <-chan struct{}
	requests chan raft.RPC

	mu    sync.Mutex
	acked map[raft.ServerID]chan struct{} // closed when the server acknowledges a heartbeat; set only for waiters
}

// replicationTracker holds the replication progress of the other servers, by ID.
type replicationTracker struct {
	mu sync.Mutex
	of map[raft.ServerID]replicationProgress
}

type replicationProgress struct {
	term         uint64    // the term of the last AppendEntries request
	matchIndex   uint64    // the highest index that the server stored in that term
	failingSince time.Time // the first failure since the last success; zero if the last request succeeded
}

// record notes the result of an AppendEntries request that ends at index last.
func (f *replicationTracker) record(id raft.ServerID, term, last uint64, stored bool, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.of[id]
	if s.term != term {
		s = replicationProgress{term: term}
	}
	switch {
	case stored:
		s.matchIndex, s.failingSince = max(s.matchIndex, last), time.Time{}
	case s.failingSince.IsZero():
		s.failingSince = now
	}
	f.of[id] = s
}

func (f *replicationTracker) get(id string) replicationProgress {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.of[raft.ServerID(id)]
}

// Unreached returns how long replication to each server has been failing in this leader's term, by ID. Servers that
// replicate are omitted.
func (s *Store) Unreached() map[string]time.Duration {
	term, _ := s.Leading()
	s.replicationTracker.mu.Lock()
	defer s.replicationTracker.mu.Unlock()
	out := map[string]time.Duration{}
	for id, r := range s.replicationTracker.of {
		if r.term == term && !r.failingSince.IsZero() {
			out[string(id)] = max(0, s.opts.Now().Sub(r.failingSince))
		}
	}
	return out
}

// Takes waits until a server has stored an entry that is newer than the call. Nothing else proves that it can
// replicate: a full disk shows only at the next entry, which may come days later. Only the leader can call it.
//
// It fails if the server stores no entry within Options.ProposeTimeout. [Store.Unreached] then lists the server until
// it stores one.
func (s *Store) Takes(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, s.opts.ProposeTimeout)
	defer cancel()
	lead, err := s.awaitLeadership(ctx)
	if err != nil {
		return err
	}
	last := s.raft.Load().LastIndex()
	s.call(func(r *raft.Raft) raft.Future { return r.Barrier(s.opts.ProposeTimeout) }) // appends an empty entry
	poll := time.NewTicker(10 * time.Millisecond)
	defer poll.Stop()
	for {
		if at := s.replicationTracker.get(id); at.term == lead.term && at.matchIndex > last {
			return nil
		}
		select {
		case <-lead.over:
			return ErrNotLeader
		case <-ctx.Done():
			s.replicationTracker.record(raft.ServerID(id), lead.term, 0, false, s.opts.Now())
			return fmt.Errorf("server %s is not replicating the Raft log; check its disk, clock and firewall", id)
		case <-poll.C:
		}
	}
}

const (
	// commitTick bounds how long a follower waits to learn that the newest entry is committed, if no further entry
	// follows. Clients of a follower see this delay.
	commitTick = 40 * time.Millisecond
	// keepaliveInterval bounds how long a connection is idle, so that a connection that a firewall has dropped is
	// detected before the next entry needs it.
	keepaliveInterval = 2 * time.Second
)

// byID makes Raft's transport dial servers by ID. See [stream.Dial].
type byID struct{}

func (byID) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raft.ServerAddress(id), nil
}

// Consumer returns the requests of other servers, which have passed [incomingAppends.relay].
func (c *pacedTransport) Consumer() <-chan raft.RPC { return c.requests }

// EncodePeer implements raft.Transport. It encodes the address that this server advertises.
func (c *pacedTransport) EncodePeer(_ raft.ServerID, own raft.ServerAddress) []byte {
	return []byte(own)
}

// AppendEntries implements raft.Transport. For each server, Raft calls it from one goroutine for heartbeats and from
// another for replication.
func (c *pacedTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	heartbeat := len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0
	if heartbeat && !c.of.isVoter(id) {
		select {
		case <-time.After(c.of.opts.Timing.Heartbeat):
		case <-c.ending:
		}
	}
	err := c.NetworkTransport.AppendEntries(id, target, req, resp)
	switch {
	case heartbeat && err == nil:
		c.mu.Lock()
		if acked := c.acked[id]; acked != nil {
			close(acked)
			delete(c.acked, id)
		}
		c.mu.Unlock()
	case !heartbeat:
		c.of.replicationTracker.record(id, req.Term, lastOf(req), err == nil && resp.Success, c.of.opts.Now())
		if err != nil {
			c.awaitHeartbeat(id, req.Term)
		}
	}
	return err
}

// lastOf returns the last index of a server that has accepted req.
func lastOf(req *raft.AppendEntriesRequest) uint64 {
	return req.PrevLogEntry + uint64(len(req.Entries))
}

// awaitHeartbeat waits until a server acknowledges a heartbeat, or until replication to it in this term ends.
func (c *pacedTransport) awaitHeartbeat(id raft.ServerID, term uint64) {
	c.mu.Lock()
	acked := c.acked[id]
	if acked == nil {
		acked = make(chan struct{})
		c.acked[id] = acked
	}
	c.mu.Unlock()
	poll := time.NewTicker(time.Second)
	defer poll.Stop()
	for c.of.isReplicatingTo(id, term) {
		select {
		case <-acked:
			return
		case <-c.ending:
			return
		case <-poll.C:
		}
	}
}

// isReplicatingTo reports whether this server is the leader in term and id is in the Raft configuration.
func (s *Store) isReplicatingTo(id raft.ServerID, term uint64) bool {
	r := s.raft.Load()
	if r == nil || r.State() != raft.Leader || r.CurrentTerm() != term {
		return false
	}
	f := r.GetConfiguration()
	return f.Error() == nil && slices.ContainsFunc(f.Configuration().Servers, func(m raft.Server) bool { return m.ID == id })
}

// isVoter reports whether a server is a voter in the latest local configuration.
func (s *Store) isVoter(id raft.ServerID) bool {
	r := s.raft.Load()
	if r == nil {
		return true
	}
	f := r.GetConfiguration()
	return f.Error() != nil || slices.ContainsFunc(f.Configuration().Servers, func(m raft.Server) bool { return m.ID == id && m.Suffrage == raft.Voter })
}

// runTimeoutLoop lengthens the heartbeat and election timeouts while this server is a nonvoter, because nonvoters
// receive fewer heartbeats. See pacedTransport.
func (s *Store) runTimeoutLoop(ctx context.Context, r *raft.Raft) {
	// The channel is also closed by a configuration entry, which does not change the view.
	changed := func() <-chan struct{} { return s.fsm.changed(s.View().Index) }
	periodic.Work{Name: "raft-timeouts", Event: changed}.Do(ctx, func(*state.View) {
		timeouts := r.ReloadableConfig()
		want := timeouts
		want.HeartbeatTimeout, want.ElectionTimeout = s.conf.HeartbeatTimeout, s.conf.ElectionTimeout
		votes := s.isVoter(s.conf.LocalID)
		if !votes {
			want.HeartbeatTimeout, want.ElectionTimeout = 4*want.HeartbeatTimeout, 4*want.ElectionTimeout
		}
		if timeouts != want {
			if votes { // just promoted: the last heartbeat may be as old as a nonvoter's
				ctxtime.Sleep(ctx, 2*s.conf.HeartbeatTimeout)
			}
			if err := r.ReloadConfig(want); err != nil {
				s.opts.Logger.Error("failed to change the Raft heartbeat timeout", "error", err)
			}
		}
	})
}

// AppendEntriesPipeline implements raft.Transport.
func (c *pacedTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := c.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	return newPipeline(p, func(req *raft.AppendEntriesRequest, stored bool) {
		c.of.replicationTracker.record(id, req.Term, lastOf(req), stored, c.of.opts.Now())
	}), nil
}

type pipeline struct {
	raft.AppendPipeline
	last, commit uint64 // the last index and the commit index of the previous request
	at           time.Time
	answers      chan raft.AppendFuture
	closed       <-chan struct{}
	close        func()
	record       func(req *raft.AppendEntriesRequest, stored bool) // called for each response
}

func newPipeline(p raft.AppendPipeline, record func(*raft.AppendEntriesRequest, bool)) *pipeline {
	ctx, cancel := context.WithCancel(context.Background())
	out := &pipeline{AppendPipeline: p, answers: make(chan raft.AppendFuture), closed: ctx.Done(), close: cancel, record: record}
	go out.relay()
	return out
}

// relay passes responses to Raft, and discards those after the first rejection, as from a server with a full disk. Raft
// 1.7.3 stops reading at that point but may still be sending. It would block forever on the full pipeline, and the
// server would receive no entries until the leader changes.
func (p *pipeline) relay() {
	for refused := false; ; {
		select {
		case response := <-p.AppendPipeline.Consumer():
			if refused {
				continue
			}
			refused = !response.Response().Success
			p.record(response.Request(), !refused)
			select {
			case p.answers <- response:
			case <-p.closed:
				return
			}
		case <-p.closed:
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.close()
	return p.AppendPipeline.Close()
}

// AppendEntries implements raft.AppendPipeline for one caller at a time. It skips requests that carry nothing new. A
// skipped request has no response, so it does not count as contact with the server.
func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if len(req.Entries) == 0 && req.PrevLogEntry == p.last && req.LeaderCommitIndex == p.commit && time.Since(p.at) < keepaliveInterval {
		return nil, nil //nolint:nilnil // Raft reads responses only from the consumer
	}
	p.last, p.commit, p.at = lastOf(req), req.LeaderCommitIndex, time.Now()
	return p.AppendPipeline.AppendEntries(req, resp)
}

// stream adapts a Network to raft.StreamLayer, with this server's address in the Raft configuration. It closes all
// connections at shutdown, because Raft leaks inbound connections and their goroutines.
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

// Dial takes a server ID in place of an address. See byID.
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
	by time.Time // the deadline of the RPC being written; zero if other limits apply
}

// minBytesPerSecond is the lowest supported throughput of a link. Raft gives every RPC the same timeout, whatever its
// size. On a slow link, a server that is far behind would be sent the same first batch forever.
const minBytesPerSecond = 32 << 10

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
		if err := c.SetDeadline(c.by.Add(time.Duration(len(b)) * time.Second / minBytesPerSecond)); err != nil {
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
