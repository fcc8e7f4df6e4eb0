package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// three is a cluster of three servers that vote; the first leads.
func (w *world) three() (a, b, c *machine) {
	w.t.Helper()
	a = w.first("a")
	b, c = a.join("b", state.RoleServer), a.join("c", state.RoleServer)
	awaitThreeVoters(a, b, c)
	return a, b, c
}

func awaitThreeVoters(all ...*machine) {
	for _, m := range all { // who adds a voter knows of it before the others
		m.until("all three vote", func(*state.View) bool {
			list, err := m.cfg.Store.Servers()
			return err == nil && len(list) == 3 && !slices.ContainsFunc(list, func(s store.Server) bool { return !s.Voter })
		})
	}
}

// An operation that is sent again by its id gets the answer of the first time, although what it was about is not there any more.
func TestOperationsThatAreSentAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		a.join("b", state.RoleWorker)
		for _, op := range []api.Operation{
			{Kind: api.OpTokenRemove, Token: a.word(state.RoleWorker).ID()}, {Kind: api.OpNodeDrain, Node: "b"},
			{Kind: api.OpRotate, What: api.RotateAuthority}, {Kind: api.OpRotate, What: api.RotateGossip},
			{Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: "db", Value: []byte("v")}}, {Kind: api.OpSecretRemove, Secret: &api.SecretValue{Name: "db"}},
			{Kind: api.OpRegistryLogin, User: "robot", Secret: &api.SecretValue{Name: "r.example", Value: []byte("v")}},
			{Kind: api.OpRegistryLogout, Secret: &api.SecretValue{Name: "r.example"}},
			{Kind: api.OpNodeRemove, Node: "b", Force: true},
		} {
			op.ID = api.NewRequestID()
			first := a.do(op)
			if again, err := a.Operate(t.Context(), op); err != nil || !again.Again {
				t.Errorf("%s again: %+v, %v; first it was %+v", op.Kind, again, err, first)
			}
		}
	})
}

// Who waits for the leader's loop when the term ends is told that nobody leads, and does not wait on.
func TestWritesThatWaitWhenTheTermEnds(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		hold, taken := make(chan struct{}), make(chan struct{})
		a.requests <- func(*leader) { close(taken); <-hold }
		<-taken
		const writes = 8
		done := make(chan error, writes)
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		for range writes {
			op := label("c", "x", "1")
			op.ID = api.NewRequestID()
			waits := make(chan struct{})
			ctx := noticed{ctx, sync.OnceFunc(func() { close(waits) })}
			go func() {
				_, err := a.Operate(ctx, op)
				done <- err
			}()
			<-waits
		}
		b.stop()
		c.stop()
		a.until("it leads no more", func(*state.View) bool { _, leads := a.cfg.Store.Leading(); return !leads })
		close(hold)
		for range writes {
			if err := <-done; api.KindOf(err) != api.NoQuorum || ctx.Err() != nil {
				t.Errorf("a write in a term that ended: %v", err)
			}
		}
	})
}

// A port of the gossip that another program has for the moment ends nothing.
func TestPortOfTheGossipIsTaken(t *testing.T) {
	w := newWorld(t)
	a := w.first("a")
	taken, err := net.ListenPacket("udp", a.at(a.port+1))
	if err != nil {
		t.Fatal(err)
	}
	a.word(state.RoleWorker)
	<-a.member.GossipStarted()
	taken.Close()
	b := a.join("b", state.RoleWorker)
	a.hears(b.id(), gossip.Here)
}

// An address belongs to one node: a second one there would keep all later ones out of the log.
func TestAddressIsTaken(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		token := a.word(state.RoleWorker)
		_, err := w.machine("x").present(a, token, func(f *membership.Facts) { f.Node.Port = a.at(a.port) })
		refused(t, "an address that is taken", err, trust.CodeRequest, "--advertise")
	})
}

// A node that starts at another address, as one that another lease gave to its machine, tells the leader itself: that looks for it where it was. What people said of it
// meanwhile stays. It may be the address that another one had before.
func TestNodeAtAnotherAddress(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		moves := []*machine{a.join("b", state.RoleServer), a.join("c", state.RoleWorker)}
		end(moves...)
		moves[0].address, moves[1].address = w.machine("x").address, moves[0].address
		for _, m := range slices.Backward(moves) {
			a.do(label(m.name, "rack", "7"))
			m.start()
		}
		for _, m := range moves {
			m.until(m.name+" follows the log there", func(v *state.View) bool {
				e, _ := v.Nodes.Get(m.id())
				return e.Value.Port == m.at(m.port) && e.Value.Incarnation == m.starts && e.Value.Labels["rack"] == "7"
			})
			a.hears(m.id(), gossip.Here)
		}
	})
}

// Two workers that got each other's addresses are let there: each shows its certificate where the other one was. So is one at the address of a worker that is gone.
func TestWorkersSwapAddresses(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b, c, d := a.join("b", state.RoleWorker), a.join("c", state.RoleWorker), a.join("d", state.RoleWorker)
		end(b, c, d)
		b.address, c.address = c.address, b.address
		b.start()
		c.start()
		follows := func(m *machine) {
			t.Helper()
			m.until(m.name+" follows the log there", func(v *state.View) bool {
				e, _ := v.Nodes.Get(m.id())
				return e.Value.Port == m.at(m.port) && e.Value.Incarnation == m.starts
			})
			a.hears(m.id(), gossip.Here)
		}
		follows(b)
		follows(c)
		time.Sleep(nodes.LeftGrace) // simulated; the grace period would use up the deadline below
		a.until("the third is gone", func(v *state.View) bool { e, _ := v.Nodes.Get(d.id()); return e.Value.Gone != nil })
		c.stop()
		c.address = d.address
		c.start()
		follows(c)
	})
}

// So do two of three servers that vote, within 3 s: without them there is no majority that could write down where they are, and they meet by what the gossip says. Neither takes
// itself for the other, whose vote it would count then beside its own.
func TestServersSwapAddresses(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		end(b, c)
		a.until("it says whom it does not hear", func(*state.View) bool {
			return slices.Equal(slices.Sorted(slices.Values(a.Silent())), slices.Sorted(slices.Values([]string{b.id(), c.id()})))
		})
		b.address, c.address = c.address, b.address
		began := time.Now()
		b.start()
		c.start()
		for _, m := range []*machine{b, c} {
			a.hears(m.id(), gossip.Here)
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("they are heard after %s", took)
		}
		for _, m := range []*machine{b, c} {
			a.until(m.name+" is known to be there", func(v *state.View) bool {
				e, _ := v.Nodes.Get(m.id())
				return e.Value.Port == m.at(m.port) && e.Value.Incarnation == m.starts && e.Value.Gone == nil
			})
		}
		end(a) // the others need each other now
		for _, m := range []*machine{b, c} {
			m.until("one of them leads", func(*state.View) bool { _, _, ok := m.cfg.Store.Leader(); return ok })
		}
	})
}

// What the leader was doing when it lost the others may still be done, and is told so. What is asked for after that was not sent to anybody.
func TestOperateWithoutQuorum(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		b.cut(true)
		c.cut(true)
		for value, want := range []api.Kind{api.Unknown, api.NoQuorum} {
			op := label("a", "x", strconv.Itoa(value))
			op.ID = api.NewRequestID()
			if _, err := a.Operate(t.Context(), op); api.KindOf(err) != want {
				t.Errorf("operation %d: %v (kind %d), want kind %d", value, err, api.KindOf(err), want)
			}
		}
		b.cut(false)
		c.cut(false)
	})
}

// A node that was off while the gossip got another key, and that starts before anybody reaches it, gossips with the old one at first, and is heard when the log has brought
// the new one.
func TestGossipKeyIsNewSinceItWasOff(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		d := a.join("d", state.RoleWorker)
		end(c, d)
		a.do(api.Operation{Kind: api.OpRotate, What: api.RotateGossip})
		for _, m := range []*machine{a, b} {
			m.until("all write with the new key", func(v *state.View) bool {
				r, err := m.member.OpenKeyring(v)
				return err == nil && r.Turn == 0 && len(r.Keys) == 1
			})
		}
		for _, m := range []*machine{c, d} {
			m.cut(true)
			m.start()
			m.until("it gossips alone", func(*state.View) bool { return m.member.Gossip() != nil })
			time.Sleep(time.Minute)
			m.cut(false)
		}
		hearEachOther(a, b, c, d)
	})
}

// A copy of a machine takes its place at another address, and is shut down again. The original has an old gossip key,
// and a replica in which its address never changed.
func TestOriginalReturnsAfterItsCopy(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		end(b)
		original, home := t.TempDir(), b.address
		if err := os.CopyFS(original, os.DirFS(b.dir)); err != nil {
			t.Fatal(err)
		}
		b.address = w.machine("copy").address
		b.start()
		a.until("the node has the copy's address", func(v *state.View) bool {
			e, _ := v.Nodes.Get(b.id())
			return e.Value.Port == b.at(b.port) && e.Value.Incarnation == b.starts
		})
		a.do(api.Operation{Kind: api.OpRotate, What: api.RotateGossip})
		a.until("only the new key is left", func(v *state.View) bool {
			r, err := a.member.OpenKeyring(v)
			return err == nil && r.Turn == 0 && len(r.Keys) == 1
		})
		end(b)
		b.dir = original
		b.address = home
		b.start()
		hearEachOther(a, b)
	})
}

// Three servers that all got new addresses go on when two are told where the third is.
func TestServersAtOtherAddresses(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		all := []*machine{a, b, c}
		end(all...)
		for _, m := range all {
			m.address = w.machine("x").address
		}
		a.start()
		for _, m := range all[1:] {
			m.server = a.at(a.port)
			m.start()
		}
		for _, m := range all {
			a.until(m.name+" is found", func(v *state.View) bool {
				e, _ := v.Nodes.Get(m.id())
				return e.Value.Port == m.at(m.port) && e.Value.Incarnation == m.starts && e.Value.Gone == nil
			})
		}
	})
}

// All machines got new addresses, as from a new router: with a majority of the servers the cluster recovers on one, and the others are told where that is.
func TestAllAtOtherAddresses(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		d := a.join("d", state.RoleWorker)
		all := []*machine{a, b, c, d}
		end(all...)
		for _, m := range all {
			m.address = w.machine("x").address
		}
		a.recover()
		a.start()
		a.leads()
		for _, m := range all[1:] {
			m.server = a.at(a.port)
			m.start()
		}
		for _, m := range all[1:] {
			a.until(m.name+" is found", func(v *state.View) bool {
				e, _ := v.Nodes.Get(m.id())
				return e.Value.Port == m.at(m.port) && e.Value.Incarnation == m.starts && e.Value.Gone == nil
			})
		}
		for _, m := range all { // who adds a voter knows of it before the others
			m.until("all three vote", func(*state.View) bool { return slices.Equal(m.votes(), []string{"a", "b", "c"}) })
		}
	})
}

// The only server got another address, as after a restore on another machine, while a worker was off whose certificate has ended since: the leader refuses that one, and so no log
// brings the address. The worker renews at what the gossip hears, or at the server that it was told of.
func TestCertificateEndedAndServerMoved(t *testing.T) {
	for _, told := range []bool{false, true} {
		t.Run(fmt.Sprintf("told of the server %t", told), func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				a := w.first("a")
				b := a.join("b", state.RoleWorker)
				end(a, b)
				a.address = w.machine("x").address
				if told {
					b.address, b.server = w.machine("x").address, a.at(a.port)
				}
				time.Sleep(2 * trust.Life)
				a.start()
				b.start()
				a.until("b has a new certificate", func(v *state.View) bool {
					e, _ := v.Nodes.Get(b.id())
					return e.Value.Incarnation == b.starts && e.Value.Port == b.at(b.port) && e.Value.Certificate.Ends.After(w.wall())
				})
			})
		})
	}
}

// A machine that lost its power after its token was used, and before it had written down what it got, joins with the same token when it is back, days later.
func TestJoinThatWasNotWrittenDown(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b, token := w.machine("b"), a.word(state.RoleWorker)
		first, err := b.present(a, token, nil)
		if err != nil {
			t.Fatal(err)
		}
		w.later(72 * time.Hour)
		a.until("the server's own certificate is in force again", func(*state.View) bool { return a.member.Port().Identity().Peer().NotAfter.After(w.wall()) })
		if err := a.runInLeaderLoop(t.Context(), func(l *leader) error { return l.collectGarbage(t.Context()) }); err != nil {
			t.Fatal(err)
		}
		if b.held, err = b.present(a, token, nil); err != nil || b.held.Peer().Node != first.Peer().Node {
			t.Fatalf("the same token again: %v", err)
		}
		b.start()
		b.until("it has told of itself", func(v *state.View) bool { e, _ := v.Nodes.Get(b.id()); return e.Value.Incarnation > 0 })
		if err := a.runInLeaderLoop(t.Context(), func(l *leader) error { return l.collectGarbage(t.Context()) }); err != nil {
			t.Fatal(err)
		}
		if n := a.View().Tokens.Len(); n != 0 {
			t.Errorf("%d tokens are kept that nobody needs", n)
		}
	})
}

// A machine whose first try to join was lost, and was removed by its name, has the key of that node still. It is told so before its next token is used up: it would be let in as
// a node that all others refuse.
func TestJoinWithTheKeyOfARemovedNode(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := w.machine("b")
		if _, err := b.present(a, a.word(state.RoleWorker), nil); err != nil {
			t.Fatal(err)
		}
		a.do(api.Operation{Kind: api.OpNodeRemove, Node: "b"})
		token := a.word(state.RoleWorker)
		_, err := b.present(a, token, nil)
		refused(t, "the key of a removed node", err, trust.CodeRevoked, "gitopsd teardown")
		if _, err := w.machine("b").present(a, token, nil); err != nil {
			t.Errorf("with another key: %v", err)
		}
	})
}

// Of two servers that each let a machine in at the same moment, neither knowing of the other's, one looks again: the machines would have the same addresses for their tasks.
func TestTwoMachinesAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		var candidates []trust.Candidate
		for _, name := range []string{"x", "y"} {
			facts, err := json.Marshal(membership.Facts{Node: w.machine(name).self(), Overlay: overlayOfTests})
			if err != nil {
				t.Fatal(err)
			}
			candidates = append(candidates, trust.Candidate{Token: a.word(state.RoleWorker), Node: "n-" + name, Name: name, Version: "1.0.0", Facts: facts})
		}
		for view, i := a.View(), 0; i < len(candidates); i++ {
			_, items, err := membership.Registrar{Manager: a.member}.PlanJoin(view, candidates[i])
			if err != nil {
				t.Fatal(err)
			}
			if _, err := a.propose(t.Context(), state.Command{Actor: "test", Items: items}); errors.Is(err, control.ErrConflict) != (i == 1) {
				t.Errorf("machine %d is let in by what was known before: %v", i+1, err)
			}
		}
		if _, err := (membership.Registrar{Manager: a.member}).Admit(t.Context(), candidates[1]); err != nil {
			t.Error(err)
		}
		x, _ := a.View().Nodes.Get("n-x")
		if y, _ := a.View().Nodes.Get("n-y"); y.Value.Block == "" || x.Value.Block == y.Value.Block {
			t.Errorf("the blocks are %q and %q", x.Value.Block, y.Value.Block)
		}
	})
}

// A server that is heard and does not take the log, here as its clock is wrong, gets no vote: with it the one that decides alone could decide nothing more, for good. It gets one
// when it takes the log again.
func TestNoVoteForWhoDoesNotTakeTheLog(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleServer)
		b.skew.Store(int64(3 * trust.Life))
		time.Sleep(2 * time.Minute) // until it closes the connections whose certificates have ended, as it believes
		a.hears(b.id(), gossip.Here)
		c := a.join("c", state.RoleServer)
		for i := range 30 {
			time.Sleep(time.Second)
			a.do(label("c", "x", strconv.Itoa(i)))
		}
		if got := a.votes(); !slices.Equal(got, []string{"a"}) {
			t.Errorf("%v vote", got)
		}
		b.skew.Store(0)
		a.until("all three vote", func(*state.View) bool { return slices.Equal(a.votes(), []string{"a", "b", "c"}) })
		a.do(label("c", "x", "last"))
		_ = c
	})
}

// A server without which nothing could be decided any more is not removed.
func TestServerThatIsNeeded(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		remove := func(by *machine, name, word string) {
			t.Helper()
			_, err := by.Operate(t.Context(), api.Operation{Kind: api.OpNodeRemove, ID: api.NewRequestID(), Node: name, Force: true})
			if api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), word) {
				t.Errorf("%s is removed: %v", name, err)
			}
		}
		a.hears(b.id(), gossip.Here)
		a.hears(c.id(), gossip.Here)
		c.stop()
		a.hears(c.id(), gossip.Left)
		remove(a, "b", "unreachable servers first")
		remove(b, "a", "unreachable servers first")
		a.do(api.Operation{Kind: api.OpNodeRemove, Node: "c", Force: true})
		votes, other := a, b
		a.until("of two servers one votes", func(*state.View) bool {
			list, err := a.cfg.Store.Servers()
			if err != nil || len(list) != 2 || list[0].Voter == list[1].Voter {
				return false
			}
			if i := slices.IndexFunc(list, func(s store.Server) bool { return s.Voter }); list[i].ID == b.id() { // it came to lead meanwhile
				votes, other = b, a
			}
			return true
		})
		other.stop()
		remove(votes, votes.name, "the only voter")
		votes.do(label(votes.name, "x", "1"))
	})
}

// Nor is one where the only other one is heard and does not take the log.
func TestServerThatIsNeededByTheLog(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a long period, which takes seconds of CPU time")
	}
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		hearEachOther(a, b, c)
		c.skew.Store(int64(3 * trust.Life))
		time.Sleep(2 * time.Minute) // until it closes the connections whose certificates have ended, as it believes
		remove := api.Operation{Kind: api.OpNodeRemove, ID: api.NewRequestID(), Node: "b", Force: true}
		if _, err := a.Operate(t.Context(), remove); api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), "replication to c") {
			t.Errorf("b is removed: %v", err)
		}
		c.skew.Store(0)
		a.until("the log reaches c", func(*state.View) bool { return len(a.cfg.Store.Unreached()) == 0 })
		a.do(remove)
		a.do(label("c", "x", "1"))
	})
}
