package selfcheck

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// testLog is a real state machine whose disk can be full.
type testLog struct {
	control.State
	mu     sync.Mutex
	state  *state.State
	isFull atomic.Bool
}

func (l *testLog) Now() plan.Now { return plan.Now{Log: time.Now(), Wall: time.Now()} }

func (l *testLog) View() *state.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state.View()
}

func (l *testLog) Propose(_ context.Context, c state.Command) (state.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.Format, c.At = state.Format, time.Now()
	data, err := state.Encode(c)
	if err != nil || l.isFull.Load() {
		return state.Result{}, errors.Join(err, errors.New("not stored"))
	}
	return l.state.Apply(l.state.View().Index+1, 1, data)
}

func TestFailuresAreReportedWhileTheyLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &testLog{state: state.New()}
		if _, err := log.Propose(t.Context(), state.Command{Items: []state.Item{{state.Set("n1", state.Node{Name: "alpha"})}}}); err != nil {
			t.Fatal(err)
		}
		var isBroken atomic.Bool
		checks := []check{{reason: catalog.NodeDNS, severity: api.SeverityCritical, problem: "fails", run: func(context.Context) error {
			if isBroken.Load() {
				return errors.New("refused\nmore")
			}
			return nil
		}}}
		self, peer := &checker{State: log, node: "n1", checks: checks}, &checker{State: log, node: "n2", checks: checks}
		go self.run(t.Context(), log)
		expectAfter := func(broken bool, d time.Duration, onSelf, onPeer string) {
			t.Helper()
			isBroken.Store(broken)
			time.Sleep(d)
			for c, want := range map[*checker]string{self: onSelf, peer: onPeer} {
				got := ""
				for _, n := range c.notices(log.View()) {
					got += n.Message
				}
				if got != want {
					t.Errorf("%s reports %q, want %q", c.node, got, want)
				}
			}
		}
		const message = "node alpha fails: refused"
		expectAfter(true, grace-time.Second, "", "")
		if expectAfter(false, time.Hour, "", ""); log.View().Index != 1 {
			t.Error("a short failure or an idle node wrote to the log")
		}
		expectAfter(true, 30*time.Second, message, message)
		expectAfter(false, 5*time.Second, "", "")
		log.isFull.Store(true)
		expectAfter(true, 30*time.Second, message, "")
		log.isFull.Store(false)
		expectAfter(true, 5*time.Second, message, message)
	})
}

func TestDiskLimits(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct {
		usage
		want string
	}{
		{usage{size: 4000 * gib, free: 3 * gib}, ""},
		{usage{size: 8 * gib, free: gib}, ""},
		{usage{size: 100 * gib, free: gib}, "has less than 2048MiB free"},
		{usage{size: 100 * gib, free: 4096}, "is full"},
		{usage{size: 100 * gib, free: 50 * gib, inodes: 100}, "has no free inodes"},
		{usage{size: 100 * gib, free: 50 * gib, isReadOnly: true}, "is read-only"},
	} {
		got := ""
		if err := errors.Join(c.full(), c.low()); err != nil {
			got = strings.TrimPrefix(err.Error(), "the file system of  ")
		}
		if got != c.want {
			t.Errorf("%+v: got %q, want %q", c.usage, got, c.want)
		}
	}
	if dir := t.TempDir(); len(disks{dir, dir, dir + "/missing"}.read()) != 1 {
		t.Error("a file system should be listed once")
	}
}
