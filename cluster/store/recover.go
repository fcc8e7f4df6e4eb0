package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file creates single-server Raft logs: from a surviving server's state after quorum loss, or from a backup. No
// server runs meanwhile.
//
// Raft cannot know what the lost majority committed. The new log therefore starts at an index and term far above any
// that the lost servers can have written (see startPosition). This protects it if they return. Its term is higher than
// theirs, so they follow its leader at first contact, and their votes and entries are rejected. None of their entries
// shares an index or term with it, which preserves Raft's Log Matching property. They receive a full snapshot, which
// replaces their state.

const (
	// leap is the distance in entries and terms when the clock cannot be trusted. At 1,000 entries per
	// second, a log takes 49 days to grow that much.
	leap = 1 << 32
	// perSecond is how much the start position grows per second, which is faster than any log grows. Counted from 2020,
	// indexes stay below 2^53, the limit of exact integers in JSON, for 272 years.
	perSecond = 1 << 20
	// growthPerMilli bounds how many entries a real log gains per millisecond. It is far below
	// perSecond, so the clock soon overtakes a position that is ahead of it.
	growthPerMilli = 8
	// clockTolerance is how far the clock may be behind the newest entry and still be trusted.
	clockTolerance = time.Minute
)

var leapsFrom = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

// startPosition returns the index or term at which a log created now starts. known is the highest one on this
// server, and written is the time of its newest entry.
//
// Nodes that followed one restore must follow a later one, so both lower bounds grow with now. Normally
// the clock decides, which also orders restores of different backups.
func startPosition(known uint64, written, now time.Time) uint64 {
	margin := uint64(perSecond)
	if now.Before(leapsFrom) || now.Add(clockTolerance).Before(written) {
		margin = leap
	}
	millisSince := func(t time.Time) uint64 { return uint64(max(0, now.Sub(t).Milliseconds())) }
	byGrowth := known + margin + millisSince(written.Add(-clockTolerance))*growthPerMilli
	byClock := millisSince(leapsFrom) * perSecond / 1000
	return max(byGrowth, byClock)
}

// Survivor is the Raft log of one server, opened offline for recovery.
type Survivor struct {
	*Store
	members   []Server
	uncertain uint64
}

// OpenSurvivor opens an existing log and applies all its entries. An entry that is not known to be committed may still
// have been, and must not be lost. OpenSurvivor writes nothing except the repairs that Open makes. The caller must
// close the result.
func OpenSurvivor(opts Options) (*Survivor, error) {
	s, err := openSurvivor(opts)
	if err != nil {
		return nil, fmt.Errorf("open the Raft log in %s: %w", opts.Dir, err)
	}
	return s, nil
}

func openSurvivor(opts Options) (*Survivor, error) {
	if _, err := os.Stat(filepath.Join(opts.Dir, "log.db")); errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("log.db not found; check the data directory")
	}
	opts.Join, opts.Network = true, nil // do not bootstrap
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	st, err := open(opts)
	if err != nil {
		return nil, err
	}
	s := &Survivor{Store: st}
	if err := s.applyAll(); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Survivor) applyAll() error {
	_, last := s.logs.bounds()
	for i := max(s.fsm.since.Load(), s.lastCommitted()) + 1; i <= last; i++ {
		var entry raft.Log
		if err := s.logs.GetLog(i, &entry); err != nil {
			return damaged(err)
		}
		if entry.Type == raft.LogCommand {
			s.uncertain++
		}
		s.fsm.applyEntry(&entry)
	}
	s.fsm.publish()
	if err := s.Halted(); err != nil {
		return err
	}
	peek := *s.conf
	_, solo := raft.NewInmemTransport(raft.ServerAddress(s.opts.Address))
	conf, err := raft.GetConfiguration(&peek, newFSM(s.opts.Now), s.logs, s.votes, s.snaps, solo)
	if err != nil {
		return err
	}
	s.members = servers(conf)
	return nil
}

// Members returns the last Raft configuration that this server knew.
func (s *Survivor) Members() []Server { return s.members }

// Uncertain returns the number of entries that are not known to be committed. The View includes them.
func (s *Survivor) Uncertain() uint64 { return s.uncertain }

// Recover makes this server the only member and voter, and applies items as the newest entry. It first copies the
// directory to aside, which must not exist. After an error the log is either unchanged or recovered, and a second
// Recover completes the work. Afterward the Survivor can only be closed.
func (s *Survivor) Recover(aside string, items []state.Item) error {
	if err := s.recover(aside, items); err != nil {
		return fmt.Errorf("recover the Raft log in %s: %w", s.opts.Dir, err)
	}
	return nil
}

func (s *Survivor) recover(aside string, items []state.Item) error {
	self := Server{ID: s.opts.ID, Address: s.opts.Address}
	for _, m := range s.members {
		if m.ID == self.ID {
			self.Address = m.Address
		}
	}
	if err := copyAside(s.opts.Dir, aside); err != nil {
		return fmt.Errorf("save a copy: %w", err)
	}
	list, err := s.snaps.List()
	if err != nil {
		return err
	}
	_, index := s.logs.bounds()
	term, err := s.votes.GetUint64(keyTerm)
	if err != nil {
		return err
	}
	for _, meta := range list {
		index, term = max(index, meta.Index), max(term, meta.Term)
	}
	data, err := state.Encode(state.Command{At: s.View().At, Actor: "recover", Items: items})
	if err != nil {
		return err
	}
	now := s.opts.Now()
	index, term = startPosition(index, s.View().At, now), startPosition(term, s.View().At, now)
	if got := s.fsm.applyEntry(&raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: data}); got.err != nil {
		return got.err
	} else if len(got.res.Refused) > 0 {
		return errors.New("the cluster state changed during recovery; try again")
	}
	s.fsm.publish()
	if err := s.writeInitialSnapshot(self, index, term); err != nil {
		return err
	}
	// If the new snapshot is ever corrupt, replay must not fall back to one from before the recovery.
	for _, meta := range list {
		if err := os.RemoveAll(filepath.Join(s.opts.Dir, "snapshots", meta.ID)); err != nil {
			return err
		}
	}
	_, last := s.logs.bounds()
	return s.logs.deleteUpTo(last)
}

// keyTerm is the key of Raft's current term in the stable store.
var keyTerm = []byte("CurrentTerm")

// writeInitialSnapshot writes the state as the first snapshot of a log with one member. It writes the term first: that
// alone is harmless, whereas a snapshot alone would have a later term than Raft's current one.
func (s *Survivor) writeInitialSnapshot(only Server, index, term uint64) error {
	if err := s.votes.SetUint64(keyTerm, term); err != nil {
		return err
	}
	snap, err := s.fsm.Snapshot()
	if err != nil {
		return err
	}
	_, solo := raft.NewInmemTransport(raft.ServerAddress(only.Address))
	conf := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(only.ID), Address: raft.ServerAddress(only.Address)}}}
	sink, err := s.snaps.Create(raft.SnapshotVersionMax, index, term, conf, index, solo)
	if err != nil {
		return err
	}
	return snap.Persist(sink)
}

// Begin creates a single-server log from external state, such as a backup, in a directory that has no log. It takes
// ownership of facts. Like a recovered log, the new log is safe against returning servers of the original cluster.
func Begin(opts Options, facts *state.State) error {
	opts.Join, opts.Network = true, nil
	opts, err := opts.withDefaults()
	if err == nil {
		err = begin(opts, facts)
	}
	if err != nil {
		return fmt.Errorf("create the Raft log in %s: %w", opts.Dir, err)
	}
	return nil
}

func begin(opts Options, facts *state.State) error {
	st, err := open(opts)
	if err != nil {
		return err
	}
	defer st.Close()
	if known, err := raft.HasExistingState(st.logs, st.votes, st.snaps); err != nil || known {
		return errors.Join(err, errors.New("a log already exists"))
	}
	v := facts.View()
	data, err := state.Encode(state.Command{At: v.At, Actor: "restore"})
	if err != nil {
		return err
	}
	now := opts.Now()
	index, term := startPosition(v.Index, v.At, now), startPosition(v.Term, v.At, now)
	if _, err := facts.Apply(index, term, data); err != nil {
		return err
	}
	st.fsm.state = facts
	s := Survivor{Store: st}
	return s.writeInitialSnapshot(Server{ID: opts.ID, Address: opts.Address}, index, term)
}

// copyAside copies a directory, and returns when the copy is on disk.
func copyAside(from, to string) error {
	if err := os.Mkdir(to, 0o700); err != nil { // keeps the copy private, whatever the modes of its files
		return err
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		return err
	}
	d, err := os.Open(to)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(d.Fd())), d.Close(), durable.Sync(filepath.Dir(to)))
}

// AsideName returns the path of the copy that Recover creates next to the log.
func AsideName(dir string, now time.Time) string {
	return fmt.Sprintf("%s.before-recover-%s", filepath.Clean(dir), now.UTC().Format("20060102T150405Z"))
}
