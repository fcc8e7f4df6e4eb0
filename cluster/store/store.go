// Package store replicates the cluster state of package state through a Raft log. It is the only user of
// hashicorp/raft.
//
// [Open] reads the newest snapshot and the committed entries after it, so [Store.View] is valid before anything runs.
// [Store.Run] takes part in the cluster until its context ends. The leader proposes commands with [Store.Propose]. Each
// member applies committed entries to its own state.State and publishes a View, and [Store.Changed] wakes the waiters.
// [Store.Lead] runs the leader's work for the duration of a term.
//
// In Options.Dir, log.db holds the entries, vote.db the term and vote, applied the position of the last applied entry,
// and snapshots/ the last two snapshots as JSON lines. A snapshot is taken every few thousand entries. Only entries up
// to the older snapshot are removed, so one corrupt snapshot loses nothing.
//
// A server is identified by its ID, which never changes; its address may. Log time is the last timestamp in the log
// plus the time since then on the leader's monotonic clock. It excludes time without a leader, and time in which that
// server was down or partitioned.
package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Errors that callers branch on. All but ErrUnknown mean that the command is not in the log.
var (
	// ErrNotLeader means that another server is the leader. Propose to the one that [Store.Leader] returns.
	ErrNotLeader = errors.New("this node is not the leader")
	// ErrNoQuorum means that no leader was found in time, because too few servers reach each other. Containers keep
	// running.
	ErrNoQuorum = errors.New("no quorum: a majority of the servers did not respond")
	// ErrHalted means that this version does not understand a log entry. The node applies no further entries until it
	// is upgraded.
	ErrHalted = errors.New("this node stopped applying the Raft log")
	// ErrUnknown means that the command may or may not be in the log. Retry with the same request ID: the command is
	// applied at most once.
	ErrUnknown = errors.New("the outcome is unknown: retry with the same request ID")
	// ErrStorage means that the log could not be written, as on a full disk. The message includes the cause.
	ErrStorage = errors.New("cannot write the Raft log")
	// ErrDamaged means that the data on disk is corrupt. The message includes the remediation.
	ErrDamaged = errors.New("the Raft data is corrupt")
)

// Timing sets how fast servers detect a failed leader. Raft waits one to two times Heartbeat before it starts an
// election.
type Timing struct {
	Heartbeat time.Duration // a follower starts an election after this long without contact
	Election  time.Duration // a candidate retries after this long without a quorum
	Lease     time.Duration // a leader steps down after this long without contact with a quorum
}

// LAN suits servers whose round trips take some milliseconds: a new leader within 3 s of the loss of the old one.
var LAN = Timing{Heartbeat: 500 * time.Millisecond, Election: 500 * time.Millisecond, Lease: 400 * time.Millisecond}

// WAN suits servers whose round trips take up to some 200 ms, or small disks that stall.
var WAN = Timing{Heartbeat: 2 * time.Second, Election: 2 * time.Second, Lease: 1500 * time.Millisecond}

// Network carries raft's messages between servers. Accept and Close are those of a listener; Close ends Accept.
type Network interface {
	net.Listener
	// Dial connects to the server with the given ID, and must verify that ID: a vote or acknowledgment from another
	// server would count twice. The address comes from the Raft configuration and may be outdated.
	Dial(id, address string, timeout time.Duration) (net.Conn, error)
}

// Options configure a store. Dir and ID are required.
type Options struct {
	Dir     string  // created if missing
	ID      string  // this server's permanent ID
	Address string  // where other servers reach it; empty = the Network's, or the id when there is no network
	Network Network // nil for a single server
	Join    bool    // a new directory waits to be added to a cluster instead of bootstrapping one

	Timing          Timing           // zero = LAN
	ProposeTimeout  time.Duration    // 0 = 2 s
	SnapshotEntries uint64           // entries between snapshots; 0 = 8192
	SnapshotBytes   int64            // or bytes of commands, whichever comes first; 0 = 16 MiB
	Now             func() time.Time // nil = time.Now; differences are taken of its monotonic reading
	Logger          *slog.Logger     // nil = none
}

func (o Options) withDefaults() (Options, error) {
	if o.Dir == "" || o.ID == "" {
		return o, errors.New("a directory and a node ID are required")
	}
	if o.Address == "" {
		o.Address = o.ID
		if o.Network != nil {
			o.Address = o.Network.Addr().String()
		}
	}
	o.Timing = cmp.Or(o.Timing, LAN)
	o.ProposeTimeout = cmp.Or(o.ProposeTimeout, 2*time.Second)
	o.SnapshotEntries = cmp.Or(o.SnapshotEntries, 8192)
	o.SnapshotBytes = cmp.Or(o.SnapshotBytes, 16<<20)
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o, nil
}

// Store is one server's replica of the log. Its methods may be called from any goroutine.
type Store struct {
	opts  Options
	conf  *raft.Config
	logs  *logStore
	votes *voteStore
	snaps *raft.FileSnapshotStore
	fsm   *fsm

	raft               atomic.Pointer[raft.Raft] // nil until Run
	opened             time.Time
	replicationTracker replicationTracker
	incoming           incomingAppends

	mu         sync.Mutex
	leadership *leadership   // nil unless this server is the leader
	changed    chan struct{} // closed and replaced when leadership changes
	ran        bool
	ending     bool           // set at shutdown to reject new calls
	calls      sync.WaitGroup // pending Raft calls
}

const keepSnapshots = 2

// Open reads the cluster state from the directory. In a new directory it bootstraps a single-server cluster, unless
// Options.Join is set. It starts no goroutines. The files stay open until Run returns, or until Close if Run is never
// called.
//
// A corrupt directory returns ErrDamaged. Entries from a newer gitopsd are not an error: the View stops at the last
// supported entry, and Propose returns ErrHalted.
func Open(opts Options) (*Store, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("open the Raft log: %w", err)
	}
	s, err := open(opts)
	if err != nil {
		return nil, fmt.Errorf("open the Raft log in %s: %w", opts.Dir, err)
	}
	return s, nil
}

func open(opts Options) (_ *Store, err error) {
	if err := os.MkdirAll(opts.Dir, 0o700); err != nil {
		return nil, err
	}
	s := &Store{opts: opts, fsm: newFSM(opts.Now), changed: make(chan struct{}), opened: opts.Now(), replicationTracker: replicationTracker{of: map[raft.ServerID]replicationProgress{}}}
	defer func() {
		if err != nil {
			s.closeFiles()
		}
	}()
	if s.logs, err = openLog(filepath.Join(opts.Dir, "log.db")); err != nil {
		return nil, err
	}
	s.logs.commitFor = s.commitIndexFor
	s.fsm.saveApplied = s.saveApplied
	if s.votes, err = openVotes(filepath.Join(opts.Dir, "vote.db")); err != nil {
		return nil, err
	}
	logger := newRaftLogger(opts.Logger)
	if s.snaps, err = raft.NewFileSnapshotStoreWithLogger(opts.Dir, keepSnapshots, logger); err != nil {
		return nil, err
	}
	s.conf = raft.DefaultConfig()
	s.conf.LocalID = raft.ServerID(opts.ID)
	s.conf.Logger = logger
	s.conf.HeartbeatTimeout = opts.Timing.Heartbeat
	s.conf.ElectionTimeout = opts.Timing.Election
	s.conf.LeaderLeaseTimeout = opts.Timing.Lease
	s.conf.CommitTimeout = commitTick
	s.conf.ShutdownOnRemove = false
	s.conf.NoLegacyTelemetry = true
	// The store restores, schedules snapshots and truncates the log itself. See replay and compact.
	s.conf.NoSnapshotRestoreOnStart = true
	s.conf.SnapshotThreshold = math.MaxUint64
	s.conf.TrailingLogs = math.MaxUint64
	if err := raft.ValidateConfig(s.conf); err != nil {
		return nil, err
	}
	if err := s.bootstrap(); err != nil {
		return nil, err
	}
	if err := s.replay(); err != nil {
		return nil, err
	}
	return s, nil
}

// bootstrap writes the first configuration, this server alone, into a new directory.
func (s *Store) bootstrap() error {
	known, err := raft.HasExistingState(s.logs, s.votes, s.snaps)
	if err != nil || known || s.opts.Join {
		return err
	}
	_, solo := raft.NewInmemTransport(raft.ServerAddress(s.opts.Address))
	err = raft.BootstrapCluster(s.conf, s.logs, s.votes, s.snaps, solo, raft.Configuration{Servers: []raft.Server{
		{Suffrage: raft.Voter, ID: raft.ServerID(s.opts.ID), Address: raft.ServerAddress(s.opts.Address)},
	}})
	if err != nil {
		return fmt.Errorf("bootstrap the cluster: %w", err)
	}
	return nil
}

// replay brings the state to the last entry that is known to be committed. Raft applies nothing until a leader tells it
// the commit index. The entries that it then applies again are skipped by their index.
func (s *Store) replay() error {
	s.fsm.idleClock.saved = s.savedTime()
	base, err := s.restoreSnapshot()
	if err != nil {
		return err
	}
	first, last := s.logs.bounds()
	if last > base && first > base+1 {
		return damaged(fmt.Errorf("the log starts at entry %d, but the newest readable snapshot ends at %d", first, base))
	}
	committed := s.lastCommitted()
	for i := base + 1; i <= committed; i++ {
		var entry raft.Log
		if err := s.logs.GetLog(i, &entry); err != nil {
			return damaged(err)
		}
		s.fsm.applyEntry(&entry)
	}
	s.fsm.publish()
	return nil
}

// restoreSnapshot loads the newest readable snapshot and returns its last index. It moves corrupt snapshots aside.
// Startup can continue if the log reaches back to the previous snapshot.
func (s *Store) restoreSnapshot() (uint64, error) {
	list, err := s.snaps.List()
	if err != nil {
		return 0, err
	}
	var damage error
	for _, meta := range list {
		_, file, err := s.snaps.Open(meta.ID)
		if err == nil {
			err = s.fsm.Restore(file)
		}
		switch {
		case err == nil:
			s.fsm.since.Store(meta.Index)
			return meta.Index, nil
		case errors.Is(err, state.ErrHalt):
			return 0, fmt.Errorf("snapshot %s: %w", meta.ID, err)
		}
		damage = errors.Join(damage, fmt.Errorf("snapshot %s: %w", meta.ID, err))
		s.opts.Logger.Error("moving a corrupt snapshot aside", "snapshot", meta.ID, "error", err)
		from := filepath.Join(s.opts.Dir, "snapshots", meta.ID)
		if err := os.Rename(from, filepath.Join(s.opts.Dir, "damaged-"+meta.ID)); err != nil {
			return 0, fmt.Errorf("move the corrupt snapshot aside: %w", err)
		}
	}
	if first, _ := s.logs.bounds(); damage != nil && first > 1 {
		return 0, damaged(damage)
	}
	return 0, nil
}

// damageAdvice is the remediation that ends an ErrDamaged message.
const damageAdvice = "stop gitopsd and restore a copy of the directory, or move it away " +
	"to replicate it again from the other servers. " +
	"Without other servers, also move identity.pem away, run `gitopsd teardown`, " +
	"and then restore a backup or deploy from Git again"

func damaged(err error) error { return fmt.Errorf("%w: %w: %s", ErrDamaged, err, damageAdvice) }

func (s *Store) closeFiles() {
	if s.logs != nil {
		s.logs.close()
	}
	if s.votes != nil {
		s.votes.close()
	}
}

// Close closes the files of a store that was never run.
func (s *Store) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ran {
		s.ran = true
		s.closeFiles()
	}
}

// Run takes part in the cluster until ctx ends. It returns after its goroutines have exited and the files are closed.
// It may be called once.
func (s *Store) Run(ctx context.Context) error {
	s.mu.Lock()
	again := s.ran
	s.ran = true
	s.mu.Unlock()
	if again {
		return errors.New("run Raft: the store was already run or closed")
	}
	defer s.closeFiles()
	transport, closeTransport := s.transport(ctx)
	r, err := s.start(transport)
	if err != nil {
		return errors.Join(fmt.Errorf("run Raft: %w", err), closeTransport())
	}
	s.raft.Store(r)
	var work sync.WaitGroup
	work.Go(func() { s.watchLeadership(ctx, r) })
	work.Go(func() { s.compact(ctx, r) })
	work.Go(func() { s.runTimeoutLoop(ctx, r) })
	work.Go(func() { s.runSaveTimeLoop(ctx) })
	<-ctx.Done()
	s.mu.Lock()
	s.ending = true
	s.mu.Unlock()
	answered := make(chan struct{})
	go func() { s.calls.Wait(); close(answered) }()
	select {
	case <-answered:
	case <-time.After(s.opts.ProposeTimeout): // a quorum that acknowledges heartbeats but cannot write never commits
	}
	err = errors.Join(r.Shutdown().Error(), closeTransport())
	<-answered
	work.Wait()
	if err != nil {
		return fmt.Errorf("run Raft: %w", err)
	}
	return nil
}

// start starts Raft. The only voter of a cluster is elected at once: shortening the heartbeat timeout makes Raft check
// its timer immediately.
func (s *Store) start(transport raft.Transport) (*raft.Raft, error) {
	peek := *s.conf
	members, err := raft.GetConfiguration(&peek, s.fsm, s.logs, s.votes, s.snaps, transport)
	if err != nil {
		return nil, err
	}
	conf := *s.conf
	alone := len(members.Servers) == 1 && members.Servers[0].ID == conf.LocalID
	if alone {
		conf.HeartbeatTimeout += time.Second
		conf.ElectionTimeout += time.Second
	}
	r, err := raft.NewRaft(&conf, s.fsm, s.logs, s.votes, s.snaps, transport)
	if err != nil || !alone {
		return r, err
	}
	timeouts := r.ReloadableConfig()
	timeouts.HeartbeatTimeout, timeouts.ElectionTimeout = s.conf.HeartbeatTimeout, s.conf.ElectionTimeout
	if err := r.ReloadConfig(timeouts); err != nil {
		return nil, errors.Join(err, r.Shutdown().Error())
	}
	return r, nil
}

// View returns the cluster state as of the last locally applied entry. It never blocks.
func (s *Store) View() *state.View { return s.fsm.view.Load() }

// Answer returns the result of a locally applied request, if the state still retains it.
func (s *Store) Answer(request string) (state.Result, bool) {
	s.fsm.stateMu.Lock()
	defer s.fsm.stateMu.Unlock()
	return s.fsm.state.Answer(request)
}

// Changed returns a channel that is closed as soon as the View's index is above after. Several changes close it once.
func (s *Store) Changed(after uint64) <-chan struct{} { return s.fsm.changed(after) }

// Halted returns the reason why this node stopped applying entries, or nil.
func (s *Store) Halted() error { return s.fsm.halted() }

// compact takes a snapshot when enough has been logged since the last one, and removes what no kept snapshot needs.
func (s *Store) compact(ctx context.Context, r *raft.Raft) {
	var retry <-chan time.Time
	for {
		seen := s.View().Index // read first, so that an entry that is applied during the check wakes the loop
		if retry == nil && s.fsm.halted() == nil && s.due(r) {
			if err := s.snapshot(r); err != nil {
				s.opts.Logger.Warn("Raft snapshot failed; retrying in a minute", "error", err)
				s.fsm.bytes.Add(s.opts.SnapshotBytes) // still due
				retry = time.After(time.Minute)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-retry:
			retry = nil
		case <-s.fsm.changed(seen):
		}
	}
}

// due reports whether to take a snapshot. A new log format needs one at once: an older build refuses to start from it,
// whereas with the log alone it would halt at the first newer entry and run the tasks of that time.
func (s *Store) due(r *raft.Raft) bool {
	if s.fsm.since.Load() < s.fsm.raised.Load() {
		return true
	}
	applied := r.AppliedIndex()
	return applied-min(s.fsm.since.Load(), applied) >= s.opts.SnapshotEntries || s.fsm.bytes.Load() >= s.opts.SnapshotBytes
}

func (s *Store) snapshot(r *raft.Raft) error {
	if err := r.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) && !errors.Is(err, raft.ErrRaftShutdown) {
		return err
	}
	list, err := s.snaps.List()
	if err != nil || len(list) == 0 {
		return err
	}
	s.fsm.since.Store(list[0].Index)
	if len(list) < keepSnapshots {
		return nil
	}
	return s.logs.deleteUpTo(list[len(list)-1].Index)
}
