package cluster

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// oldFormat is the newest log format that pauses a cluster.
const oldFormat = state.OldestPeerFormat - 1

// oldCluster is a leader of this build and a worker whose record has that format. Its times are virtual.
type oldCluster struct {
	leader, old *machine
	hasRun      atomic.Bool // a feature's controller
	notices     atomic.Int32
}

func newOldCluster(t *testing.T, w *world) *oldCluster {
	c := &oldCluster{leader: w.machine("a"), old: w.machine("old")}
	w.routes = func(m *machine) []api.Route {
		m.Add(feature.Feature{
			Controllers: []control.Controller{control.OnLeader("probe", func(context.Context, control.Leader) error {
				c.hasRun.Store(true)
				return nil
			})},
			Announce: func(context.Context, string, state.Reason) { c.notices.Add(1) },
		})
		return nil
	}
	// A record that never registers keeps the log old until the worker has joined.
	seed := state.Node{Name: "seed", Role: state.RoleWorker, Format: oldFormat, SealKey: c.old.key.Public()}
	c.leader.seedLog(t, state.Set("n-seed", seed))
	c.leader.start()
	time.Sleep(30 * time.Second)
	change, secret, err := newLeader(c.leader.Node, 0).members.NewToken(api.Operation{Role: state.RoleWorker}) // the command is refused
	if err != nil {
		t.Fatal(err)
	}
	c.leader.put(change.Item...)
	token, err := trust.ParseToken(string(secret))
	if err != nil {
		t.Fatal(err)
	}
	c.old.format = oldFormat
	if c.old.held, err = c.old.present(c.leader, token, nil); err != nil {
		t.Fatal(err)
	}
	c.old.start()
	c.leader.until("the worker registers", func(v *state.View) bool { return !v.Nodes.Ref(c.old.id()).Value.Joining() })
	c.leader.put(state.Delete[state.Node]("n-seed", c.leader.View().Nodes.Ref("n-seed").Version))
	return c
}

func (c *oldCluster) expectWait(t *testing.T) {
	t.Helper()
	conditions := c.leader.Conditions()
	if len(conditions) != 1 || conditions[0].ID != catalog.ClusterUpgradePending || !strings.Contains(conditions[0].Next, "on old") {
		t.Fatalf("conditions = %+v", conditions)
	}
	_, err := c.leader.Operate(t.Context(), api.Operation{Kind: api.OpNodeDrain, Node: "old", ID: api.NewRequestID()})
	if api.KindOf(err) != api.Denied || !strings.Contains(err.Error(), "upgrade gitopsd on old") {
		t.Errorf("a command during the wait: %v", err)
	}
	if format := c.leader.View().Format; format != oldFormat || c.hasRun.Load() {
		t.Fatalf("during the wait, the format is %d, and a controller has run: %t", format, c.hasRun.Load())
	}
}

func (c *oldCluster) expectFormat(t *testing.T, format int) {
	t.Helper()
	c.leader.until("the wait ends", func(v *state.View) bool { return v.Format == format && c.hasRun.Load() })
	if conditions := c.leader.Conditions(); len(conditions) > 0 {
		t.Errorf("conditions after the wait = %+v", conditions)
	}
	c.leader.do(api.Operation{Kind: api.OpNodePause, Node: "a"})
}

func TestLeaderWaitsForAReachableOldNode(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		c := newOldCluster(t, w)
		time.Sleep(5 * time.Minute)
		c.expectWait(t)
		c.leader.stop()
		c.leader.start()
		time.Sleep(5 * time.Minute)
		c.expectWait(t)
		if n := c.notices.Load(); n != 1 {
			t.Errorf("two terms sent %d notifications, want 1", n)
		}
		c.old.stop()
		c.old.format = 0
		c.old.start()
		c.expectFormat(t, state.Format)
	})
}

func TestAbsentOldNodeIsLeftBehind(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		c := newOldCluster(t, w)
		c.old.stop()
		time.Sleep(90 * time.Second)
		if c.leader.View().Nodes.Ref(c.old.id()).Value.Gone == nil {
			t.Fatal("liveness is not tracked during the wait")
		}
		c.expectWait(t)
		c.expectFormat(t, state.OldestPeerFormat)
		if n := c.notices.Load(); n != 0 {
			t.Errorf("a wait that ends by itself sent %d notifications", n)
		}
		c.old.format = 0
		c.old.start()
		c.leader.until("it rejoins", func(v *state.View) bool {
			return v.Format == state.Format && v.Nodes.Ref(c.old.id()).Value.Gone == nil
		})
	})
}

func TestRemovingTheOldNodeEndsTheWait(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		c := newOldCluster(t, w)
		c.expectWait(t)
		c.leader.do(api.Operation{Kind: api.OpNodeRemove, Node: "old", Force: true})
		c.expectFormat(t, state.Format)
	})
}
