package cluster

import (
	"context"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/reconcile/state"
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

func TestNewClusterStartsWithAPlainHTTPSource(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start(setup{sources: []state.Source{{Name: "lan", PlainHTTP: true}}})
	r.until("lan is followed", func(v *state.View) bool { e, _ := v.Sources.Get("lan"); return e.Value.PlainHTTP })
}
