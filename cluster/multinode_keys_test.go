package cluster

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// A secret that the leader can't open keeps no other secret from nodes that join, and no key from being changed.
func TestSecretThatTheLeaderCannotOpen(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		stranger := newPerson(t)
		lost, err := seal.Seal("aaa", []byte("v"), map[string]string{"n-lost": stranger.Public()})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := a.propose(t.Context(), state.Command{Actor: "test", Items: []state.Item{{state.Set("aaa", lost)}}}); err != nil {
			t.Fatal(err)
		}
		a.do(api.Operation{Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: "db", Value: []byte("v")}})
		b := a.join("b", state.RoleServer)
		defer end(a, b)
		a.until("the other secret is for the new server", func(v *state.View) bool { e, _ := v.Secrets.Get("db"); return e.Value.Keys[b.id()] != nil })
		ring := func() string {
			r, err := a.member.OpenKeyring(a.View())
			if err != nil {
				t.Fatal(err)
			}
			b, _ := json.Marshal(r)
			return string(b)
		}
		a.do(api.Operation{Kind: api.OpRotate, What: api.RotateGossip})
		begun := ring()
		a.until("the rotation of the gossip's key goes on", func(*state.View) bool { return ring() != begun })
	})
}

// A node that can make no new key of the overlay, as on a full disk, is in the cluster all the same.
func TestNoKeyOfTheOverlay(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		b.stop()
		a.do(api.Operation{Kind: api.OpRotate, What: api.RotateOverlay})
		b.noKey = errors.New("no space left on device")
		b.start()
		defer end(a, b)
		a.until("it has told of its start", func(v *state.View) bool { e, _ := v.Nodes.Get(b.id()); return e.Value.Incarnation == b.starts })
		if !b.member.IsCaughtUp() {
			b.until("it starts what is assigned", func(*state.View) bool { return b.member.IsCaughtUp() })
		}
		if e, _ := a.View().Nodes.Get(b.id()); e.Value.OverlayKeys != 0 {
			t.Errorf("it says that it has a new key: %+v", e.Value)
		}
	})
}

// The keys of the cluster change while all are up: nobody is lost, and all have certificates of the new root.
func TestRotateWhileAllAreUp(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleServer)
		c := a.join("c", state.RoleWorker)
		all := []*machine{a, b, c}
		for _, m := range all {
			for _, o := range all {
				if o != m {
					m.hears(o.id(), gossip.Here)
				}
			}
		}
		began := a.View().Index
		first, err := a.member.OpenKeyring(a.View())
		if err != nil {
			t.Fatal(err)
		}
		old := a.member.Port().Identity().Peer().Root
		c.do(api.Operation{Kind: api.OpRotate, What: api.RotateGossip})
		c.do(api.Operation{Kind: api.OpRotate, What: api.RotateAuthority})
		c.do(api.Operation{Kind: api.OpRotate, What: api.RotateOverlay})
		for _, m := range all {
			a.until("all know the new overlay key of "+m.name, func(v *state.View) bool {
				e, _ := v.Nodes.Get(m.id())
				return e.Value.Overlay != "" && e.Value.OverlayKeys == 1
			})
			a.until("the log has the new certificate of "+m.name, func(v *state.View) bool {
				e, _ := v.Nodes.Get(m.id())
				return e.Value.Certificate != nil && e.Value.Certificate.Root != old.String()
			})
			m.until("the gossip's key is another one", func(v *state.View) bool {
				r, err := m.member.OpenKeyring(v)
				return err == nil && len(r.Keys) == 1 && !slices.Equal(r.Keys[0], first.Keys[0])
			})
		}
		for _, m := range all { // over connections that are made now
			for _, o := range all {
				if o == m {
					continue
				}
				m.hears(o.id(), gossip.Here)
				conn, err := m.member.Port().Dial(t.Context(), membership.ProtoNode, o.at(o.port), o.id())
				if err != nil {
					t.Errorf("%s to %s: %v", m.name, o.name, err)
					continue
				}
				conn.Close()
			}
		}
		for key, e := range a.View().Nodes.All() {
			if e.Value.Gone != nil {
				t.Errorf("node %s was lost", key)
			}
		}
		if keys, _ := a.View().Since(began, "removed"); len(keys) > 0 {
			t.Errorf("removed: %v", keys)
		}
		d := b.join("d", state.RoleWorker)
		d.hears(a.id(), gossip.Here)
		if e, _ := a.View().Nodes.Get(d.id()); e.Value.OverlayKeys != 1 {
			t.Errorf("a node that joins later has the overlay's keys of rotation %d", e.Value.OverlayKeys)
		}
	})
}

// The login of a registry is every node's, those that join later too, until it is taken away.
func TestAllNodesLogIn(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		b.do(api.Operation{Kind: api.OpRegistryLogin, User: "robot", Secret: &api.SecretValue{Name: "r.example:5000", Value: []byte("pass")}})
		b.do(api.Operation{Kind: api.OpRegistryLogin, Secret: &api.SecretValue{Name: "docker.io", Value: []byte("token")}})
		c := a.join("c", state.RoleWorker)
		c.until("the logins are its own, too", func(v *state.View) bool {
			return !slices.ContainsFunc(api.Registries(v), func(r api.RegistryInfo) bool { return r.Nodes != 3 })
		})
		for _, m := range []*machine{a, b, c} {
			for registry, want := range map[string]string{
				"r.example:5000": `{"auths":{"r.example:5000":{"username":"robot","password":"pass"}}}`, "docker.io": `{"auths":{"docker.io":{"identitytoken":"token"}}}`, "r.example": "",
			} {
				if got, err := m.secrets.Login(registry); err != nil || string(got) != want {
					t.Errorf("%s logs in to %s with %s, %v; want %s", m.name, registry, got, err, want)
				}
			}
		}
		if list := api.Registries(a.View()); len(list) != 2 || list[0].Name != "docker.io" || list[0].Nodes != 3 {
			t.Errorf("listed: %+v", list)
		}
		a.do(api.Operation{Kind: api.OpRegistryLogout, Secret: &api.SecretValue{Name: "docker.io"}})
		if got, err := a.secrets.Login("docker.io"); got != nil || err != nil {
			t.Errorf("after the logout: %s, %v", got, err)
		}
		_, err := a.Operate(t.Context(), api.Operation{Kind: api.OpRegistryLogout, ID: "again", Secret: &api.SecretValue{Name: "docker.oi"}})
		if api.KindOf(err) != api.NotFound || !strings.Contains(err.Error(), "available: r.example:5000") {
			t.Errorf("a logout of what is not there: %v", err)
		}
	})
}

func TestJoinKeepsSecretSetTime(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		a.do(api.Operation{Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: "db", Value: []byte("v")}})
		set, _ := a.View().Secrets.Get("db")
		time.Sleep(time.Second)
		b := a.join("b", state.RoleServer)
		a.until("the secret is resealed", func(v *state.View) bool { return mustSecret(t, v, "db").Keys[b.id()] != nil })
		if got := mustSecret(t, a.View(), "db").SetAt; !got.Equal(set.At) {
			t.Errorf("set at %s, want %s", got, set.At)
		}
	})
}
