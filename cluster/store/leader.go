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
)

// reign is this server's leadership for one term.
type reign struct {
	term  uint64
	base  time.Time // log time at begun; both are guarded by Store.mu
	begun time.Time // by this server's clock
	over  chan struct{}
}

// lull is how much log time has passed since the newest entry, as a server sees it by its own clock. A cluster with nothing to do writes nothing for weeks: a new leader that went on
// from the last stamp would take a node that died in spring for one that died a moment ago.
type lull struct {
	now func() time.Time

	mu     sync.Mutex
	passed time.Duration // under leaders before
	since  time.Time     // when the present leader was heard first, or the newest entry if that is later; zero = nobody leads, and time stands still
	noted  time.Time     // log time as it was noted before this start, see [Store.keepTime]: an older entry does not end the lull before that
}

// over begins anew, with an entry that has a later stamp.
func (l *lull) over(stamp time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.passed = max(0, l.noted.Sub(stamp))
	if !l.since.IsZero() {
		l.since = l.now()
	}
}

// led notes whether anybody leads now.
func (l *lull) led(somebody bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case somebody && l.since.IsZero():
		l.since = l.now()
	case !somebody && !l.since.IsZero():
		l.passed += max(0, l.now().Sub(l.since))
		l.since = time.Time{}
	}
}

func (l *lull) length() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.since.IsZero() {
		return l.passed
	}
	return l.passed + max(0, l.now().Sub(l.since))
}

// noteEvery is how often a server notes what log time is.
const noteEvery = 30 * time.Second

func (s *Store) noteFile() string { return filepath.Join(s.opts.Dir, "time") }

// keepTime notes on the disk what log time is, for a start after which no server knows how long the lull was: that of a machine alone, or of all at once. The file has nanoseconds
// since 1970, in 8 bytes that are written over, so that a crash leaves the old ones or the new ones. Where it can't be written, log time goes on from an earlier moment.
func (s *Store) keepTime(ctx context.Context) {
	tick := time.NewTicker(noteEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
		stamp := s.View().At // before the length of the lull, which an entry between the two ends
		if stamp.IsZero() {
			continue
		}
		now := stamp.Add(s.fsm.lull.length())
		if f, err := os.OpenFile(s.noteFile(), os.O_WRONLY|os.O_CREATE, 0o600); err == nil {
			_, _ = f.WriteAt(binary.BigEndian.AppendUint64(nil, uint64(now.UnixNano())), 0)
			_ = f.Close()
		}
	}
}

// notedTime is what keepTime noted last; zero = nothing, or nothing that makes sense.
func (s *Store) notedTime() time.Time {
	if b, err := os.ReadFile(s.noteFile()); err == nil && len(b) == 8 {
		return time.Unix(0, int64(binary.BigEndian.Uint64(b)))
	}
	return time.Time{}
}

// lead is the current reign, nil when this server does not lead, and a channel that is closed when that, or what Leader says, changes.
func (s *Store) lead() (*reign, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reign, s.changed
}

func (s *Store) setReign(r *reign) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reign != nil {
		close(s.reign.over)
	}
	s.reign = r
	close(s.changed)
	s.changed = make(chan struct{})
}

// Leading says whether this server leads, and in which term. It leads only once its View has all that earlier terms committed.
func (s *Store) Leading() (term uint64, ok bool) {
	if lead, _ := s.lead(); lead != nil {
		return lead.term, true
	}
	return 0, false
}

// Leader is the id and the address of the server that leads, as far as this one knows.
func (s *Store) Leader() (id, address string, ok bool) {
	r := s.raft.Load()
	if r == nil {
		return "", "", false
	}
	a, i := r.LeaderWithID()
	return string(i), string(a), i != ""
}

// Now is log time: for the leader the present, for others the last stamp they have seen, which may be of long ago. It never goes back while a server leads, nor before a stamp.
func (s *Store) Now() time.Time {
	lead, _ := s.lead()
	seen := s.View().At
	if lead == nil {
		return seen
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	clock := s.opts.Now()
	now := lead.base.Add(clock.Sub(lead.begun)).UTC()
	if now.Before(seen) { // a command carried a later time, as after a restore: continue from there
		lead.base, lead.begun = seen, clock
		return seen
	}
	return now
}

// Lead calls work each time this server begins to lead, with the term and a context that ends with it, and returns the error of work, or nil when ctx
// has ended. There is never more than one call at a time: it waits for the work of one term to return before that of the next begins.
func (s *Store) Lead(ctx context.Context, work func(ctx context.Context, term uint64) error) error {
	var done *reign
	for {
		lead, changed := s.lead()
		if lead != nil && lead != done {
			done = lead
			if err := s.during(ctx, lead, work); err != nil {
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

func (s *Store) during(ctx context.Context, mine *reign, work func(context.Context, uint64) error) error {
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

// watchLeadership begins and ends reigns as raft wins and loses elections.
func (s *Store) watchLeadership(ctx context.Context, r *raft.Raft) {
	others := make(chan raft.Observation, 1) // one that is dropped is like the one that waits: look again
	observer := raft.NewObserver(others, false, func(o *raft.Observation) bool { _, ok := o.Data.(raft.LeaderObservation); return ok })
	r.RegisterObserver(observer)
	defer r.DeregisterObserver(observer)
	defer s.setReign(nil)
	for {
		_, leader := r.LeaderWithID()
		s.fsm.lull.led(leader != "")
		select {
		case <-ctx.Done():
			return
		case <-others:
			s.mu.Lock()
			close(s.changed)
			s.changed = make(chan struct{})
			s.mu.Unlock()
		case leads := <-r.LeaderCh():
			// The channel holds the newest word only: a leader that lost and won again in between gets a new reign all the same.
			s.setReign(nil)
			if leads {
				s.begin(ctx, r)
			}
		}
	}
}

// handOverAgain is the pause after no other server took the lead from one that can't read the log.
const handOverAgain = time.Second

// begin waits until all entries of earlier terms are applied here. Only then is the View what the reign's decisions may start from.
func (s *Store) begin(ctx context.Context, r *raft.Raft) {
	told := false
	for ctx.Err() == nil && r.State() == raft.Leader {
		term := r.CurrentTerm()
		if err := <-s.call(func(r *raft.Raft) raft.Future { return r.Barrier(s.opts.Timing.Election) }); err != nil {
			continue
		}
		if s.fsm.halted() != nil {
			// Another server may understand the entry. Where there is none, this one goes on leading for raft, and nobody's commands are taken.
			err := <-s.call(func(r *raft.Raft) raft.Future { return r.LeadershipTransfer() })
			if err == nil {
				return
			}
			if !told {
				s.opts.Logger.Warn("leadership transfer failed; retrying", "error", err)
				told = true
			}
			select {
			case <-time.After(handOverAgain):
			case <-ctx.Done():
			}
			continue
		}
		if r.State() != raft.Leader || r.CurrentTerm() != term {
			continue
		}
		now := s.opts.Now()
		base := s.View().At.Add(s.fsm.lull.length())
		if s.View().At.IsZero() {
			base = now // a new log: log time begins with the clock of whoever leads first
		}
		s.setReign(&reign{term: term, base: base.Round(0), begun: now, over: make(chan struct{})})
		return
	}
}

// Age is for how long this server has not heard from the leader, and so how old its View may be; 0 where it leads. One that never heard of a leader, as in a
// minority, counts from its start.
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

// Verify asks a majority whether this server leads still, and waits until its View holds all that was committed before. It writes nothing.
func (s *Store) Verify(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.opts.ProposeTimeout)
	defer cancel()
	if _, err := s.awaitLead(ctx); err != nil {
		return err
	}
	select {
	case err := <-s.call(func(r *raft.Raft) raft.Future { return r.VerifyLeader() }):
		if err != nil {
			return fmt.Errorf("%w: %w", ErrNotLeader, err)
		}
	case <-ctx.Done():
		return s.explain(ctx)
	}
	last, err := s.lastCommand(s.raft.Load().CommitIndex())
	if err != nil {
		return s.storageError(err)
	}
	for view := s.View(); view.Index < last; view = s.View() {
		select {
		case <-ctx.Done():
			return s.explain(ctx)
		case <-s.Changed(view.Index):
		}
	}
	return nil
}

// lastCommand is the index of the last entry up to an index that holds a command: raft's own entries between them make no View.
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
