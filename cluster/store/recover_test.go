package store

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// mark is an entry that tells of itself.
func mark(n int) []state.Item { return event(n).Items }

// One of three servers survives, without what the other two decided after it was cut off. It goes on alone. Then the other two come back at the same time, where they do not
// reach it, and go on as the cluster that they were; as soon as they hear it, they follow it: all have the same facts, and nothing of what was decided without it is left.
func TestRecoverFromOneSurvivor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		all := trio(t, w, Options{})
		var lead *running
		for n := range 20 {
			lead = put(t, n, all)
		}
		survivor := all[2]
		wait.Until(t, patience, "the survivor has all", func() bool { return survivor.View().Index == lead.View().Index })
		w.set(survivor.opts.Address, true)
		for n := range 7 {
			put(t, 100+n, all[:2])
		}
		wait.Until(t, patience, "both others have it", func() bool { return all[1].View().Index == all[0].View().Index })
		var opts []Options
		for _, s := range all {
			s.stop()
			opts = append(opts, s.opts)
		}
		again := func(i int) *running {
			o := opts[i]
			o.Join, o.Network = true, w.end(o.Address)
			return start(t, o)
		}

		s, err := OpenSurvivor(opts[2])
		if err != nil {
			t.Fatal(err)
		}
		before := s.View()
		if got := s.Members(); len(got) != 3 || !got[2].Voter || before.Events.Len() != 20 {
			t.Fatalf("the survivor knows of %v, and has %d entries", got, before.Events.Len())
		}
		aside := AsideName(opts[2].Dir, time.Unix(0, 0))
		if err := s.Recover(aside, mark(50)); err != nil {
			t.Fatal(err)
		}
		s.Close()
		kept := opts[2]
		kept.Dir, kept.Join = aside, true
		old, err := OpenSurvivor(kept)
		if err != nil || len(old.Members()) != 3 || old.View().Hash() != before.Hash() {
			t.Errorf("the copy is not what was there before: %v", err)
		}
		old.Close()
		if info, err := os.Stat(aside); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("others may read the copy: %v, %v", info.Mode(), err)
		}

		alone := again(2)
		wait.Until(t, patience, "the survivor leads", func() bool { return leaderOf(alone) != nil })
		alone.put(51)
		if v := alone.View(); v.Events.Len() != 22 || v.Index <= before.Index+leap {
			t.Errorf("it has %d entries and is at %d, it was at %d", v.Events.Len(), v.Index, before.Index)
		}

		back := []*running{again(0), again(1)}
		wait.Until(t, patience, "the others go on as they were", func() bool { return leaderOf(back...) != nil })
		leaderOf(back...).put(60)
		w.set(survivor.opts.Address, false)
		for _, b := range back {
			wait.Until(t, patience, "it is a member again", func() bool {
				return alone.PutServer(context.Background(), Server{ID: b.opts.ID, Address: b.opts.Address}) == nil
			})
		}
		wait.Until(t, patience, "all have the facts of the survivor", func() bool {
			want := alone.View()
			return leaderOf(alone) != nil && back[0].View().Hash() == want.Hash() && back[1].View().Hash() == want.Hash()
		})
		alone.put(52)
		wait.Until(t, patience, "they follow it", func() bool {
			return back[0].View().Hash() == alone.View().Hash() && back[1].View().Hash() == alone.View().Hash()
		})
		for _, b := range back {
			if b.View().Events.Len() != 23 {
				t.Errorf("%s has %d entries", b.opts.ID, b.View().Events.Len())
			}
		}
		want := alone.View().Hash()
		for i := range opts { // and what is on their disks is the same
			[]*running{back[0], back[1], alone}[i].stop()
			if s, err := OpenSurvivor(opts[i]); err != nil || s.View().Hash() != want {
				t.Errorf("after a restart %s has other facts: %v", opts[i].ID, err)
			} else {
				s.Close()
			}
		}
	})
}

// An entry that the survivor has, and may be the only one to have, is kept.
func TestRecoverKeepsWhatMayBeCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		all := trio(t, w, Options{})
		all[0].put(1)
		w.set(all[0].opts.Address, true) // at once: it takes a proposal only for as long as it believes that it leads
		if _, err := all[0].Propose(t.Context(), event(2)); !errors.Is(err, ErrUnknown) && !errors.Is(err, ErrNoQuorum) {
			t.Fatalf("a proposal that nobody else got: %v", err)
		}
		all[0].stop()
		s, err := OpenSurvivor(all[0].opts)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if s.View().Events.Len() != 2 || s.Uncertain() == 0 {
			t.Errorf("it has %d entries, of which %d are uncertain", s.View().Events.Len(), s.Uncertain())
		}
	})
}

func TestBeginFromFacts(t *testing.T) {
	old := start(t, Options{Dir: t.TempDir()})
	wait.Until(t, patience, "it leads", func() bool { return leaderOf(old) != nil })
	old.put(1)
	opts := Options{Dir: filepath.Join(t.TempDir(), "log"), ID: "n2"}
	if err := Begin(opts, state.Fork(old.View())); err != nil {
		t.Fatal(err)
	}
	if err := Begin(opts, state.Fork(old.View())); err == nil || !strings.Contains(err.Error(), "a log already exists") {
		t.Errorf("a second log in the same directory: %v", err)
	}
	s := start(t, opts)
	wait.Until(t, patience, "it leads", func() bool { return leaderOf(s) != nil })
	s.put(2)
	if v := s.View(); v.Events.Len() != 2 || v.Index < leap {
		t.Errorf("it has %d entries and is at %d", v.Events.Len(), v.Index)
	}
}

func TestNoSurvivor(t *testing.T) {
	if _, err := OpenSurvivor(Options{Dir: t.TempDir(), ID: "n1"}); err == nil || !strings.Contains(err.Error(), "log.db not found") {
		t.Errorf("an empty directory: %v", err)
	}
}

// Workers that followed one restore must follow a later one. That includes backups of a cluster that
// was itself recovered moments before, whose term and index are already close to the clock.
func TestLaterRestoreOvertakesEarlierOne(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	restore := func(backup *state.View, after time.Duration) *state.View {
		t.Helper()
		opts := Options{Dir: t.TempDir(), ID: "n1", Now: func() time.Time { return now.Add(after) }}
		facts := state.Fork(backup)
		if err := Begin(opts, facts); err != nil {
			t.Fatal(err)
		}
		return facts.View()
	}
	facts := state.New()
	data, _ := state.Encode(state.Command{At: now})
	if _, err := facts.Apply(1, 1, data); err != nil {
		t.Fatal(err)
	}
	original := facts.View()
	recovered, aheadOfClock := restore(original, 0), restore(original, time.Hour)
	for name, backups := range map[string][2]*state.View{
		"never recovered":          {original, original},
		"just recovered":           {recovered, recovered},
		"ahead of the clock":       {aheadOfClock, aheadOfClock},
		"second backup is earlier": {recovered, original},
	} {
		first, second := restore(backups[0], time.Minute), restore(backups[1], time.Minute+10*time.Second)
		const written = 10_000 // by the first cluster, in the 10 s between the restores
		if second.Term <= first.Term+written || second.Index <= first.Index+written {
			t.Errorf("%s: first at term %d, index %d; second at term %d, index %d",
				name, first.Term, first.Index, second.Term, second.Index)
		}
	}
}

func TestWorkerFollowsTheSecondRestoreOfABackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(leapsFrom.AddDate(6, 0, 0)))
		w := newWires()
		worker := start(t, Options{Dir: t.TempDir(), ID: "worker", Address: "worker", Join: true, Network: w.end("worker")})
		restore := func(id string, backup *state.View, entries int) *state.View {
			opts := Options{Dir: t.TempDir(), ID: id, Address: id, Network: w.end(id)}
			if err := Begin(opts, state.Fork(backup)); err != nil {
				t.Fatal(err)
			}
			server := start(t, opts)
			defer server.stop()
			wait.Until(t, patience, "the worker is added", func() bool {
				return server.PutServer(t.Context(), Server{ID: "worker", Address: "worker"}) == nil
			})
			for n := range entries {
				server.put(entries*100 + n)
			}
			wait.Until(t, patience, "the worker follows "+id, func() bool { return worker.View().Hash() == server.View().Hash() })
			time.Sleep(10 * time.Second)
			return server.View()
		}
		backup := restore("recovered", state.New().View(), 1)
		restore("a", backup, 6)
		restore("b", backup, 2)
	})
}
