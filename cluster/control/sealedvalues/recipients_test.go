package sealedvalues

import (
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// secrets is a log with the servers a and b, which a leads, the workers c and d, the secrets db and mail, and a spec that uses db.
type secrets struct {
	t     *testing.T
	state *state.State
	keys  map[string]*seal.Key
	store *Store
}

func newSecrets(t *testing.T) *secrets {
	s := &secrets{t: t, state: state.New(), keys: map[string]*seal.Key{}}
	for id, role := range map[string]state.Role{"a": state.RoleServer, "b": state.RoleServer, "c": state.RoleWorker, "d": state.RoleWorker} {
		key, err := seal.LoadKey(filepath.Join(t.TempDir(), "key"))
		if err != nil {
			t.Fatal(err)
		}
		s.keys[id] = key
		s.put(state.Item{state.Put(id, 0, state.Node{Name: id, Role: role, SealKey: key.Public()})})
	}
	s.store = New(nil, Config{ID: "a", Key: s.keys["a"], Logger: slog.New(slog.DiscardHandler)})
	for _, name := range []string{"db", "mail"} {
		sealed, err := seal.Seal(name, []byte("of "+name), indexRecipients(s.state.View()).of(name))
		if err != nil {
			t.Fatal(err)
		}
		s.put(state.Item{state.Put(name, 0, sealed)})
	}
	uses := []manifest.SecretUse{{Secret: "db", Target: "/run/secrets/db"}}
	s.put(state.Item{state.Put("spec-1", 0, state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "web:1", Secrets: uses}}}})})
	return s
}

func (s *secrets) put(items ...state.Item) {
	s.t.Helper()
	if res, err := s.state.Try(plan.Now{}.Log, items); err != nil || len(res.Refused) > 0 {
		s.t.Fatal(res, err)
	}
}

func (s *secrets) task(node string, slot int) state.Task {
	return state.Task{ID: state.TaskID("shop", "web", slot, 1), Stack: "shop", Service: "web", Slot: slot, Gen: 1, Node: node, Spec: "spec-1", Desired: state.DesiredRun}
}

// reads checks who can open a secret.
func (s *secrets) reads(name, want string) {
	s.t.Helper()
	e, _ := s.state.View().Secrets.Get(name)
	if got := strings.Join(slices.Sorted(maps.Keys(e.Value.Keys)), " "); got != want {
		s.t.Errorf("%s is sealed to %q, want %q", name, got, want)
	}
	for id, key := range s.keys {
		value, err := key.Open(e.Value, id)
		if slices.Contains(strings.Fields(want), id) != (err == nil && string(value) == "of "+name) {
			s.t.Errorf("%s opens %s: %q, %v", id, name, value, err)
		}
	}
}

// A worker can open what its own tasks use from the moment that it has them, for some time after them, and nothing else of people's.
func TestWorkersReadWhatTheirTasksUse(t *testing.T) {
	s := newSecrets(t)
	s.reads("db", "a b")
	s.reads("mail", "a b")

	first := s.task("c", 1)
	planned := plan.Plan{Items: []state.Item{{state.Put(first.ID, 0, first)}}}
	s.store.GrantForPlan(&planned, s.state.View())
	if len(planned.Items) != 2 {
		t.Fatalf("the plan has %d items: %+v", len(planned.Items), planned.Items)
	}
	s.put(planned.Items[0]) // the secret comes before its task
	s.reads("db", "a b c")
	s.put(planned.Items[1])
	again := plan.Plan{Items: planned.Items[1:]}
	if s.store.GrantForPlan(&again, s.state.View()); len(again.Items) != 1 {
		t.Errorf("what c reads is sealed to it again: %+v", again.Items)
	}

	// One that came without, as when the secret was changed in the same moment, is noticed.
	seen := s.state.View().Index
	if s.store.HasMissingRecipient(s.state.View(), seen) {
		t.Error("all can be read")
	}
	second := s.task("d", 2)
	s.put(state.Item{state.Put(second.ID, 0, second)})
	if !s.store.HasMissingRecipient(s.state.View(), 0) {
		t.Error("d can't read what its task uses, and nobody says so")
	}
	items, err := s.store.Reseal(s.state.View(), false)
	if err != nil {
		t.Fatal(err)
	}
	s.put(items...)
	s.reads("db", "a b c d")
	if s.store.HasMissingRecipient(s.state.View(), 0) {
		t.Error("all can be read by now")
	}

	// Without its task a worker loses it, but not at once.
	e, _ := s.state.View().Tasks.Get(first.ID)
	s.put(state.Item{state.Delete[state.Task](first.ID, e.Version)})
	for _, exactly := range []bool{false, true} {
		if items, err = s.store.Reseal(s.state.View(), exactly); err != nil {
			t.Fatal(err)
		}
		if exactly != (len(items) > 0) {
			t.Errorf("exactly %t: %+v", exactly, items)
		}
		s.put(items...)
	}
	s.reads("db", "a b d")

	// A node that was removed loses all, at once.
	n, _ := s.state.View().Nodes.Get("b")
	s.put(state.Item{state.Delete[state.Node]("b", n.Version)})
	if items, err = s.store.Reseal(s.state.View(), false); err != nil {
		t.Fatal(err)
	}
	s.put(items...)
	s.reads("db", "a d")
	s.reads("mail", "a")
}

// A secret that the leader can't open keeps no task from its node.
func TestSecretThatCanNotBeSealed(t *testing.T) {
	s := newSecrets(t)
	e, _ := s.state.View().Secrets.Get("db")
	e.Value.Keys = maps.Clone(e.Value.Keys)
	delete(e.Value.Keys, "a")
	s.put(state.Item{state.Put("db", e.Version, e.Value)})
	task := s.task("c", 1)
	plan := plan.Plan{Items: []state.Item{{state.Put(task.ID, 0, task)}}}
	if s.store.GrantForPlan(&plan, s.state.View()); len(plan.Items) != 1 {
		t.Errorf("the plan: %+v", plan.Items)
	}
}
