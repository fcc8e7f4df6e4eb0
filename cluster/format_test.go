package cluster

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// seedLog writes changes to the log of a machine whose agent has not started yet.
func (m *machine) seedLog(t *testing.T, changes ...state.Change) {
	t.Helper()
	address := m.at(m.port)
	st, err := store.Open(store.Options{
		Dir: filepath.Join(m.dir, "log"), ID: "n-" + m.name, Address: address, Network: membership.NewLink(address),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- st.Run(ctx) }()
	defer func() { cancel(); <-done }()
	time.Sleep(time.Minute) // virtual time, for the election
	if _, err := st.Propose(ctx, state.Command{Items: []state.Item{changes}}); err != nil {
		t.Fatal(err)
	}
}

func TestIdleClusterRaisesLogFormat(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.machine("a")
		a.seedLog(t, state.Set("n-old", state.Node{
			Name: "old", Role: state.RoleWorker, Format: state.Format - 1, SealKey: w.machine("old").key.Public(),
		}))
		a.start()
		time.Sleep(time.Minute)
		if got := a.View().Format; got != state.Format-1 {
			t.Fatalf("format with an old node = %d, want %d", got, state.Format-1)
		}

		old, _ := a.View().Nodes.Get("n-old")
		old.Value.Format = state.Format
		a.put(state.Put("n-old", old.Version, old.Value))
		time.Sleep(time.Second)
		synctest.Wait()
		if got := a.View().Format; got != state.Format {
			t.Errorf("format after the last upgrade = %d, want %d", got, state.Format)
		}
	})
}

// An older leader would drop the setting, and then refuse the source.
func TestPlainHTTPSourceNeedsNewNodes(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.machine("a")
		a.seedLog(t, state.Set("n-old", state.Node{
			Name: "old", Role: state.RoleWorker, Format: 6, SealKey: w.machine("old").key.Public(),
		}))
		a.start()
		time.Sleep(time.Minute)
		add := func() error {
			spec := api.SourceSpec{Name: "lan", URL: "/srv/lan", PlainHTTP: true}
			op := api.Operation{Kind: api.OpSourceAdd, ID: api.NewRequestID(), SourceSpec: &spec}
			_, err := a.Operate(t.Context(), op)
			return err
		}
		if err := add(); api.KindOf(err) != api.Conflict || a.View().Sources.Ref("lan") != nil {
			t.Fatalf("with an old node: %v", err)
		}
		old, _ := a.View().Nodes.Get("n-old")
		old.Value.Format = state.Format
		a.put(state.Put("n-old", old.Version, old.Value))
		err := add()
		if e, _ := a.View().Sources.Get("lan"); err != nil || !e.Value.PlainHTTP {
			t.Errorf("after the upgrade: %+v, %v", e.Value, err)
		}
	})
}

func TestNewClusterStartsWithAPlainHTTPSource(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start(setup{sources: []state.Source{{Name: "lan", PlainHTTP: true}}})
	r.until("lan is followed", func(v *state.View) bool { e, _ := v.Sources.Get("lan"); return e.Value.PlainHTTP })
}

func TestSettingsAreStoredWhenTheFormatRises(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.machine("a")
		old := state.Node{Name: "old", Role: state.RoleWorker, Format: 13, SealKey: w.machine("old").key.Public()}
		a.seedLog(t, state.Set("n-old", old), state.Set("fleet", state.Source{Name: "fleet", URL: "/srv/fleet", Yes: true}))
		w.hub.push("fleet", revision{id: "c1", settings: `{"prune":{"volumes":false}}`})
		a.start()
		plan := func() string {
			synctest.Wait()
			p, err := a.PlanBundle(t.Context(), &manifest.Bundle{Source: "fleet", SourceSettings: []byte(`{"prune":{"volumes":true}}`)})
			if err != nil {
				t.Fatal(err)
			}
			var out strings.Builder
			report.Text{Out: &out, Width: 200}.Plan(p)
			return out.String()
		}
		a.until("c1 is accepted", func(v *state.View) bool { return v.Sources.Ref("fleet").Value.Accepted.Commit != "" })
		if got := plan(); !strings.Contains(got, "were not compared") {
			t.Errorf("with an old node:\n%s", got)
		}
		old.Format = state.Format
		a.put(state.Set("n-old", old))
		a.until("the format rises", func(v *state.View) bool { return v.Format == state.Format })
		time.Sleep(time.Second) // virtual time
		if got := plan(); !strings.Contains(got, "Loosens prune.volumes") {
			t.Errorf("after the last upgrade:\n%s", got)
		}
	})
}
