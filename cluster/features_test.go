package cluster

import (
	"context"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
)

func TestWorkerWritesOnlyItsOwnRecords(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		const notes = state.Records[string]("notes")
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		b.until("the log supports records", func(v *state.View) bool { return v.Format >= state.RecordsFormat })
		write := func(r state.Records[string]) error {
			_, err := b.Host().Propose(t.Context(), state.Command{Items: []state.Item{{r.Set("x", "hello")}}})
			return err
		}
		for _, foreign := range []state.Records[string]{notes, notes.OnNode(a.Host().ID)} {
			if err := write(foreign); api.KindOf(err) != api.Denied {
				t.Errorf("write to %s: %v", foreign, err)
			}
		}
		own := notes.OnNode(b.Host().ID)
		if err := write(own); err != nil {
			t.Fatal(err)
		}

		fork := state.Fork(b.View())
		apply := func(items ...state.Item) {
			if _, err := fork.Try(b.View().At, items); err != nil {
				t.Fatal(err)
			}
		}
		apply(state.Item{notes.Set("x", "shared"), notes.OnNode("removed").Set("x", "left over")})
		apply(gc.Collect(fork.View()).Items...)
		for r, want := range map[state.Records[string]]string{own: "hello", notes: "shared", notes.OnNode("removed"): ""} {
			if e, _ := r.Get(fork.View(), "x"); e.Value != want {
				t.Errorf("after garbage collection %s is %q, want %q", r, e.Value, want)
			}
		}
	})
}

func TestFollowerWritesItsRecordsWhileItServesAnotherNode(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		const notes = state.Records[string]("notes")
		w.routes = func(m *machine) []api.Route {
			host := m.Host()
			return []api.Route{api.NodeCheckpoint.Handle(func(ctx context.Context, _ api.Reader, _ api.CheckpointRequest) (struct{}, error) {
				_, err := host.Propose(ctx, state.Command{Items: []state.Item{{notes.OnNode(host.ID).Set("x", "taken")}}})
				return struct{}{}, err
			})}
		}
		leader := w.first("a")
		for _, m := range []*machine{leader.join("b", state.RoleServer), leader.join("c", state.RoleWorker)} {
			m.until("the log supports records", func(v *state.View) bool { return v.Format >= state.RecordsFormat })
			barrier(leader, m)
			client, err := leader.peers.Client(m.id())
			if err != nil {
				t.Fatal(err)
			}
			_, err = api.NodeCheckpoint.Call(t.Context(), client, api.CheckpointRequest{})
			if e, _ := notes.OnNode(m.id()).Get(leader.View(), "x"); err != nil || e.Value != "taken" {
				t.Errorf("%s has written %q: %v", m.name, e.Value, err)
			}
		}
	})
}
