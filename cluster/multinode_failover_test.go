package cluster

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/fixtures/kit/bubble"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// inBubble runs a test of whole nodes whose clock stands still while anybody works, and jumps to the next timer when all wait. It ends only when all that the nodes started
// has ended.
func inBubble(t *testing.T, test func(t *testing.T, w *world)) {
	t.Parallel()
	if _, err := builtin(); err != nil { // it belongs to no bubble
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		// This runs last. memberlist's shutdown leaves a probe to time out, and the clock stops with the test.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		test(t, newWorldOn(t, bubble.New()))
	})
}

// cut cuts a machine off from all others, or mends that.
func (m *machine) cut(cut bool) {
	do := m.w.net.Mend
	if cut {
		do = m.w.net.Cut
	}
	do(m.address, "")
	do("", m.address)
}

// Three servers join and agree. Whoever leads is cut off, again and again: another one leads within 3 s, the log says who is gone, and who is back when the way is mended.
func TestBubbleLeaderLoss(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		b.do(label("c", "x", "1"))
		all := []*machine{a, b, c}
		hearEachOther(all...)
		leads := func(but *machine) *machine {
			at := -1
			wait.Until(t, 3*time.Second, "a leader", func() bool {
				at = slices.IndexFunc(all, func(m *machine) bool { _, leads := m.cfg.Store.Leading(); return leads && m != but })
				return at >= 0
			})
			return all[at]
		}
		for i := range 5 {
			old := leads(nil)
			old.cut(true)
			for _, m := range all {
				if m != old {
					m.do(label("c", "x", strconv.Itoa(i))) // who asks meanwhile does not notice
					break
				}
			}
			next := leads(old)
			gone := func(v *state.View) bool { e, _ := v.Nodes.Get(old.id()); return e.Value.Gone != nil }
			next.until("it is gone", gone)
			old.cut(false)
			old.until("it is back", func(v *state.View) bool { return v.Index >= next.View().Index && !gone(v) })
		}
	})
}

// split cuts the network between two groups of machines, or mends it.
func (w *world) split(one, other []*machine, cut bool) {
	do := w.net.Mend
	if cut {
		do = w.net.Cut
	}
	for _, a := range one {
		for _, b := range other {
			do(a.address, b.address)
			do(b.address, a.address)
		}
	}
}

// agree waits until machines hold the same facts, none of whose nodes is gone.
func agree(all ...*machine) {
	all[0].w.t.Helper()
	for _, m := range all {
		m.until("it holds what the others do, and nobody is gone", func(v *state.View) bool {
			for _, e := range v.Nodes.All() {
				if e.Value.Gone != nil {
					return false
				}
			}
			for _, o := range all {
				if ov := o.View(); ov.Index != v.Index || ov.Hash() != v.Hash() {
					return false
				}
			}
			return true
		})
	}
}

// The side with most of the servers goes on, and the other one refuses in words, although it has the one who led. When the network is whole, all hold what the larger side
// decided.
func TestBubblePartition(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		d := a.join("d", state.RoleWorker)
		agree(a, b, c, d)
		few, many := []*machine{a, d}, []*machine{b, c}
		w.split(few, many, true)
		lost := label("a", "side", "few")
		lost.ID = api.NewRequestID()
		for _, m := range few {
			ctx, cancel := context.WithTimeout(t.Context(), soon)
			_, err := m.Operate(ctx, lost)
			want := api.NoQuorum
			if m == a { // it led, and began with it
				want = api.Unknown
			}
			if api.KindOf(err) != want || ctx.Err() != nil {
				t.Errorf("a write on %s, with one server of three: %v", m.name, err)
			}
			cancel()
		}
		for _, m := range few {
			began := time.Now()
			if _, err := m.Operate(t.Context(), lost); api.KindOf(err) != api.NoQuorum || time.Since(began) > 2*time.Second {
				t.Errorf("another write on %s, which has heard of no leader for a while, fails after %s: %v", m.name, time.Since(began), err)
			}
		}
		c.do(label("a", "side", "many"))
		c.until("who is on the other side is gone", func(v *state.View) bool {
			e, _ := v.Nodes.Get(a.id())
			return e.Value.Gone != nil
		})
		w.split(few, many, false)
		agree(a, b, c, d)
		if e, _ := a.View().Nodes.Get(a.id()); e.Value.Labels["side"] != "many" {
			t.Errorf("after the split, a has the labels %v", e.Value.Labels)
		}
	})
}

// An agent that is stopped has a minute to come back. After that it is gone, until it is there again.
func TestBubbleLeaveAndReturn(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		hearEachOther(a, b, c)
		gone := func() bool { e, _ := a.View().Nodes.Get(c.id()); return e.Value.Gone != nil }

		c.stop()
		time.Sleep(nodes.LeftGrace / 2)
		if gone() {
			t.Error("c is gone before its time is up")
		}
		c.start()
		agree(a, b, c)

		c.stop()
		time.Sleep(nodes.LeftGrace)
		a.until("c is gone", func(*state.View) bool { return gone() })
		a.do(label("c", "x", "1"))
		c.start()
		agree(a, b, c)
	})
}

// A node that comes back over a slow way takes its replica for whole only when it has what was decided meanwhile: until then it would start tasks that were replaced.
func TestBubbleSlowReturn(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a long period, which takes seconds of CPU time")
	}
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		b.stop()
		for i := range 600 {
			long := label("a", "x", strconv.Itoa(i))
			for j := range 8 {
				long.Labels["long"+strconv.Itoa(j)] = strings.Repeat(strconv.Itoa(i%10), 250)
			}
			a.do(long)
		}
		decided := a.View().Index
		w.net.Limit(a.address, b.address, 100_000)
		began := time.Now()
		b.start()
		for !b.member.IsCaughtUp() { // a fixed short interval: the index must be right at the first moment of being caught up
			time.Sleep(10 * time.Millisecond)
		}
		if at := b.View().Index; at < decided {
			t.Errorf("after %s, b goes by entry %d; %d were decided before it came back", time.Since(began), at, decided)
		}
		if took := time.Since(began); took < membership.CatchUpTimeout {
			t.Errorf("it took %s: the way was not slow enough for this test", took)
		}
	})
}

// A node that was away for long is told at once what was decided meanwhile.
func TestBubbleQuickReturn(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		b.stop()
		a.do(label("a", "x", "1"))
		time.Sleep(5 * time.Minute)
		decided := a.View().Index
		began := time.Now()
		b.start()
		b.until("it has what was decided", func(v *state.View) bool { return v.Index >= decided })
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("it took %s", took)
		}
	})
}

// Each agent is replaced by the next one, the one that leads too, while a person goes on to write. Nobody is taken for gone, and no word is lost.
func TestBubbleRollingRestart(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		all := []*machine{a, b, c}
		hearEachOther(all...)
		for i, m := range all {
			next := all[(i+1)%len(all)]
			m.stop()
			next.do(label("c", m.name, "stopped"))
			m.start()
			m.do(label("c", m.name, "started"))
			hearEachOther(all...)
			agree(all...)
		}
		e, _ := a.View().Nodes.Get(c.id())
		if want := map[string]string{"a": "started", "b": "started", "c": "started"}; !maps.Equal(e.Value.Labels, want) {
			t.Errorf("the labels are %v, want %v", e.Value.Labels, want)
		}
		for _, e := range a.View().Events.All() {
			if e.Value.Kind == string(plan.ActGone) || e.Value.Kind == string(plan.ActStuck) {
				t.Errorf("it was said: %s", e.Value.Reason)
			}
		}
	})
}

// All agents are restarted at nearly the same time, and one takes longer. Those who are back never heard it say goodbye, and give it the same minute. One that never comes is gone then.
func TestBubbleRestartOfAll(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a long period, which takes seconds of CPU time")
	}
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		hearEachOther(a, b, c)
		gone := func(v *state.View) bool { e, _ := v.Nodes.Get(b.id()); return e.Value.Gone != nil }
		for _, comes := range []bool{true, false} {
			a.stop()
			b.stop()
			a.start()
			c.stop()
			c.start()
			time.Sleep(nodes.LeftGrace / 2)
			a.do(label("c", "x", "1"))
			if gone(a.View()) {
				t.Fatal("b is gone before its time is up")
			}
			if comes {
				b.start()
				hearEachOther(a, b, c)
				agree(a, b, c)
			}
		}
		time.Sleep(nodes.LeftGrace)
		a.until("b is gone", gone)
	})
}

// The authority's key is in other hands. One command ends the trust in it, with no day to wait: also while a rotation is under way, and whoever is up stays. A machine that
// was away is a stranger, and its name is told.
func TestBubbleStolenAuthority(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a long period, which takes seconds of CPU time")
	}
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		d, e := a.join("d", state.RoleWorker), a.join("e", state.RoleWorker)
		hearEachOther(a, b, c, d, e)
		e.cut(true)
		a.until("e is gone", func(v *state.View) bool { n, _ := v.Nodes.Get(e.id()); return n.Value.Gone != nil })
		for _, underway := range []bool{false, true} {
			if underway {
				a.do(api.Operation{Kind: api.OpRotate, What: api.RotateAuthority})
			}
			stolen, err := a.member.CA(a.View())
			if err != nil {
				t.Fatal(err)
			}
			seen := a.word(state.RoleServer)
			began := time.Now()
			res := d.do(api.Operation{Kind: api.OpRotate, What: api.RotateAuthority, Force: true})
			t.Logf("after %s: %s", time.Since(began), res.Message)
			if !strings.HasSuffix(res.Message, "join them again: e") {
				t.Errorf("the answer does not end with who was away: %s", res.Message)
			}
			thief, err := stolen.Enroll(c.id(), trust.RoleServer, w.wall())
			if err != nil {
				t.Fatal(err)
			}
			agreeBut(e, a, b, c, d)
			if _, still := a.View().Tokens.Get(seen.ID()); still {
				t.Error("a join token is good that was made before")
			}
			for _, m := range []*machine{a, b, c, d} {
				if n := len(m.member.Port().Identity().Roots().Fingerprints()); n != 1 {
					t.Errorf("%s trusts %d roots", m.name, n)
				}
				if _, err := thief.WithRoots(m.member.Port().Identity().Roots()); trust.CodeOf(err) != trust.CodeOtherCluster {
					t.Errorf("what the stolen key signs is good on %s: %v", m.name, err)
				}
				for _, o := range []*machine{a, b, c, d} {
					if o == m {
						continue
					}
					conn, err := m.member.Port().Dial(t.Context(), membership.ProtoNode, o.at(o.port), o.id())
					if err != nil {
						t.Fatalf("%s to %s: %v", m.name, o.name, err)
					}
					conn.Close()
				}
			}
		}
		e.cut(false)
		_, err := e.member.Port().Dial(t.Context(), membership.ProtoNode, a.at(a.port), a.id())
		refused(t, "the machine that was away", err, trust.CodeOtherCluster, "join the node again with a token")
		time.Sleep(time.Minute)
		if n, _ := a.View().Nodes.Get(e.id()); n.Value.Gone == nil {
			t.Error("the machine that was away is taken for a node that can get tasks")
		}
		outside := func(m *machine, want string) {
			t.Helper()
			op := label("a", "x", "1")
			op.ID = api.NewRequestID()
			_, err := m.Operate(t.Context(), op)
			for _, err := range []error{err, m.Consistent(t.Context())} {
				if api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), want) {
					t.Errorf("who asks on %s is told: %v", m.name, err)
				}
			}
		}
		outside(e, "the cluster's CA was replaced while this node was offline")
		d.cut(true)
		a.do(api.Operation{Kind: api.OpNodeRemove, Node: "d", Force: true})
		time.Sleep(time.Minute)
		d.cut(false)
		time.Sleep(time.Minute)
		outside(d, "this node was removed from the cluster")
		a.do(api.Operation{Kind: api.OpNodeRemove, Node: "e", Force: true})
		a.join("f", state.RoleWorker)
	})
}

// The trust in the old authority ends once, however often the request is sent, and never before the nodes that are up have certificates of the new one. From then on nobody gets a
// certificate for one of the old: it may be made with a stolen key.
func TestBubbleAuthorityInSteps(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		roots := func() []trust.Fingerprint {
			r, err := membership.Roots(a.View())
			if err != nil {
				t.Fatal(err)
			}
			return r.Fingerprints()
		}
		replace := api.Operation{ID: "1", Kind: api.OpRotate, What: api.RotateAuthority, Force: true}
		a.do(replace)
		once := roots()
		if res := a.do(replace); !res.Again || !slices.Equal(roots(), once) || len(once) != 1 {
			t.Errorf("the same request again: %+v, roots %v, then %v", res, once, roots())
		}

		replace.ID = "2"
		if _, err := a.operateWithRetry(t.Context(), replace); api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), "no CA rotation is in progress") {
			t.Errorf("an end without a beginning, as by an older gitopsd: %v", err)
		}
		stolen, err := a.member.CA(a.View())
		if err != nil {
			t.Fatal(err)
		}
		b.cut(true)
		a.do(api.Operation{Kind: api.OpRotate, What: api.RotateAuthority})
		e, _ := a.View().Nodes.Get(b.id())
		e.Value.Version = "0.9.0" // as the thief could say for it
		if _, err := a.propose(t.Context(), state.Command{Actor: "node/" + b.id(), Items: []state.Item{{state.Put(b.id(), e.Version, e.Value)}}}); err != nil {
			t.Fatal(err)
		}
		asThief(a, stolen, b.id(), func(thief *trust.Port) {
			own, err := seal.NewKey()
			if err != nil {
				t.Fatal(err)
			}
			open := func(b []byte) ([]byte, error) {
				return membership.New(nil, membership.Config{ID: thief.Identity().Peer().Node, Key: own}).OpenCertificate(b)
			}
			if id, err := trust.Renew(t.Context(), thief, a.at(a.port), "1.0.0", open); !errors.Is(err, seal.ErrUnreadable) {
				t.Errorf("who has the stolen key and was quicker than b has a new certificate of b: %v, %v", id, err)
			}
		})
		if _, err := a.operateWithRetry(t.Context(), replace); api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), "no new certificate yet") || len(roots()) != 2 {
			t.Errorf("the end comes before b has a new certificate: %v", err)
		}
		forged := trust.Peer{Node: b.id(), Root: once[0]}
		if _, err := (membership.Registrar{Manager: a.member}).Member(t.Context(), forged); err != nil {
			t.Errorf("b can't get its new certificate: %v", err)
		}
		b.cut(false)
		a.until("b has a new certificate", func(v *state.View) bool { up, _, err := membership.Unrenewed(v); return err == nil && len(up) == 0 })
		_, err = (membership.Registrar{Manager: a.member}).Member(t.Context(), forged)
		refused(t, "an old certificate of b", err, trust.CodeOtherCluster, "compromised CA key")
	})
}

// asThief makes connections with a certificate of a node that a stolen key of the authority signed.
func asThief(m *machine, stolen *trust.Authority, node string, do func(*trust.Port)) {
	t := m.w.t
	t.Helper()
	id, err := stolen.Enroll(node, trust.RoleWorker, m.w.wall())
	if err != nil {
		t.Fatal(err)
	}
	x := m.w.machine("thief")
	l, err := x.listen(t.Context(), "tcp", x.at(x.port))
	if err != nil {
		t.Fatal(err)
	}
	port, err := trust.NewPort(trust.Options{Listener: l, Identity: id, Dial: x.dial, Now: m.w.wall}, membership.Routes()...)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	do(port)
}

// A read that asks the leader while that is lost says so, and not which clock ran out; a machine that wants to join then is told to try again, and does with the same token.
func TestBubbleLeaderIsSilent(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		hearEachOther(a, b, c)
		token := a.word(state.RoleWorker)
		a.cut(true)
		if err := b.Consistent(t.Context()); api.KindOf(err) != api.NoQuorum || !strings.Contains(err.Error(), "the leader is not responding") {
			t.Errorf("a read: %v", err)
		}
		b.until("another one leads", func(*state.View) bool { id, _, ok := b.cfg.Store.Leader(); return ok && id != a.id() })
		a.cut(false)
		end(a)
		x := w.machine("x")
		_, err := x.present(c, token, nil)
		if trust.CodeOf(err) == trust.CodeUnavailable {
			time.Sleep(10 * time.Second)
			_, err = x.present(c, token, nil)
		}
		if err != nil {
			t.Errorf("a machine joins: %v", err)
		}
	})
}

// agreeBut waits until machines hold the same facts, while another one is away.
func agreeBut(away *machine, all ...*machine) {
	for _, m := range all {
		m.until("it holds what the others do, but for "+away.name, func(v *state.View) bool {
			for _, o := range all {
				if o.View().Hash() != v.Hash() {
					return false
				}
			}
			return true
		})
	}
}

// A machine that has joined and that no server reaches, as behind a firewall, says so, and goes on when it is reached.
func TestBubbleNobodyReachesIt(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := w.machine("b")
		var err error
		if b.held, err = b.present(a, a.word(state.RoleWorker), nil); err != nil {
			t.Fatal(err)
		}
		var said lines
		w.log = slog.New(slog.NewTextHandler(&said, nil))
		w.net.Cut(a.address, b.address)
		b.start()
		time.Sleep(membership.CatchUpTimeout + time.Second)
		if !said.contain("no server can reach it") || !said.contain("others_reach_it_at="+b.at(b.port)) {
			t.Error("it does not say that no server reaches it")
		}
		w.net.Mend(a.address, b.address)
		agree(a, b)
	})
}

// A node that is heard and that the log does not reach, as its clock is wrong or a firewall keeps the servers out, is stuck, and says why. That is said once, and taken back
// when the log reaches it again.
func TestBubbleLogDoesNotReachIt(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a long period, which takes seconds of CPU time")
	}
	for name, fault := range map[string]func(b *machine, shut *atomic.Bool, on bool){
		"firewall": func(_ *machine, shut *atomic.Bool, on bool) { shut.Store(on) },
		"clock": func(b *machine, _ *atomic.Bool, on bool) {
			b.skew.Store(0)
			if on {
				b.skew.Store(int64(-2 * trust.Backdate))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				a := w.machine("a")
				var shut atomic.Bool
				var b *machine
				dial := a.dial
				a.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
					if shut.Load() && address == b.at(b.port) {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					return dial(ctx, network, address)
				}
				a.start()
				a.leads()
				b = a.join("b", state.RoleWorker)
				record := func() state.Entry[state.Node] { e, _ := a.View().Nodes.Get(b.id()); return e }
				b.stop()
				fault(b, &shut, true)
				b.start()
				a.until("b is stuck", func(*state.View) bool { return record().Value.Stuck != "" })
				a.hears(b.id(), gossip.Here)
				said := record()
				time.Sleep(5 * time.Minute)
				if now := record(); now.Version != said.Version || now.Value.Gone != nil {
					t.Errorf("it was said of b: %+v; and then: %+v", said, now)
				}
				if !strings.Contains(said.Value.Stuck, name) {
					t.Errorf("why b is stuck does not name the %s: %s", name, said.Value.Stuck)
				}
				fault(b, &shut, false)
				a.until("b is as before", func(*state.View) bool { return record().Value.Stuck == "" })
				agree(a, b)
				time.Sleep(time.Minute)
				if e := record(); e.Value.Stuck != "" {
					t.Errorf("b is stuck again: %s", e.Value.Stuck)
				}
			})
		})
	}
}

// A node that was away while the keys of the gossip changed comes back at another address. The gossip knows only the old one: the node told the log of the new one.
func TestBubbleReturnsElsewhere(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		a.hears(b.id(), gossip.Here)
		b.stop()
		a.hears(b.id(), gossip.Left)
		for range 2 {
			a.do(api.Operation{Kind: api.OpRotate, What: api.RotateGossip})
			time.Sleep(10 * time.Second)
		}
		b.address = w.machine("x").address
		began := time.Now()
		b.start()
		agree(a, b)
		if took := time.Since(began); took > membership.CatchUpTimeout/2 {
			t.Errorf("it took %s", took)
		}
	})
}

// lines are what was logged.
type lines struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *lines) contain(part string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), part)
}

func TestBubbleBarrier(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		b.cut(true)
		a.do(label("b", "x", "1"))
		time.AfterFunc(time.Second, func() { b.cut(false) })
		barrier(b, a)
		if e, _ := b.View().Nodes.Get(b.id()); e.Value.Labels["x"] != "1" {
			t.Errorf("after the barrier, b has the labels %v", e.Value.Labels)
		}
	})
}
