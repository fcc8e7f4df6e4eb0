package cluster

import (
	"bytes"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A worker may say where it is reached, but not that it is where another node is, nor that it has another's key of the overlay: nobody would reach that one any more. And it
// has no server ask all others for files.
func TestWhatAWorkerMayNot(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleServer)
		far := a.join("far", state.RoleWorker)
		defer end(a, b, far)
		a.do(api.Operation{Kind: api.OpRotate, What: api.RotateOverlay})
		b.until("the server has a key of the overlay", func(v *state.View) bool { e, _ := v.Nodes.Get(b.id()); return e.Value.Overlay != "" })
		a.until("the leader knows it", func(v *state.View) bool { e, _ := v.Nodes.Get(b.id()); return e.Value.Overlay != "" })
		server, _ := a.View().Nodes.Get(b.id())
		for what, change := range map[string]func(*state.Node){
			"port":    func(n *state.Node) { n.Port = server.Value.Port },
			"gossip":  func(n *state.Node) { n.Gossip = server.Value.Gossip },
			"overlay": func(n *state.Node) { n.Overlay = server.Value.Overlay },
		} {
			e, _ := a.View().Nodes.Get(far.id())
			next := e.Value
			change(&next)
			cmd := state.Command{Actor: "node/" + far.id(), Items: []state.Item{{state.Put(far.id(), e.Version, next)}}}
			if res, err := a.Propose(t.Context(), far.id(), cmd); api.KindOf(err) != api.Denied {
				t.Errorf("a worker took the %s of a server: %+v, %v", what, res, err)
			}
		}
		none := []string{"sha256:" + strings.Repeat("0", 64)}
		for m, want := range map[*machine]api.Kind{far: api.Denied, b: api.NotFound} {
			c, err := m.member.Client(a.id())
			if err != nil {
				t.Fatal(err)
			}
			if err := c.Keep(t.Context(), none); api.KindOf(err) != want {
				t.Errorf("%s has files kept: %v", m.name, err)
			}
		}
	})
}

// What a node proposes that this build can't read is refused: in the log, it would keep every node from applying anything more, for ever. So does one that was upgraded before the
// leader no harm with what only it knows.
func TestWhatNobodyReadsIsNotLogged(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		far := a.join("far", state.RoleWorker)
		defer end(a, far)
		to, err := far.member.Client(a.id())
		if err != nil {
			t.Fatal(err)
		}
		self, _ := a.View().Nodes.Get(far.id())
		for what, change := range map[string]state.Change{
			"a report":   {Table: "reports", Key: "shop/web.1.1", Object: []byte(`{"phase":"running","since":"the next version"}`), Force: true},
			"an event":   {Table: "events", Key: "1", Object: []byte(`{"kind":"x","colour":"red"}`), Force: true},
			"a volume":   {Table: "volumes", Key: far.id() + "/volume/x", Object: []byte(`[1]`), Force: true},
			"its record": {Table: "nodes", Key: far.id(), Version: self.Version, Object: append(bytes.TrimSuffix(manifest.Canonical(self.Value), []byte("}")), []byte(`,"zeal":1}`)...)},
		} {
			if _, err := to.Propose(t.Context(), state.Command{Actor: "node/" + far.id(), Items: []state.Item{{change}}}); api.KindOf(err) != api.Invalid {
				t.Errorf("%s that makes no sense: %v", what, err)
			}
		}
		if err := a.cfg.Store.Halted(); err != nil {
			t.Errorf("the log is at its end: %v", err)
		}
	})
}

// A worker, a stranger and who has a certificate of another authority get nothing that is not theirs from the port.
func TestCallersThatAreRefused(t *testing.T) {
	w := newWorld(t)
	a := w.first("a")
	c := a.join("c", state.RoleWorker)
	was := a.View()
	to, err := c.member.Client(a.id())
	if err != nil {
		t.Fatal(err)
	}
	e, _ := a.View().Nodes.Get(a.id())
	own, _ := a.View().Nodes.Get(c.id())
	promoted := own.Value
	promoted.Role = state.RoleServer
	for what, change := range map[string]state.Change{
		"another node":   state.Put(a.id(), e.Version, e.Value),
		"its own role":   state.Put(c.id(), own.Version, promoted),
		"a secret":       state.Set("shop/k", state.Secret{}),
		"a join token":   state.Set("abcdefgh", state.Token{}),
		"another's data": state.Set(a.id()+"/volume/x", state.Volume{}),
	} {
		_, err := to.Propose(t.Context(), state.Command{Actor: "node/" + c.id(), Items: []state.Item{{change}}})
		if api.KindOf(err) != api.Denied || !strings.Contains(err.Error(), "worker") {
			t.Errorf("a worker proposes %s: %v", what, err)
		}
	}
	_, err = c.member.Port().Dial(t.Context(), membership.ProtoRaft, a.at(a.port), a.id())
	refused(t, "a worker on the route of the log", err, trust.CodeRole, "worker")

	foreign, err := trust.NewAuthority("c-test", w.wall())
	if err != nil {
		t.Fatal(err)
	}
	id, err := foreign.Enroll("n-evil", trust.RoleServer, w.wall())
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	evil, err := trust.NewPort(trust.Options{Listener: l, Identity: id, Now: w.wall}, membership.Routes()...)
	if err != nil {
		t.Fatal(err)
	}
	for _, proto := range []string{membership.ProtoRaft, membership.ProtoNode, trust.ProtoRenew} {
		_, err = evil.Dial(t.Context(), proto, a.at(a.port), "")
		if err == nil {
			t.Errorf("a node of another authority got onto %s", proto)
		}
		conn, err := tls.Dial("tcp", a.at(a.port), &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{proto}, InsecureSkipVerify: true})
		if err == nil { // TLS 1.3 tells the client only when it reads
			_, err = conn.Read(make([]byte, 1))
			conn.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "certificate required") {
			t.Errorf("a stranger on %s: %v", proto, err)
		}
	}
	token := api.NewAccessToken(a.member.Port().Identity().Roots().Newest())
	stranger := api.NewRemoteClient(api.RemoteOptions{Addresses: []string{a.at(a.port)}, Token: token, Now: w.wall})
	defer stranger.Close()
	if _, err := stranger.Status(t.Context(), ""); api.KindOf(err) != api.Stranger {
		t.Errorf("an access token that nobody gave: %v", err)
	}
	now := a.View()
	own, _ = now.Nodes.Get(c.id()) // the node may update its own record meanwhile
	if control.TablesChanged(now, was.Index, "tokens", "secrets", "clusters", "volumes") || own.Value.Role != state.RoleWorker {
		t.Error("a refusal changed the log")
	}
}

func TestAuditKeepsCallerAddress(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		for want, m := range map[string]*machine{
			"192.0.2.7":       a.join("b", state.RoleServer),
			"192.0.2.7 via c": a.join("c", state.RoleWorker),
		} {
			m.do(label("a", "by", m.name))
			time.Sleep(time.Second) // event keys are timestamps
			var got string
			for _, e := range a.View().Events.All() {
				if e.Value.Kind == string(api.OpNodeLabel) {
					got = e.Value.From
				}
			}
			if got != want {
				t.Errorf("through %s the origin is %q, want %q", m.name, got, want)
			}
		}
	})
}
