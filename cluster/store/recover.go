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

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file makes logs of one server out of facts: of what a survivor has when the majority is lost, and of what a backup holds. No server runs meanwhile.
//
// Raft can't know what a majority decided that is not there. So the new log begins far beyond anything that the lost servers can have written, in entries and in terms
// (see beyond). That is what protects it when they come back. Its term is above any of theirs: they follow as soon as they hear its leader, and their votes and entries are
// refused. And none of their entries has an index or a term of its own, so that nothing of theirs is ever taken for a part of it (Raft's Log Matching, which the same
// term in two places would break): they are given a whole snapshot, which replaces what they have.

const (
	// leap is the distance in entries and terms when the clock cannot be trusted. At 1,000 entries per
	// second, a log takes 49 days to grow that much.
	leap = 1 << 32
	// perSecond is by how much a log that begins a second later begins further on: no log grows as fast. From 2020 on, indexes so stay below 2^53, which all readers of
	// JSON can tell apart, for 272 years.
	perSecond = 1 << 20
	// growthPerMilli bounds how many entries a real log gains per millisecond. It is far below
	// perSecond, so the clock soon overtakes a position that is ahead of it.
	growthPerMilli = 8
	// clockTolerance is how far the clock may be behind the newest entry and still be trusted.
	clockTolerance = time.Minute
)

var leapsFrom = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

// beyond returns the index or term at which a log created now starts. known is the highest one on this
// server, and written is the time of its newest entry.
//
// Nodes that followed one restore must follow a later one, so both lower bounds grow with now. Normally
// the clock decides, which also orders restores of different backups.
func beyond(known uint64, written, now time.Time) uint64 {
	margin := uint64(perSecond)
	if now.Before(leapsFrom) || now.Add(clockTolerance).Before(written) {
		margin = leap
	}
	millisSince := func(t time.Time) uint64 { return uint64(max(0, now.Sub(t).Milliseconds())) }
	byGrowth := known + margin + millisSince(written.Add(-clockTolerance))*growthPerMilli
	byClock := millisSince(leapsFrom) * perSecond / 1000
	return max(byGrowth, byClock)
}

// Survivor is the log of one server of a cluster, opened while nobody runs it.
type Survivor struct {
	*Store
	members   []Server
	uncertain uint64
}

// OpenSurvivor opens a log that is there, and applies all of it: an entry that is not known to be committed may be, and one that was must not be lost. It writes nothing
// but what Open mends. The caller closes it.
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
	opts.Join, opts.Network = true, nil // nothing is begun here
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	st, err := open(opts)
	if err != nil {
		return nil, err
	}
	s := &Survivor{Store: st}
	if err := s.takeAll(); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Survivor) takeAll() error {
	_, last := s.logs.bounds()
	for i := max(s.fsm.since.Load(), s.logs.committed()) + 1; i <= last; i++ {
		var entry raft.Log
		if err := s.logs.GetLog(i, &entry); err != nil {
			return damaged(err)
		}
		if entry.Type == raft.LogCommand {
			s.uncertain++
		}
		s.fsm.take(&entry)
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

// Members are the servers as this one knew them last.
func (s *Survivor) Members() []Server { return s.members }

// Uncertain is the number of entries here of which it is not known whether a majority had them. They are in the View.
func (s *Survivor) Uncertain() uint64 { return s.uncertain }

// Recover makes this server the only voter, and no other one a member, with the given items as the newest entry. What was there before is copied into aside first, which
// must not be there. After an error the log is as it was, or recovered; a second Recover does the rest. Afterwards the log can only be closed.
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
	index, term = beyond(index, s.View().At, now), beyond(term, s.View().At, now)
	if got := s.fsm.take(&raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: data}); got.err != nil {
		return got.err
	} else if len(got.res.Refused) > 0 {
		return errors.New("the cluster state changed during recovery; try again")
	}
	s.fsm.publish()
	if err := s.begin(self, index, term); err != nil {
		return err
	}
	// Should the new snapshot be damaged one day, nothing of before may be taken for the newest.
	for _, meta := range list {
		if err := os.RemoveAll(filepath.Join(s.opts.Dir, "snapshots", meta.ID)); err != nil {
			return err
		}
	}
	_, last := s.logs.bounds()
	return s.logs.forget(last)
}

// keyTerm is where raft keeps the term that it is in.
var keyTerm = []byte("CurrentTerm")

// begin writes the state as the snapshot that the log begins with, whose only member is a server. The term comes first: by itself it changes nothing, and without it raft
// would be in an earlier term than what it has.
func (s *Survivor) begin(only Server, index, term uint64) error {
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

// Begin makes the log of a cluster of one server, in a directory without one, out of facts that came from elsewhere, as from a backup; they are the caller's no more. It is
// safe against servers of the cluster that the facts are of, as a recovered log is.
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
	index, term := beyond(v.Index, v.At, now), beyond(v.Term, v.At, now)
	if _, err := facts.Apply(index, term, data); err != nil {
		return err
	}
	st.fsm.state = facts
	s := Survivor{Store: st}
	return s.begin(Server{ID: opts.ID, Address: opts.Address}, index, term)
}

// copyAside copies a directory, and returns when the copy is on disk.
func copyAside(from, to string) error {
	if err := os.Mkdir(to, 0o700); err != nil { // nobody else reads what is in it, whatever the modes there
		return err
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		return err
	}
	d, err := os.Open(to)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(d.Fd())), d.Close(), syncDir(filepath.Dir(to)))
}

// AsideName is the name of the copy that Recover makes, beside the log.
func AsideName(dir string, now time.Time) string {
	return fmt.Sprintf("%s.before-recover-%s", filepath.Clean(dir), now.UTC().Format("20060102T150405Z"))
}
