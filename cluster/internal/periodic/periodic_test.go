package periodic

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

type testLog struct {
	mu      sync.Mutex
	state   *state.State
	changed chan struct{}
}

func (l *testLog) View() *state.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state.View()
}

func (l *testLog) Changed(after uint64) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state.View().Index > after {
		closed := make(chan struct{})
		close(closed)
		return closed
	}
	return l.changed
}

func (l *testLog) apply(t *testing.T, change state.Change) {
	l.mu.Lock()
	defer l.mu.Unlock()
	command, err := state.Encode(state.Command{Items: []state.Item{{change}}})
	if err == nil {
		_, err = l.state.Apply(l.state.View().Index+1, 1, command)
	}
	if err != nil {
		t.Fatal(err)
	}
	close(l.changed)
	l.changed = make(chan struct{})
}

// expectPasses starts work one second after a full minute, and compares the seconds of its passes in the next 70.
func expectPasses(t *testing.T, w Work, intervals map[int]time.Duration, meanwhile func(), want ...int) {
	t.Helper()
	origin := time.Now()
	time.Sleep(time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), 70*time.Second)
	defer cancel()
	go meanwhile()
	var got []int
	err := w.Run(ctx, func(context.Context, *state.View) (time.Duration, error) {
		second := int(time.Since(origin).Seconds())
		got = append(got, second)
		return intervals[second], nil
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got passes at %v and %v, want %v", got, err, want)
	}
}

func TestIntervalsAreAligned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := Totals()["aligned"].Runs
		w := Work{Name: "aligned", Interval: 30 * time.Second, Delay: 2 * time.Second}
		expectPasses(t, w, map[int]time.Duration{30: 4 * time.Second}, func() {}, 3, 30, 32, 60)
		if got := Totals()["aligned"].Runs - before; got != 4 {
			t.Errorf("counted %d runs", got)
		}
	})
}

func TestOnlyWatchedTablesAndEventsWakeWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &testLog{state: state.New(), changed: make(chan struct{})}
		log.apply(t, state.Set("n1", state.Node{}))
		signal := NewSignal()
		w := Work{Log: log, WakesOn: Tables("nodes"), Event: signal.Event, Pause: 5 * time.Second}
		expectPasses(t, w, nil, func() {
			time.Sleep(10 * time.Second)
			log.apply(t, state.Set("net", state.Network{}))
			time.Sleep(10 * time.Second)
			log.apply(t, state.Set("n2", state.Node{}))
			time.Sleep(time.Second)
			signal.Set()
		}, 1, 21, 26)
	})
}

func TestExactWorkKeepsItsDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &testLog{state: state.New(), changed: make(chan struct{})}
		w := OnChange("exact", log)
		w.Calls = make(Calls)
		intervals := map[int]time.Duration{1: 7 * time.Second, 20: 7 * time.Second}
		expectPasses(t, w, intervals, func() {
			time.Sleep(19 * time.Second)
			log.apply(t, state.Set("net", state.Network{}))
			time.Sleep(20 * time.Second)
			w.Calls.Post(t.Context(), func() { intervals[40] = 3 * time.Second })
		}, 1, 8, 20, 27, 40, 43)
	})
}

func TestOnlyAZeroDeadlineMeansNever(t *testing.T) {
	now := time.Now()
	for deadline, want := range map[time.Time]time.Duration{
		{}: 0, now: time.Millisecond, now.Add(-time.Hour): time.Millisecond, now.Add(time.Hour): time.Hour,
	} {
		if got := Left(now, deadline); got != want {
			t.Errorf("until %v: got %v, want %v", deadline, got, want)
		}
	}
}

func TestHangingPassDelaysNeitherOtherWorkNorTheExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := make(chan struct{})
		defer close(disk)
		ctx, cancel := context.WithCancel(t.Context())
		var hanging sync.WaitGroup
		hanging.Go(func() { Work{Interval: time.Second, MayHang: true}.Do(ctx, func(*state.View) { <-disk }) })
		expectPasses(t, Work{Interval: 30 * time.Second}, nil, func() {}, 1, 30, 60)
		cancel()
		hanging.Wait()
	})
}

func TestFailedPassEndsTheWork(t *testing.T) {
	failure := errors.New("failed")
	for _, mayHang := range []bool{false, true} {
		pass := func(context.Context, *state.View) (time.Duration, error) { return 0, failure }
		if err := (Work{MayHang: mayHang}).Run(t.Context(), pass); !errors.Is(err, failure) {
			t.Errorf("got %v", err)
		}
	}
}
