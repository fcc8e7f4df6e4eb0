package store

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// leadership is this server's leadership for one term.
type leadership struct {
	term    uint64
	base    time.Time // log time at started; Store.mu guards both
	started time.Time // by this server's clock
	over    chan struct{}
}

// idleClock measures, on the local clock, how much log time has passed since the newest entry. An idle cluster writes
// nothing for weeks. A new leader that resumed from the last timestamp would treat a node that failed months ago as one
// that has just failed.
type idleClock struct {
	now func() time.Time

	mu     sync.Mutex
	passed time.Duration // accumulated under earlier leaders
	since  time.Time     // first contact with the leader, or the newest entry if later; zero stops the clock: no leader
	saved  time.Time     // log time saved before this start by [Store.runSaveTimeLoop]; older entries do not rewind it
}

// reset restarts the clock after an entry with a later timestamp.
func (l *idleClock) reset(stamp time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.passed = max(0, l.saved.Sub(stamp))
	if !l.since.IsZero() {
		l.since = l.now()
	}
}

// setHasLeader runs the clock while the cluster has a leader, and stops it otherwise.
func (l *idleClock) setHasLeader(hasLeader bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case hasLeader && l.since.IsZero():
		l.since = l.now()
	case !hasLeader && !l.since.IsZero():
		l.passed += max(0, l.now().Sub(l.since))
		l.since = time.Time{}
	}
}

func (l *idleClock) length() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.since.IsZero() {
		return l.passed
	}
	return l.passed + max(0, l.now().Sub(l.since))
}

// A server saves the log time ever more rarely while the log is idle, so that its disk can rest.
const (
	saveTimeInterval    = 30 * time.Second
	maxSaveTimeInterval = 10 * time.Minute
)

func (s *Store) timeFile() string { return filepath.Join(s.opts.Dir, "time") }

// runSaveTimeLoop saves the log time to disk. After the only server restarts, or all servers at once, no other record
// of the idle time exists. The file holds nanoseconds since 1970 in 8 bytes that are overwritten in place, so a crash
// leaves the old value or the new one. If the write fails, log time resumes from an earlier point.
func (s *Store) runSaveTimeLoop(ctx context.Context) {
	var saved time.Time
	save := func(*state.View) {
		stamp := s.View().At // read before the idle time, which an entry between the two reads resets
		if stamp.IsZero() {
			return
		}
		now := stamp.Add(s.fsm.idleClock.length())
		if isDue := now.Sub(saved) >= min(saved.Sub(stamp), maxSaveTimeInterval); !isDue && ctx.Err() == nil {
			return
		}
		saved = now
		_ = overwrite(s.timeFile(), binary.BigEndian.AppendUint64(nil, uint64(now.UnixNano())))
	}
	periodic.Work{Name: "log-time", Interval: saveTimeInterval, Delay: saveTimeInterval}.Do(ctx, save)
	save(nil)
}

// savedTime returns the log time that runSaveTimeLoop saved last, or zero if the file is missing or invalid.
func (s *Store) savedTime() time.Time {
	if b, err := os.ReadFile(s.timeFile()); err == nil && len(b) == 8 {
		return time.Unix(0, int64(binary.BigEndian.Uint64(b)))
	}
	return time.Time{}
}

// currentLeadership returns this server's leadership, or nil if it is not the leader. The channel is closed when that
// or the result of Leader changes.
func (s *Store) currentLeadership() (*leadership, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leadership, s.changed
}

func (s *Store) setLeadership(r *leadership) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leadership != nil {
		close(s.leadership.over)
	}
	s.leadership = r
	close(s.changed)
	s.changed = make(chan struct{})
}

// Leading reports whether this server is the leader, and in which term. It reports true only after the View includes
// everything that earlier terms committed.
func (s *Store) Leading() (term uint64, ok bool) {
	if lead, _ := s.currentLeadership(); lead != nil {
		return lead.term, true
	}
	return 0, false
}

// Leader returns the ID and address of the leader, as far as this server knows.
func (s *Store) Leader() (id, address string, ok bool) {
	r := s.raft.Load()
	if r == nil {
		return "", "", false
	}
	a, i := r.LeaderWithID()
	return string(i), string(a), i != ""
}

// Now returns the log time. On the leader that is the present. On other servers it is the last applied timestamp, which
// may be old. It never decreases during a leadership, and is never earlier than an applied timestamp.
func (s *Store) Now() time.Time {
	lead, _ := s.currentLeadership()
	seen := s.View().At
	if lead == nil {
		return seen
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	clock := s.opts.Now()
	now := lead.base.Add(clock.Sub(lead.started)).UTC()
	if now.Before(seen) { // a command carried a later time, as after a restore: continue from there
		lead.base, lead.started = seen, clock
		return seen
	}
	return now
}

// Lead calls work each time this server becomes the leader, with the term and a context that is canceled when the
// leadership ends. It returns the error of work, or nil when ctx ends. Calls never overlap: the work of one term
// returns before that of the next starts.
func (s *Store) Lead(ctx context.Context, work func(ctx context.Context, term uint64) error) error {
	var done *leadership
	for {
		lead, changed := s.currentLeadership()
		if lead != nil && lead != done {
			done = lead
			if err := s.runAsLeader(ctx, lead, work); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

func (s *Store) runAsLeader(ctx context.Context, mine *leadership, work func(context.Context, uint64) error) error {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		select {
		case <-mine.over:
			cancel()
		case <-ctx.Done():
		}
	}()
	err := work(ctx, mine.term)
	cancel()
	<-ended
	return err
}

// watchLeadership starts and ends leaderships as Raft wins and loses elections.
func (s *Store) watchLeadership(ctx context.Context, r *raft.Raft) {
	others := make(chan raft.Observation, 1) // observations only trigger a check, so dropping one is harmless
	observer := raft.NewObserver(others, false, func(o *raft.Observation) bool { _, ok := o.Data.(raft.LeaderObservation); return ok })
	r.RegisterObserver(observer)
	defer r.DeregisterObserver(observer)
	defer s.setLeadership(nil)
	for {
		_, leader := r.LeaderWithID()
		s.fsm.idleClock.setHasLeader(leader != "")
		select {
		case <-ctx.Done():
			return
		case <-others:
			s.mu.Lock()
			close(s.changed)
			s.changed = make(chan struct{})
			s.mu.Unlock()
		case leads := <-r.LeaderCh():
			// The channel holds only the latest value. A leader that lost and won again in between still gets a new
			// leadership.
			s.setLeadership(nil)
			if leads {
				s.establishLeadership(ctx, r)
			}
		}
	}
}

// transferRetryDelay is the pause after a halted leader fails to transfer its leadership.
const transferRetryDelay = time.Second

// establishLeadership waits until all entries of earlier terms are applied locally. Only then may the leader base
// decisions on the View.
func (s *Store) establishLeadership(ctx context.Context, r *raft.Raft) {
	warned := false
	for ctx.Err() == nil && r.State() == raft.Leader {
		term := r.CurrentTerm()
		if err := <-s.call(func(r *raft.Raft) raft.Future { return r.Barrier(s.opts.Timing.Election) }); err != nil {
			continue
		}
		if s.fsm.halted() != nil {
			// Another server may understand the entry. If the transfer fails, this server remains the Raft leader but
			// accepts no commands.
			err := <-s.call(func(r *raft.Raft) raft.Future { return r.LeadershipTransfer() })
			if err == nil {
				return
			}
			if !warned {
				s.opts.Logger.Warn("leadership transfer failed; retrying", "error", err)
				warned = true
			}
			ctxtime.Sleep(ctx, transferRetryDelay)
			continue
		}
		if r.State() != raft.Leader || r.CurrentTerm() != term {
			continue
		}
		now := s.opts.Now()
		base := s.View().At.Add(s.fsm.idleClock.length())
		if s.View().At.IsZero() {
			base = now // a new log: log time starts at the first leader's clock
		}
		s.setLeadership(&leadership{term: term, base: base.Round(0), started: now, over: make(chan struct{})})
		return
	}
}

// Age returns the time since the last contact with the leader, which bounds how stale the View is. It is 0 on the
// leader. A server that has had no contact, as in a minority partition, counts from its start.
func (s *Store) Age() time.Duration {
	if _, leads := s.Leading(); leads {
		return 0
	}
	r := s.raft.Load()
	if r == nil || r.LastContact().IsZero() {
		return s.opts.Now().Sub(s.opened)
	}
	return max(0, time.Since(r.LastContact()))
}

// Verify confirms with a quorum that this server is still the leader, and waits until the View includes everything that
// was committed before the call. It writes nothing.
func (s *Store) Verify(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.opts.ProposeTimeout)
	defer cancel()
	if _, err := s.awaitLeadership(ctx); err != nil {
		return err
	}
	select {
	case err := <-s.call(func(r *raft.Raft) raft.Future { return r.VerifyLeader() }):
		if err != nil {
			return fmt.Errorf("%w: %w", ErrNotLeader, err)
		}
	case <-ctx.Done():
		return s.timeoutError(ctx)
	}
	last, err := s.lastCommand(s.raft.Load().CommitIndex())
	if err != nil {
		return s.storageError(err)
	}
	for view := s.View(); view.Index < last; view = s.View() {
		select {
		case <-ctx.Done():
			return s.timeoutError(ctx)
		case <-s.Changed(view.Index):
		}
	}
	return nil
}

// lastCommand returns the index of the last command entry at or before index. Raft's internal entries do not advance
// the View.
func (s *Store) lastCommand(index uint64) (uint64, error) {
	first, _ := s.logs.bounds()
	for i := index; i >= first && i > s.View().Index; i-- {
		var entry raft.Log
		if err := s.logs.GetLog(i, &entry); err != nil {
			return 0, err
		}
		if entry.Type == raft.LogCommand {
			return i, nil
		}
	}
	return 0, nil
}
