package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	leaserules "github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const idleTime = 10 * time.Minute

// The node has had a join token, so its port is open from the start, as it is with an access token.
func TestNodesJoinAnIdleLoneNode(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		unused := a.word(state.RoleServer)
		e, _ := a.View().Tokens.Get(unused.ID())
		a.put(state.Delete[state.Token](unused.ID(), e.Version))
		a.stop()
		a.start()
		time.Sleep(idleTime)
		if a.member.Port() == nil || a.member.Gossip() != nil {
			t.Fatalf("port open: %t, gossip: %t; want only the port", a.member.Port() != nil, a.member.Gossip() != nil)
		}

		token := a.word(state.RoleWorker)
		synctest.Wait()
		if a.member.Gossip() == nil {
			t.Fatal("a node can join, but there is no gossip")
		}
		b := a.joinWith("b", token)
		hearEachOther(a, b)
		b.cut(true)
		wait.Until(t, gossip.LAN.Gone+3*gossip.LAN.Beat, "b is gone", func() bool {
			return a.View().Nodes.Ref(b.id()).Value.Gone != nil
		})
	})
}

func TestServersThatJoinAnIdleLoneNodeReplaceIt(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		time.Sleep(idleTime)
		b := a.join("b", state.RoleServer)
		c := a.join("c", state.RoleServer)
		awaitThreeVoters(a, b, c)
		time.Sleep(5 * time.Second) // new voters shorten their timeouts after a second
		a.cut(true)
		wait.Until(t, 3*time.Second, "a new leader", func() bool {
			_, bLeads := b.cfg.Store.Leading()
			_, cLeads := c.cfg.Store.Leading()
			return bLeads || cLeads
		})
	})
}

// The keeper's part is in package lease.
func TestFirstExclusiveTaskOfAnIdleNodeGetsItsLeaseAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		var err error
		if w.leases, err = lease.Open(t.TempDir()); err != nil {
			t.Fatal(err)
		}
		w.noWorkers = true
		a := w.first("a")
		time.Sleep(idleTime)
		asked := lease.Now()
		a.exclusives(a)
		synctest.Wait()
		left := w.leases.Left(state.TaskID("shop", "web", 1, 1))
		if left > leaserules.LeaseTime || left < leaserules.LeaseTime-(lease.Now()-asked) {
			t.Errorf("the lease lasts %s, want %s from the request on", left, leaserules.LeaseTime)
		}
	})
}
