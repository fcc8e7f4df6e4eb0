package cluster

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// label is an operation that changes one label of a node.
func label(node, key, value string) api.Operation {
	return api.Operation{Kind: api.OpNodeLabel, Node: node, Labels: map[string]string{key: value}, Actor: "ann", From: "192.0.2.7"}
}

// Servers and workers join with tokens and get the log. What a person asks of any of them is done by the leader, is seen on the node that was asked when it answers,
// and is in the history with who did it and where from.
func TestNodesJoinAndForward(t *testing.T) {
	w := newWorld(t)
	a := w.first("a")
	b := a.join("b", state.RoleServer)
	c := b.join("c", state.RoleWorker) // any server takes it in
	for _, m := range []*machine{b, c} {
		m.do(label("a", "by", m.name))
		e, _ := m.View().Nodes.Get(a.id())
		if e.Value.Labels["by"] != m.name {
			t.Errorf("what %s was asked for is not seen there: %v", m.name, e.Value.Labels)
		}
		told := false
		for _, e := range m.View().Events.All() {
			told = told || e.Value.Kind == string(api.OpNodeLabel) && e.Value.Actor == "ann" && e.Value.From == "192.0.2.7"
		}
		if !told {
			t.Errorf("the history on %s does not tell of ann", m.name)
		}
	}
	a.until("all are members of the log, and of two servers one votes", func(v *state.View) bool {
		list, err := a.cfg.Store.Servers()
		votes := 0
		for _, m := range list {
			if m.Voter {
				votes++
			}
		}
		return err == nil && len(list) == 3 && votes == 1
	})
	for name, e := range a.View().Secrets.All() {
		if (e.Value.Keys[c.id()] != nil) != (name[0] != '.' || name == sealedvalues.GossipKeys) {
			t.Errorf("the secret %s is sealed to the worker, or not: %v", name, e.Value.Keys[c.id()] != nil)
		}
		if e.Value.Keys[b.id()] == nil {
			t.Errorf("the secret %s is not sealed to the other server", name)
		}
	}
	hearEachOther(a, b, c)
}

// refused says that something was refused with a code and a word in its sentence.
func refused(t *testing.T, what string, err error, code trust.Code, word string) {
	t.Helper()
	if err == nil || trust.CodeOf(err) != code || !strings.Contains(err.Error(), word) {
		t.Errorf("%s: %v (code %q, want %q and %q)", what, err, trust.CodeOf(err), code, word)
	}
}

// A rejected join reports its reason and does not change the cluster.
func TestMachinesThatAreRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		used := a.word(state.RoleWorker)
		fresh := a.word(state.RoleServer)
		b := w.machine("b")
		var err error
		if b.held, err = b.present(a, used, nil); err != nil {
			t.Fatal(err)
		}
		b.start()
		b.until("b is there", func(v *state.View) bool {
			e, ok := v.Nodes.Get(b.id())
			return ok && e.Value.Incarnation == 1 && e.Value.Certificate != nil
		})
		was := a.View()

		foreign, err := trust.NewAuthority("c-other", w.wall())
		if err != nil {
			t.Fatal(err)
		}
		other, _, err := trust.NewToken(trust.RoleWorker, foreign.Roots(), w.wall().Add(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		unknown, _, err := trust.NewToken(trust.RoleWorker, a.member.Port().Identity().Roots(), w.wall().Add(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			what   string
			token  trust.Token
			change func(*membership.Facts)
			code   trust.Code
			word   string
		}{
			{"a token that another machine used", used, nil, trust.CodeTokenUsed, "node rm"},
			{"a token of another cluster", other, nil, trust.CodeOtherCluster, "token create"},
			{"a token that nobody made", unknown, nil, trust.CodeTokenUnknown, "token create"},
			{"a name that is taken", fresh, func(f *membership.Facts) { f.Node.Name = "b" }, trust.CodeNameTaken, "--name"},
			{"a log that it can't read", fresh, func(f *membership.Facts) { f.Node.Format = state.Format - 1 }, trust.CodeVersion, "install gitopsd 1.0.0"},
			{"another overlay", fresh, func(f *membership.Facts) { f.Overlay = "routes" }, trust.CodeRequest, "--overlay"},
			{"no address", fresh, func(f *membership.Facts) { f.Node.Port = "" }, trust.CodeRequest, "lacks an address"},
			{"an address of another kind", fresh, func(f *membership.Facts) { f.Node.Port = "[fd00::7]:7440" }, trust.CodeRequest, "--advertise"},
			{"no room for its tasks", fresh, func(f *membership.Facts) { f.Taken = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")} }, trust.CodeRequest, "no free address block"},
		} {
			_, err := w.machine("x").present(a, c.token, c.change)
			refused(t, c.what, err, c.code, c.word)
		}
		if _, err = w.machine("x").present(b, fresh, nil); err == nil {
			t.Error("a worker took a machine in")
		} else {
			refused(t, "a worker is asked", err, trust.CodeRole, "join at the address of a server")
		}
		again, err := b.present(a, used, nil)
		if err != nil || again.Peer().Node != b.id() || again.Peer().Role != trust.RoleWorker {
			t.Errorf("the same key with the same token: %v", err)
		}
		w.later(2 * time.Hour)
		_, err = w.machine("x").present(a, fresh, nil)
		refused(t, "a token that has ended", err, trust.CodeTokenExpired, "token create")
		_, err = w.machine("x").present(a, used, nil)
		refused(t, "a token that has ended and was used", err, trust.CodeTokenUsed, "node rm")
		w.later(-2 * time.Hour)
		if now := a.View(); control.TablesChanged(now, was.Index, "tokens", "secrets", "clusters", "removed") || now.Nodes.Len() != 2 {
			t.Error("a refusal changed the log")
		}
	})
}

// A node that is removed is cut off: from the port, the log, the gossip and what is sealed from then on. The gossip's key is another one when that has ended.
func TestNodeIsRemoved(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleServer)
		c := a.join("c", state.RoleWorker)
		a.hears(c.id(), gossip.Here)
		b.hears(c.id(), gossip.Here)
		first, err := a.member.OpenKeyring(a.View())
		if err != nil {
			t.Fatal(err)
		}
		var open []net.Conn
		for _, to := range []*machine{a, b} {
			conn, err := c.member.Port().Dial(t.Context(), membership.ProtoNode, to.at(to.port), to.id())
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, conn)
		}
		began := time.Now()
		b.do(api.Operation{Kind: api.OpNodeRemove, Node: "c", Force: true})
		for _, conn := range open {
			if err := conn.SetReadDeadline(time.Now().Add(soon)); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("a connection of the removed node is open: %v", err)
			}
			conn.Close()
		}
		for _, m := range []*machine{a, b} {
			_, err := c.member.Port().Dial(t.Context(), membership.ProtoNode, m.at(m.port), m.id())
			refused(t, "the removed node calls "+m.name, err, trust.CodeRevoked, "join it with a token")
			_, err = trust.Renew(t.Context(), c.member.Port(), m.at(m.port), "1.0.0", nil)
			refused(t, "the removed node renews at "+m.name, err, trust.CodeRevoked, "join it with a token")
			m.until("the gossip does not know it", func(*state.View) bool {
				return !slices.ContainsFunc(m.member.Gossip().Members(), func(o gossip.Member) bool { return o.ID == c.id() })
			})
			m.until("the gossip's key is another one", func(v *state.View) bool {
				r, err := m.member.OpenKeyring(v)
				return err == nil && len(r.Keys) == 1 && r.Turn == 0 && !slices.Equal(r.Keys[0], first.Keys[0])
			})
			m.until("its key of the overlay is another one", func(v *state.View) bool {
				e, _ := v.Nodes.Get(m.id())
				return e.Value.OverlayKeys == 1
			})
		}
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("it is cut off and has no key any more after %s", took)
		}
		if _, err := c.cfg.Key.Open(mustSecret(t, a.View(), sealedvalues.GossipKeys), c.id()); err == nil {
			t.Error("the removed node opens the new key of the gossip")
		}
		a.until("nothing is sealed to it", func(v *state.View) bool {
			for _, e := range v.Secrets.All() {
				if e.Value.Keys[c.id()] != nil {
					return false
				}
			}
			return true
		})
		a.until("it is no member of the log", func(*state.View) bool {
			list, err := a.cfg.Store.Servers()
			return err == nil && len(list) == 2
		})
		c.stop()
		if _, err := w.machine("c").present(a, a.word(state.RoleWorker), nil); err != nil {
			t.Errorf("its name is not free: %v", err)
		}
		a.hears(b.id(), gossip.Here)
		b.hears(a.id(), gossip.Here)
	})
}

func mustSecret(t *testing.T, v *state.View, name string) state.Secret {
	t.Helper()
	e, ok := v.Secrets.Get(name)
	if !ok {
		t.Fatalf("there is no secret %s", name)
	}
	return e.Value
}

// A request that fails because the leader stopped can be retried with the same ID, and is applied once.
func TestLeaderStopsWhileAWriteIsPending(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		op := label("c", "x", "1")
		b.do(label("c", "x", "0")) // the way is open
		op.ID = api.NewRequestID()
		gone := make(chan struct{})
		go func() {
			defer close(gone)
			a.stop()
		}()
		for deadline := time.Now().Add(soon); ; {
			ctx, cancel := context.WithTimeout(t.Context(), soon)
			_, err := b.Operate(ctx, op)
			cancel()
			if err == nil {
				if _, leads := a.cfg.Store.Leading(); !leads {
					break
				}
				continue // it was too fast: the same again
			}
			if kind := api.KindOf(err); kind != api.NoQuorum && kind != api.Unknown {
				t.Fatalf("while nobody leads: %v (kind %v)", err, kind)
			}
			if time.Now().After(deadline) {
				t.Fatalf("not in time: %v", err)
			}
		}
		<-gone
		if res := c.do(op); !res.Again { // as one whose answer was lost, by another node
			t.Errorf("the same request again: %+v", res)
		}
		for _, m := range []*machine{b, c} {
			m.until("the write is seen", func(v *state.View) bool {
				e, _ := v.Nodes.Get(c.id())
				return e.Value.Labels["x"] == "1"
			})
			times := 0
			for _, e := range m.View().Events.All() {
				if e.Value.Kind == string(api.OpNodeLabel) {
					times++
				}
			}
			if times != 2 {
				t.Errorf("the history on %s has %d changes of labels, not 2", m.name, times)
			}
		}
		a.start() // and is a member again
		a.until("a has told of its start", func(v *state.View) bool {
			e, _ := v.Nodes.Get(a.id())
			return e.Value.Incarnation == 2
		})
		a.do(label("c", "x", "2"))
	})
}

// A single node opens no port. A port in use when the first token is created is reported, and opened once free.
func TestNodeThatIsAlone(t *testing.T) {
	w := newWorld(t)
	a := w.first("a")
	if e, _ := a.View().Nodes.Get(a.id()); e.Value.Port != "" || e.Value.Certificate != nil {
		t.Errorf("it says that it is reached: %+v", e.Value)
	}
	taken, err := net.Listen("tcp", a.at(a.port)) // fails where the node has it
	if err != nil {
		t.Fatal(err)
	}
	gossips, err := net.ListenPacket("udp", a.at(a.port+1))
	if err != nil {
		t.Fatal(err)
	}
	gossips.Close()
	_, err = a.Operate(t.Context(), api.Operation{Kind: api.OpTokenCreate, ID: api.NewRequestID()})
	if api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), "in use") || !strings.Contains(err.Error(), "--bind") {
		t.Errorf("the port is taken: %v", err)
	}
	taken.Close()
	a.until("the port is open", func(*state.View) bool { return a.member.Port() != nil })
	b := a.join("b", state.RoleServer)
	b.do(label("a", "x", "1"))
	if e, _ := b.View().Nodes.Get(a.id()); e.Value.Port != a.at(a.port) {
		t.Errorf("a is reached at %q", e.Value.Port)
	}
}

// Who is on a network of a stack, and is none of its tasks, is told of, and left alone.
func TestStrangerOnANetwork(t *testing.T) {
	a := newWorld(t).first("a")
	if _, err := a.propose(t.Context(), state.Command{Actor: "test", Items: []state.Item{
		{state.Put("shop", 0, state.Stack{Name: "shop"}), state.Put("shop_default", 0, state.Network{Stack: "shop"})}, {state.Put("blog", 0, state.Stack{Name: "blog"})},
	}}); err != nil {
		t.Fatal(err)
	}
	for stack, want := range map[string]int{"": 1, "shop": 1, "blog": 0} {
		got, err := a.live.Drift(t.Context(), stack)
		if err != nil || len(got) != want {
			t.Errorf("drift of %q: %+v, %v", stack, got, err)
		}
		for _, d := range got {
			if d.Task != "shop_default" || d.Stack != "shop" || d.Healed || len(d.Drift) != 1 || d.Drift[0] != (state.Drift{Kind: "stranger", Path: "veth7"}) {
				t.Errorf("drift of %q: %+v", stack, d)
			}
		}
	}
}

// A cluster that was switched off for a week, with all certificates ended, finds together again by itself.
func TestAllWereOffForAWeek(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleServer)
		c := a.join("c", state.RoleWorker)
		all := []*machine{a, b, c}
		for _, m := range all {
			m.stop()
		}
		w.later(7 * 24 * time.Hour)
		for _, m := range all {
			m.start()
		}
		for _, m := range all {
			a.until("the log has the start of "+m.name+", and its new certificate", func(v *state.View) bool {
				e, _ := v.Nodes.Get(m.id())
				return e.Value.Incarnation == 2 && e.Value.Certificate != nil && e.Value.Certificate.Ends.After(w.wall())
			})
		}
		v := a.View()
		if _, last, ok := v.Events.Last(); !ok || last.Value.Reason.ID != catalog.ClusterStandstill || !strings.Contains(last.Value.Reason.Message, "no leader for 168h0m") {
			t.Errorf("the last event is %+v", last.Value)
		}
		if late := w.wall().Sub(api.WallTime(v, v.At)); late.Abs() > time.Minute {
			t.Errorf("what was decided now is told as %s ago", late)
		}
		c.do(label("a", "x", "1"))
		for _, m := range all {
			for _, o := range all {
				if o != m {
					m.hears(o.id(), gossip.Here)
				}
			}
		}
	})
}
