package store

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// replayed stops a server and returns the view that its log gives without any other server and without the file "applied".
func (r *running) replayed() *state.View {
	r.t.Helper()
	r.stop()
	if err := os.RemoveAll(filepath.Join(r.opts.Dir, "applied")); err != nil {
		r.t.Fatal(err)
	}
	s, err := Open(Options{Dir: r.opts.Dir, ID: r.opts.ID, Join: true})
	if err != nil {
		r.t.Fatal(err)
	}
	defer s.Close()
	return s.View()
}

// crashCopy returns a copy of the directory as a kill would leave it. The server must be idle.
func (r *running) crashCopy() string {
	r.t.Helper()
	dir := r.t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(r.opts.Dir)); err != nil {
		r.t.Fatal(err)
	}
	return dir
}

func replayedIndex(t testing.TB, dir string) uint64 {
	t.Helper()
	s, err := Open(Options{Dir: dir, ID: "copy", Join: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	return s.View().Index
}

func TestKilledServerReplaysAllThatItHadApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := trio(t, newWires(), Options{})
		for n := range 3 {
			last := all[0].put(n).Index
			for _, s := range all {
				<-s.Changed(last - 1)
				synctest.Wait()
				if got := replayedIndex(t, s.crashCopy()); got != last {
					t.Errorf("%s replayed up to entry %d, but had applied %d", s.opts.ID, got, last)
				}
			}
		}
	})
}

// After a start, Raft passes the old entries to the state again.
func TestRepeatedEntriesDoNotRewindTheNextStart(t *testing.T) {
	dir := t.TempDir()
	first := start(t, Options{Dir: dir})
	old := first.put(1).Index
	last := first.put(2).Index
	first.stop()
	s, err := Open(Options{Dir: dir, ID: "n1"})
	if err != nil {
		t.Fatal(err)
	}
	var entry raft.Log
	if err := s.logs.GetLog(old, &entry); err != nil {
		t.Fatal(err)
	}
	s.fsm.Apply(&entry)
	s.Close()
	if got := replayedIndex(t, dir); got != last {
		t.Errorf("replayed up to entry %d, want %d", got, last)
	}
}

// A copy of a directory in use may have files of different times, and a power cut may leave one incomplete.
func TestAppliedFileOfAnotherLogIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		all := trio(t, w, Options{})
		old := all[0]
		want := old.put(0).Index
		w.set(old.opts.Address, true)
		for n := 1; n <= 5; n++ {
			go old.Propose(t.Context(), event(n))
			time.Sleep(time.Millisecond)
		}
		old.stop()
		contents := map[string][]byte{"empty": nil, "zeros": make([]byte, 16)}
		for n := range 10 {
			lead := put(t, 10+n, all[1:])
			data, err := os.ReadFile(filepath.Join(lead.opts.Dir, "applied"))
			if err != nil {
				t.Fatal(err)
			}
			contents[fmt.Sprint("entry ", lead.View().Index, " of the next leader")] = data
		}
		for name, data := range contents {
			if err := os.WriteFile(filepath.Join(old.opts.Dir, "applied"), data, 0o600); err != nil {
				t.Fatal(err)
			}
			if got := replayedIndex(t, old.opts.Dir); got != want {
				t.Errorf("%s: replayed up to entry %d, want %d", name, got, want)
			}
		}
	})
}

// Released versions write only the commit index, with the next entries. So the newest entry may be missing.
func TestRestartWithoutALeaderReplaysCommittedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := trio(t, newWires(), Options{})
		var want uint64
		for n := range 10 {
			want = all[0].put(n).Index
		}
		last := all[0].put(10).Index
		for _, s := range all {
			wait.Until(t, patience, "the entries are applied", func() bool { return s.View().Index == last })
		}
		for _, s := range all {
			if got := s.replayed().Index; got < want {
				t.Errorf("%s replayed up to entry %d, want %d", s.opts.ID, got, want)
			}
		}
	})
}

func TestRestartReplaysEntriesThatArrivedCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		all := trio(t, w, Options{})
		late := all[2]
		w.set(late.opts.Address, true)
		var want uint64
		for n := range 10 {
			want = all[0].put(n).Index
		}
		w.set(late.opts.Address, false)
		wait.Until(t, patience, "the follower catches up", func() bool { return late.View().Index == want })
		if got := late.replayed().Index; got != want {
			t.Errorf("replayed up to entry %d, want %d", got, want)
		}
	})
}

func TestRestartSkipsUncommittedEntriesOfALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		old := trio(t, w, Options{})[0]
		want := old.put(0).Index
		w.set(old.opts.Address, true)
		for n := 1; n <= 3; n++ {
			go old.Propose(t.Context(), event(n))
			time.Sleep(time.Millisecond)
		}
		if _, last := old.logs.bounds(); last != want+3 {
			t.Fatalf("the log ends at entry %d, want %d", last, want+3)
		}
		old.stop()
		if got := replayedIndex(t, old.opts.Dir); got != want {
			t.Errorf("replayed up to entry %d, want %d", got, want)
		}
	})
}

// A leader's commit index applies only to the entries that the follower accepted with it.
func TestFollowerRecordsTheCommitIndexOfAcceptedEntriesOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		follower := start(t, Options{ID: "b", Dir: t.TempDir(), Network: w.end("b"), Join: true})
		leader := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: plainStream{w.end("a")}, Logger: follower.conf.Logger, Timeout: time.Second,
		})
		defer leader.Close()
		for _, step := range []struct {
			name                               string
			term, prev, prevTerm, last, commit uint64
			accepted                           bool
			want                               uint64
		}{
			{"first entries", 1, 0, 0, 4, 1, true, 1},
			{"a log that does not match", 2, 4, 2, 5, 5, false, 1},
			{"more uncommitted entries", 2, 4, 1, 5, 1, true, 1},
			{"a deposed leader", 1, 5, 2, 6, 6, false, 1},
			{"a commit index beyond the batch", 3, 1, 1, 2, 9, true, 2},
			{"a leader that knows less", 4, 2, 3, 4, 1, true, 2},
		} {
			req := &raft.AppendEntriesRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("a"), Addr: []byte("a")},
				Term:      step.term, PrevLogEntry: step.prev, PrevLogTerm: step.prevTerm, LeaderCommitIndex: step.commit,
			}
			for i := step.prev + 1; i <= step.last; i++ {
				req.Entries = append(req.Entries, &raft.Log{Index: i, Term: step.term, Type: raft.LogNoop})
			}
			var resp raft.AppendEntriesResponse
			if err := leader.AppendEntries("b", "b", req, &resp); err != nil || resp.Success != step.accepted {
				t.Fatalf("%s: accepted = %v, %v", step.name, resp.Success, err)
			}
			if got := follower.logs.committed(); got != step.want {
				t.Errorf("%s: commit index %d, want %d", step.name, got, step.want)
			}
		}
	})
}

// plainStream lets a test send Raft requests of its own.
type plainStream struct{ *end }

func (s plainStream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return s.end.Dial("", string(to), timeout)
}

func TestSnapshotWithNothingNewIsNoWarning(t *testing.T) {
	if !isRoutine("failed to take snapshot", []any{"error", raft.ErrNothingNewToSnapshot}) {
		t.Error("it is logged as a warning")
	}
}

// A build refuses to start from a snapshot of a newer format. From the log alone, it would halt at the first newer entry
// and run the tasks of that time.
func TestANewFormatGetsASnapshot(t *testing.T) {
	s := start(t, Options{Dir: t.TempDir()})
	s.put(1)
	raise := event(2)
	raise.Format = state.Format
	res, err := s.Propose(t.Context(), raise)
	if err != nil {
		t.Fatal(err)
	}
	wait.For(t, patience, func() error {
		if list, err := s.snaps.List(); err != nil || len(list) != 1 || list[0].Index < res.Index {
			return fmt.Errorf("%d snapshots (%w) after the format rose in entry %d", len(list), err, res.Index)
		}
		return nil
	})
}
