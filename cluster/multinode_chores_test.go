package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestOnlyServerIsReplaced(t *testing.T) {
	for _, asked := range []string{"old", "new"} {
		t.Run(asked, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				a := w.first("a")
				b := a.join("b", state.RoleServer)
				hearEachOther(a, b)
				map[string]*machine{"old": a, "new": b}[asked].do(api.Operation{Kind: api.OpNodeRemove, Node: "a"})
				a.stop()
				b.do(label("b", "x", "1"))
				if got := b.votes(); !slices.Equal(got, []string{"b"}) || b.View().Nodes.Len() != 1 {
					t.Errorf("the voters are %v, of %d nodes", got, b.View().Nodes.Len())
				}
			})
		})
	}
}

// The leader may disconnect a removed node before it has replicated the removal to it.
func TestNodeThatMissedItsRemovalConfirmsIt(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		hearEachOther(a, b)
		b.cut(true)
		a.do(api.Operation{Kind: api.OpNodeRemove, Node: "b", Force: true})
		time.Sleep(6 * time.Second) // its registration checks for an eviction in vain, and does not repeat that soon
		b.cut(false)
		if got := b.do(api.Operation{Kind: api.OpNodeRemove, Node: "b"}).Message; !strings.Contains(got, "was removed") {
			t.Errorf("got %q", got)
		}
	})
}

func TestThreeServersShrinkToAFollower(t *testing.T) {
	inBubble(t, func(_ *testing.T, w *world) {
		a, b, c := w.three()
		hearEachOther(a, b, c)
		c.do(api.Operation{Kind: api.OpNodeRemove, Node: "b"})
		b.stop()
		a.until("one server votes", func(*state.View) bool { return len(a.votes()) == 1 })
		c.do(api.Operation{Kind: api.OpNodeRemove, Node: "a"})
		a.stop()
		c.do(label("c", "x", "1"))
	})
}

func TestAllWereOffForFourteenMonths(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		id := b.id()
		a.do(label("b", "disk", "ssd"))
		if _, err := b.present(a, a.word(state.RoleWorker), nil); err == nil {
			t.Error("a node with a valid certificate joined twice")
		}
		b.stop()
		a.stop()
		w.later(426 * 24 * time.Hour)
		a.start()
		a.until("the server has a new certificate", func(v *state.View) bool {
			return v.Nodes.Ref(a.id()).Value.Certificate.Ends.After(w.wall())
		})
		_, err := b.present(a, a.word(state.RoleServer), nil)
		if err == nil || !strings.Contains(err.Error(), "--role worker") {
			t.Errorf("with a server's token: %v", err)
		}
		if b.held, err = b.present(a, a.word(state.RoleWorker), nil); err != nil {
			t.Fatal(err)
		}
		b.start()
		b.until("the worker is back with its record", func(v *state.View) bool {
			e, _ := v.Nodes.Get(id)
			return e.Value.Incarnation == 2 && e.Value.Labels["disk"] == "ssd" && e.Value.Certificate.Ends.After(w.wall())
		})
	})
}
