package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// trio starts three servers that know each other: first the leader. The test is in a bubble: there nobody loses the lead because the machine stalls.
func trio(t *testing.T, w *wires, opts Options) []*running {
	t.Helper()
	var all []*running
	for i := range 3 {
		o := opts
		o.ID, o.Dir, o.Join = fmt.Sprintf("server-%d", i), t.TempDir(), i > 0
		o.Network = w.end(fmt.Sprintf("addr-%d", i))
		all = append(all, start(t, o))
	}
	for _, s := range all[1:] {
		onLeader(t, "server joins", all, func(lead *running) error {
			return lead.PutServer(context.Background(), Server{ID: s.opts.ID, Address: s.opts.Address, Voter: true})
		})
	}
	for _, s := range all { // raft gives no vote to a server that it does not know yet
		wait.Until(t, patience, "all know each other", func() bool { known, err := s.Servers(); return err == nil && len(known) == len(all) })
	}
	lead := onLeader(t, "one leads", all, func(*running) error { return nil })
	return append([]*running{lead}, slices.DeleteFunc(all, func(s *running) bool { return s == lead })...)
}

// onLeader has whichever server leads do something, again until that goes well, and returns it.
func onLeader(t *testing.T, what string, among []*running, do func(lead *running) error) *running {
	t.Helper()
	var lead *running
	wait.Until(t, patience, what, func() bool {
		lead = leaderOf(among...)
		return lead != nil && do(lead) == nil
	})
	return lead
}

// put has whichever server leads take an entry, and returns it.
func put(t *testing.T, n int, among []*running) *running {
	t.Helper()
	return onLeader(t, "an entry is taken", among, func(lead *running) error {
		_, err := lead.Propose(context.Background(), event(n))
		return err
	})
}

func leaderOf(all ...*running) *running {
	for _, s := range all {
		if _, ok := s.Leading(); ok {
			return s
		}
	}
	return nil
}

func TestALeaderOnTheMinoritySideEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		all := trio(t, w, Options{})
		old := all[0]
		old.put(1)
		term, _ := old.Leading()

		// The leader's work ends with its term.
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		began, ended, returned := make(chan uint64, 10), make(chan struct{}, 10), make(chan error, 1)
		go func() {
			returned <- old.Lead(ctx, func(ctx context.Context, term uint64) error {
				began <- term
				<-ctx.Done()
				ended <- struct{}{}
				return nil
			})
		}()
		if got := <-began; got != term {
			t.Errorf("work began in term %d, want %d", got, term)
		}
		w.set(old.opts.Address, true)
		_, err := old.Propose(context.Background(), event(2))
		if !errors.Is(err, ErrUnknown) && !errors.Is(err, ErrNoQuorum) {
			t.Errorf("the first proposal of a leader that was cut off: %v", err)
		}
		<-ended
		if _, err := old.Propose(context.Background(), event(3)); !errors.Is(err, ErrNoQuorum) {
			t.Errorf("a proposal after it stepped down: %v", err)
		}

		// The others go on, and say who leads.
		next := put(t, 4, all[1:])
		other := all[1]
		if other == next {
			other = all[2]
		}
		if _, err := other.Propose(context.Background(), event(5)); !errors.Is(err, ErrNotLeader) {
			t.Errorf("a proposal to a follower: %v", err)
		}
		if id, addr, ok := other.Leader(); !ok || id != next.opts.ID || addr != next.opts.Address {
			t.Errorf("leader is %q at %q, %v", id, addr, ok)
		}

		// Back together: what the old leader decided in its term is stale, and its unknown proposal is applied once at most.
		w.set(old.opts.Address, false)
		var lead *running
		wait.Until(t, patience, "one leads all", func() bool {
			lead = leaderOf(all...)
			if lead == nil {
				return false
			}
			cmd := event(6)
			cmd.Term = term
			res, err := lead.Propose(context.Background(), cmd)
			return err == nil && res.Stale
		})
		lead.put(2)
		wait.Until(t, patience, "all have the same facts", func() bool {
			v := lead.View()
			for _, s := range all {
				if s.View().Index != v.Index || s.View().Hash() != v.Hash() {
					return false
				}
			}
			return v.Events.Len() == 3 || v.Events.Len() == 4 // 1, 2, 4 and perhaps none of 3
		})
		cancel()
		if err := <-returned; err != nil {
			t.Errorf("Lead: %v", err)
		}
	})
}

// A server that was away for longer than the log reaches back gets a snapshot.
func TestALateServerGetsASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		all := trio(t, w, Options{SnapshotEntries: 20})
		away := all[2]
		w.set(away.opts.Address, true)
		n := 0
		for ; n < 200; n++ {
			put(t, n, all[:2])
		}
		seen := away.View().Index
		wait.Until(t, patience, "the log no longer reaches back", func() bool {
			lead := leaderOf(all[:2]...)
			if lead == nil {
				return false
			}
			first, _ := lead.logs.bounds()
			return first > seen+1
		})
		w.set(away.opts.Address, false)
		put(t, n, all[:2])
		wait.Until(t, patience, "it has caught up", func() bool {
			v := all[0].View()
			return away.View().Index == v.Index && away.View().Hash() == v.Hash() && v.Events.Len() == 201
		})
	})
}

// A member keeps its id when its address changes.
func TestServersChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		all := trio(t, w, Options{})
		member := all[2].opts
		for _, want := range []Server{
			{ID: member.ID, Address: member.Address, Voter: false},
			{ID: member.ID, Address: "elsewhere", Voter: false},
		} {
			lead := onLeader(t, "the member changes", all, func(lead *running) error { return lead.PutServer(context.Background(), want) })
			list, err := lead.Servers()
			if err != nil || len(list) != 3 || !slices.Contains(list, want) {
				t.Errorf("servers %v, %v, want %v among them", list, err, want)
			}
		}
		lead := onLeader(t, "the member goes", all, func(lead *running) error { return lead.RemoveServer(context.Background(), member.ID) })
		if list, err := lead.Servers(); err != nil || len(list) != 2 {
			t.Errorf("servers %v, %v", list, err)
		}
	})
}

// A leader that was cut off does not know it for a moment: it answers, but it can't verify that it leads. Who can has all that was committed before in its View, and writes
// nothing for that.
func TestVerify(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		all := trio(t, w, Options{})
		lead, follower := all[0], all[1]
		lead.put(1)
		at := lead.raft.Load().LastIndex()
		if err := lead.Verify(t.Context()); err != nil {
			t.Errorf("the leader: %v", err)
		}
		if now := lead.raft.Load().LastIndex(); now != at {
			t.Errorf("it wrote %d entries", now-at)
		}
		if err := follower.Verify(t.Context()); !errors.Is(err, ErrNotLeader) {
			t.Errorf("a follower: %v", err)
		}
		if age := lead.Age(); age != 0 {
			t.Errorf("the leader's view is %s old", age)
		}
		w.set(lead.opts.Address, true)
		wait.Until(t, patience, "a leader that was cut off to be unable to verify that it leads", func() bool { // the answer to a heartbeat may be under way still
			err := lead.Verify(t.Context())
			return errors.Is(err, ErrNotLeader) || errors.Is(err, ErrNoQuorum)
		})
		wait.Until(t, patience, "the view to be old", func() bool { return lead.Age() > LAN.Lease })
	})
}

// room sets how large the log of a server may become, in bytes; 0 = as it needs.
func (r *running) room(size int) {
	r.t.Helper()
	// within a transaction, which nothing else is at the same time
	if err := r.logs.db.Update(func(*bbolt.Tx) error { r.logs.db.MaxSize = size; return nil }); err != nil {
		r.t.Fatal(err)
	}
}

// A server whose disk got full while nothing was written gets no vote, and the one that votes alone goes on.
func TestNoVoteWithAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		a := start(t, Options{ID: "a", Dir: t.TempDir(), Network: w.end("a")})
		b := start(t, Options{ID: "b", Dir: t.TempDir(), Network: w.end("b"), Join: true})
		wait.Until(t, patience, "a leads", func() bool { _, ok := a.Leading(); return ok })
		member := Server{ID: "b", Address: "b"}
		if err := a.PutServer(t.Context(), member); err != nil {
			t.Fatal(err)
		}
		a.put(1)
		wait.Until(t, patience, "b has the log", func() bool { return b.View().Index == a.View().Index })
		b.room(1)
		for n := 2; b.Fault() == nil; n++ { // pages that are free are filled first
			a.put(n)
			time.Sleep(10 * time.Millisecond)
		}
		member.Voter = true
		if err := a.PutServer(t.Context(), member); err == nil || !strings.Contains(err.Error(), "is not replicating") {
			t.Errorf("a vote for a server with a full disk: %v", err)
		}
		if _, unreached := a.Unreached()["b"]; !unreached {
			t.Error("nobody is told that b does not take the log")
		}
		a.put(1000)
		b.room(0)
		wait.Until(t, patience, "b votes", func() bool { return a.PutServer(t.Context(), member) == nil })
		a.put(1001)
	})
}

// Who leads servers that hear it and have no room for what it decides can be stopped all the same.
func TestALeaderOfFullDisksEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := trio(t, newWires(), Options{})
		for _, s := range all[1:] {
			s.room(1)
		}
		for n, err := 1, error(nil); err == nil; n++ {
			_, err = all[0].Propose(t.Context(), event(n))
		}
		began := time.Now()
		all[0].stop()
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("it ended after %s", took)
		}
	})
}

// A server that led alone for a moment has entries that the others do not have. Where its disk is full just when theirs are to take that place, it follows again once there
// is room.
func TestAnOldLeaderWithAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		all := trio(t, w, Options{})
		old := all[0]
		w.set(old.opts.Address, true)
		if _, err := old.Propose(context.Background(), event(1)); err == nil {
			t.Fatal("a leader that was cut off decided")
		}
		old.room(1)

		large := event(2)
		large.Actor = strings.Repeat("x", 200<<10)
		next := onLeader(t, "the majority decides", all[1:], func(lead *running) error {
			_, err := lead.Propose(context.Background(), large)
			return err
		})
		w.set(old.opts.Address, false)
		wait.Until(t, patience, "the old leader has no room for what was decided", func() bool { return old.Fault() != nil })
		old.room(0)
		wait.Until(t, patience, "it follows again", func() bool { return old.Fault() == nil && old.View().Hash() == next.View().Hash() })
	})
}

// A cluster with nothing to do writes nothing, and its time goes on all the same, also for who leads next. Without a leader it stands still.
func TestLogTimeGoesOnWhileNothingIsWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var passed atomic.Int64
		w := newWires()
		all := trio(t, w, Options{Now: func() time.Time { return time.Now().Add(time.Duration(passed.Load())) }})
		first := all[0]
		first.put(1)
		for _, s := range all {
			wait.Until(t, patience, "all have the entry", func() bool { return s.View().Index == first.View().Index })
		}
		before := first.Now()
		passed.Add(int64(10 * time.Hour))

		next := func(among ...*running) *running {
			var lead *running
			wait.Until(t, patience, "there is a leader", func() bool { lead = leaderOf(among...); return lead != nil })
			return lead
		}
		w.set(first.opts.Address, true)
		second := next(all[1:]...)
		if got := second.Now().Sub(before); got < 10*time.Hour || got > 11*time.Hour {
			t.Errorf("log time went on by %s in 10 hours without an entry", got)
		}

		w.set(second.opts.Address, true)
		for _, s := range all {
			wait.Until(t, patience, "nobody leads", func() bool {
				s.fsm.idleClock.mu.Lock()
				defer s.fsm.idleClock.mu.Unlock()
				return s.fsm.idleClock.since.IsZero()
			})
		}
		passed.Add(int64(100 * time.Hour))
		w.set(first.opts.Address, false)
		w.set(second.opts.Address, false)
		if got := next(all...).Now().Sub(before); got < 10*time.Hour || got > 11*time.Hour {
			t.Errorf("log time went on by %s in 10 hours with a leader and 100 without", got)
		}
	})
}
