package cluster

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestNoQuorumErrorNamesUnreachableServers(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		hearEachOther(a, b, c)
		b.cut(true)
		c.cut(true)
		a.until("both are unreachable", func(*state.View) bool { return len(a.Silent()) == 2 })
		op := label("a", "x", "1")
		op.ID = "1"
		_, err := a.Operate(t.Context(), op)
		if api.KindOf(err) != api.NoQuorum || !strings.Contains(err.Error(), "b, c unreachable") {
			t.Errorf("got %v", err)
		}
	})
}

func TestRemovedNodeReportsIt(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		if got := b.Conditions(); len(got) > 0 {
			t.Errorf("a member has conditions %v", got)
		}
		a.do(api.Operation{Kind: api.OpNodeRemove, Node: "b"})
		b.until("it reports its removal", func(*state.View) bool {
			got := b.Conditions()
			return len(got) == 1 && got[0].ID == catalog.NodeEvicted
		})
	})
}
